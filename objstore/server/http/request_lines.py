"""Unusual request lines: absolute targets, and raw bytes above 0x7F.

Raw bytes are percent-encoded before parsing, because the parser rejects them. Only the parser knows where a request line begins
within a read. So a read that contains such bytes is fed in parts: no part extends past the end of a head or a body, and the data
after such an end starts a request line.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final
from urllib.parse import quote_from_bytes

from objstore.server.http.rejections import RefusedError

__all__ = ["escape_line", "origin_form", "part_end"]

_KEPT: Final = "".join(map(chr, range(0x80)))
"""Whatever is ASCII is left to the parser, which refuses what may not stand in a request line."""
_END: Final = b"\r\n\r\n"


def escape_line(data: bytes) -> bytes:
    """Percent-encode raw bytes above 0x7F in the first line."""
    line, separator, rest = data.partition(b"\n")
    if line.isascii():
        return data
    return quote_from_bytes(line, safe=_KEPT).encode("ascii") + separator + rest


def part_end(data: bytes, headers: Sequence[tuple[bytes, bytes]] | None, body_bytes: int) -> int:
    """Return how much of a read the parser may get at once.

    `headers` are those of the request whose body is being read, of which `body_bytes` have come; None in a head.
    """
    if headers is not None:
        length = dict(headers).get(b"content-length")
        if length is not None:
            return int(length) - body_bytes
        if not data.endswith(_END):  # a search of every read would cost large uploads too much
            return len(data)
    found = data.find(_END)
    return len(data) if found < 0 else found + len(_END)


def origin_form(target: bytes, headers: Sequence[tuple[bytes, bytes]]) -> bytes:
    """Return the path of an absolute target, whose authority must be the one that the Host header names."""
    _, _, rest = target.partition(b"://")
    authority, slash, path = rest.partition(b"/")
    if authority.lower() != dict(headers).get(b"host", authority).lower():
        raise RefusedError(400)
    return slash + path or b"/"
