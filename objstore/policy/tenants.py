"""Tenants: the parties that each get a fair share of the server. A tenant is usually a user, so one account can have many.

A tenant is named by the text of a `Subject`. For a role that a user has assumed, the name has two lines: the user, and the role.
"""

from __future__ import annotations

from objstore.model.rate_limits import Subject
from objstore.policy.caller import Caller

__all__ = ["subjects_of", "tenant_of"]


def tenant_of(caller: Caller, bucket_name: str) -> str:
    """Return the tenant of a request. Anonymous requests count toward their bucket."""
    return caller.tenant or f"/anonymous/{bucket_name}"


def subjects_of(tenant: str) -> list[Subject]:
    """Return the principals behind a tenant, the user first. The name of an OIDC user can contain newlines."""
    return [Subject.parse(line) for line in tenant.rsplit("\n", 1)]
