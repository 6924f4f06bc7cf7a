"""Trusted reverse proxies: the client address and scheme that they forward.

Only `X-Forwarded-For` and `X-Forwarded-Proto` are read. `Forwarded` (RFC 7239) and `X-Real-IP` are ignored on purpose: a proxy
passes through the headers that it does not set, so a client could forge whichever of them its proxy leaves alone.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, MutableMapping
from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from typing import Any, Final, NamedTuple

from objstore.config.addresses import parse_network
from objstore.policy.source_ip import HIDES_CLIENT

__all__ = ["TrustedProxies"]

_HOP: Final = re.compile(
    rb"(?P<ipv4>[0-9.]{7,15})(?::[0-9]{1,5})?"
    rb"|\[(?P<bracketed>[0-9A-Fa-f:.]{2,45})(?:%[\w.-]{1,32})?\](?::[0-9]{1,5})?"
    rb"|(?P<ipv6>[0-9A-Fa-f:.]{2,45})(?:%[\w.-]{1,32})?"
)
"""An address as proxies write it. The port and the IPv6 zone are dropped."""
_BLANKS: Final = b" \t"
_CACHED_HOPS: Final = 4096


class _Hop(NamedTuple):
    address: str
    """In canonical form; empty if the text is not an IP address."""
    is_trusted: bool


_UNKNOWN: Final = _Hop("", is_trusted=False)


class TrustedProxies:
    """The peers whose forwarding headers are believed."""

    def __init__(self, networks: Iterable[str]) -> None:
        """Take addresses and CIDR ranges. Raises `ValueError` for anything else."""
        self._networks = tuple(map(parse_network, networks))
        self._classified = lru_cache(_CACHED_HOPS)(self._classify)

    def trusts(self, peer: tuple[str, int] | None) -> bool:
        """Return whether the peer of a connection is a trusted proxy."""
        return bool(self._networks and peer and self._hop(peer[0].encode()).is_trusted)

    def apply(self, scope: MutableMapping[str, Any]) -> None:
        """Rewrite `client`, `scheme` and `tls_version` in the scope of one request from a trusted peer.

        A request with neither header is the peer's own, such as a health check, and stays as it is.
        """
        hops: list[bytes] = []
        schemes: list[bytes] = []
        for name, value in scope["headers"]:
            if name == b"x-forwarded-for":
                hops += value.split(b",")
            elif name == b"x-forwarded-proto":
                schemes += value.split(b",")
        if hops:
            address, scope[HIDES_CLIENT] = self._client(hops)
            scope["client"] = (address, 0)
        if schemes:
            # Only the last value is certain to come from a proxy.
            scope["scheme"] = "https" if schemes[-1].strip(_BLANKS).lower() == b"https" else "http"
        if hops or schemes:
            scope["tls_version"] = ""  # the connection's version is the proxy's, not the client's

    def _client(self, hops: list[bytes]) -> tuple[str, bool]:
        """Return the rightmost hop that is not trusted, and whether it is unreadable or claims to forward for another client.

        An unreadable hop gives an empty address. The proxy's own would pass conditions meant for the internal network.
        """
        hop, leftward = _UNKNOWN, (self._hop(text.strip(_BLANKS)) for text in reversed(hops))
        for hop in leftward:
            if not hop.is_trusted:
                break
        return hop.address, not hop.address or any(other != hop for other in leftward)

    def _hop(self, text: bytes) -> _Hop:
        match = _HOP.fullmatch(text)
        if match is None:
            return _UNKNOWN
        return self._classified(match["ipv4"] or match["bracketed"] or match["ipv6"])

    def _classify(self, text: bytes) -> _Hop:
        try:
            address = ip_address(text.decode("ascii"))
        except ValueError:
            return _UNKNOWN
        if isinstance(address, IPv6Address):
            address = address.ipv4_mapped or address
        return _Hop(str(address), any(address in network for network in self._networks))
