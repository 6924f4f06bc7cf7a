"""Tenants: the parties among which the server is shared, and to which rate limits apply."""

from __future__ import annotations

from objstore.policy.caller import Caller

__all__ = ["tenant_of"]


def tenant_of(caller: Caller, bucket_name: str) -> str:
    """Return the tenant of a request. Anonymous requests count toward their bucket."""
    return caller.tenant or f"/anonymous/{bucket_name}"
