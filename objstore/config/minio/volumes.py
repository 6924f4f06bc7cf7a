"""MinIO's volume arguments: directories or URLs, with ranges such as `http://minio{1...4}/data{1...2}`. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import product
from math import prod
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from objstore.config.addresses import Address

__all__ = ["Volumes", "expand", "parse_volumes", "peer_addresses"]

VOLUMES_MAX: Final = 4096
_RANGE: Final = re.compile(r"\{([0-9a-fA-F]{1,9})\.\.\.([0-9a-fA-F]{1,9})\}")
_PEER_PORT_OFFSET: Final = 10_000
_PEER_PORTS: Final = 3
"""A node uses its peer port, and the next two for etcd."""
_HIGH_PORT: Final = 50_000


class Volumes(NamedTuple):
    """Either local directories, or the directories of each node by its S3 address."""

    local: tuple[Path, ...]
    nodes: Mapping[Address, tuple[Path, ...]]
    is_https: bool = False


def expand(text: str) -> list[str]:
    """Return the names that the ranges of one argument stand for. Raises `ValueError`."""
    parts = _RANGE.split(text)
    fixed, bounds = parts[::3], list(zip(parts[1::3], parts[2::3], strict=True))
    if any("{" in part or "}" in part for part in fixed):
        raise ValueError(f"{text!r} has an invalid range: use three dots, as in {{1...4}}")
    ranges = [_numbers(first, last) for first, last in bounds]
    if not all(numbers for numbers, _ in ranges):
        raise ValueError(f"{text!r} has a range that ends before it starts")
    if prod(len(numbers) for numbers, _ in ranges) > VOLUMES_MAX:
        raise ValueError(f"{text!r} expands to more than {VOLUMES_MAX} volumes")
    columns = [[format(number, form) for number in numbers] for numbers, form in ranges]
    return [
        "".join(a + b for a, b in zip(fixed, (*row, ""), strict=True)) for row in product(*columns)
    ]


def _numbers(first: str, last: str) -> tuple[range, str]:
    """Return the numbers of a range and their format. A leading zero pads them; letters make them hexadecimal."""
    base, kind = (10, "d") if (first + last).isdigit() else (16, "x")
    is_padded = any(len(bound) > 1 and bound.startswith("0") for bound in (first, last))
    width = f"0{len(last)}" if is_padded else ""
    return range(int(first, base), int(last, base) + 1), width + kind


def parse_volumes(arguments: Iterable[str], default_port: int) -> Volumes:
    """Expand the arguments and group them by node. Raises `ValueError`."""
    names = [name for argument in arguments for name in expand(argument)]
    if not all(name.strip() for name in names):
        raise ValueError("a volume is an empty string: is a variable unset?")
    urls = [name for name in names if "://" in name]
    if not urls:
        return Volumes(tuple(map(Path, names)), {})
    if len(urls) < len(names):
        raise ValueError("volumes must be either all URLs or all local directories")
    nodes: dict[Address, tuple[Path, ...]] = {}
    for url in urls:
        node, path = _parse_url(url, default_port)
        nodes[node] = (*nodes.get(node, ()), path)
    return Volumes((), nodes, any(url.lower().startswith("https:") for url in urls))


def _parse_url(text: str, default_port: int) -> tuple[Address, Path]:
    invalid = ValueError(f"{text!r} is not a volume URL such as http://HOST:9000/data")
    try:
        url = urlsplit(text)
        host, port = url.hostname or "", url.port
        host.encode("idna")
    except ValueError as error:
        raise invalid from error
    has_more = url.query or url.fragment or "@" in url.netloc or port == 0
    if url.scheme not in {"http", "https"} or not host or not url.path.strip("/") or has_more:
        raise invalid
    return Address(host, port or default_port), Path(url.path)


def peer_addresses(nodes: Sequence[Address]) -> dict[Address, Address]:
    """Return the peer address of each node: 19000 for S3 port 9000. Nodes that share a host get separate ports."""
    peers = {}
    for node in nodes:
        ports = sorted(other.port for other in nodes if other.host == node.host)
        base = ports[0] + (_PEER_PORT_OFFSET if ports[0] < _HIGH_PORT else -_PEER_PORT_OFFSET)
        peers[node] = node._replace(port=base + _PEER_PORTS * ports.index(node.port))
    return peers
