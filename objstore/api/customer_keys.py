"""The transport rule of SSE-C: a customer key must not cross a network in the clear (s3 rule 4.17.7)."""

from __future__ import annotations

from ipaddress import IPv6Address, ip_address
from typing import Final

from objstore.policy.source_ip import PROXY_HEADERS
from objstore.s3.objects.encryption import SSE_HEADER, has_customer_key
from objstore.s3.request import S3Request
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["check_customer_key_transport"]

_PROXY_HEADERS: Final = frozenset(map(bytes.decode, PROXY_HEADERS))


def check_customer_key_transport(request: S3Request, client: tuple[str, int] | None) -> None:
    """Raise `InvalidArgument` if a request has a customer key and came neither over HTTPS nor directly over loopback.

    The scheme already reflects a trusted proxy. Any other proxy on this machine may have received the key over plain HTTP.
    """
    if not has_customer_key(request.headers) or request.raw.scheme == "https":
        return
    if client and _is_loopback(client[0]) and request.headers.keys().isdisjoint(_PROXY_HEADERS):
        return
    raise invalid_argument(
        "Requests specifying Server Side Encryption with Customer provided keys must be made over "
        "a secure connection. Use HTTPS. If a proxy terminates TLS, name it in the server's "
        "setting trusted_proxies.",
        name=SSE_HEADER,
        value="",
    )


def _is_loopback(host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return False
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return (mapped or address).is_loopback
