"""Parsing of network addresses: `HOST:PORT`, `[IPv6]:PORT`, `:PORT`."""

from __future__ import annotations

import ipaddress
from typing import NamedTuple
from urllib.parse import urlsplit

from objstore.config.settings import ListenSettings
from objstore.s3.routing.hosts import HostNames

__all__ = ["ANY_HOST", "Address", "host_names", "parse_address", "parse_network"]

ANY_HOST = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - recognised here, not bound
"""Where a server listens that all addresses of the machine lead to."""
_PORT_MAX = 65_535
_MAPPED_PREFIX_BITS = 96


class Address(NamedTuple):
    """A host (name or number, without brackets; empty for all addresses) and a port."""

    host: str
    port: int

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can reach it."""
        if self.host == "localhost":
            return True
        return _is_number(self.host) and ipaddress.ip_address(self.host).is_loopback

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_address(text: str) -> Address:
    """Read an address. Raises ValueError with what is wrong about it."""
    host, separator, port = text.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    is_bare = ":" in host and not bracketed
    if is_bare and _is_number(host):
        raise ValueError(f"{text!r}: write an IPv6 address in brackets, as in [::1]:{port}")
    is_port = port.isascii() and port.isdigit() and int(port) <= _PORT_MAX
    if is_bare or "/" in host or not separator or not is_port:
        raise ValueError(f"{text!r} is not HOST:PORT with a port from 0 to {_PORT_MAX}")
    return Address(host[1:-1] if bracketed else host, int(port))


def parse_network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    """Read an IP address or a CIDR range; an IPv4-mapped one is returned as IPv4. Raises ValueError."""
    try:
        given = ipaddress.ip_interface(text)
    except ValueError:
        msg = f"{text!r} is not an IP address or a CIDR range, such as 10.0.0.5 or 10.0.0.0/24 (no host names or ports)"
        raise ValueError(msg) from None
    network = given.network
    if int(given.ip) != int(network.network_address):
        msg = f"{text!r} has host bits set: write {given.ip} for the address or {network} for the range"
        raise ValueError(msg)
    if isinstance(network, ipaddress.IPv6Network) and network.network_address.ipv4_mapped:
        bits = network.prefixlen - _MAPPED_PREFIX_BITS
        return ipaddress.IPv4Network((network.network_address.ipv4_mapped, bits))
    return network


def host_names(listen: ListenSettings, *, machine: str) -> HostNames:
    """Return the names below which a host names a bucket; `machine` is what the system calls itself.

    Asks no name service, which could hang. A machine's name with dots is left out: other names of its domain may lead to this
    server (`docs/adr/0012-buckets-in-host-names.md`).
    """
    short = machine.lower().removesuffix(".local")
    candidates = [
        "localhost",
        parse_address(listen.address).host.lower(),
        urlsplit(listen.public_url).hostname or "",
        *([] if "." in short else [short, f"{short}.local"]),
    ]
    own = dict.fromkeys(name.removesuffix(".") for name in candidates if not _is_number(name))
    own.pop("", None)
    return HostNames(listen.domains, tuple(own))


def _is_number(host: str) -> bool:
    try:
        ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return False
    return True
