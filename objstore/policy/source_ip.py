"""The client address in policy conditions.

If a proxy forwarded a request without a trustworthy client address, its peer is `via ADDRESS`. Logs and events show that address,
but for policies `aws:SourceIp` is unknown: an Allow that needs it does not apply, and a Deny does.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from objstore.policy.conditions import UnknownClaim

__all__ = ["HIDES_CLIENT", "PROXY_HEADERS", "VIA", "peer_of", "source_ip"]

HIDES_CLIENT: Final = "objstore.hides_client"
"""Scope key that is true if `client` is a proxy."""
VIA: Final = "via "
PROXY_HEADERS: Final = frozenset(
    b"cf-connecting-ip forwarded true-client-ip via x-client-ip x-envoy-external-address x-forwarded-for x-forwarded-host "
    b"x-forwarded-port x-forwarded-proto x-forwarded-scheme x-forwarded-server x-real-ip".split()
)


def peer_of(scope: Mapping[str, Any]) -> str:
    address: str = client[0] if (client := scope.get("client")) else ""
    return VIA + address if scope.get(HIDES_CLIENT) else address


def source_ip(peer: str) -> str | None:
    """Return the value of `aws:SourceIp`. Raises `UnknownClaim`."""
    if peer.startswith(VIA):
        raise UnknownClaim("The client's address is unknown.")
    return peer or None
