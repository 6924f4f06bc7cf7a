"""Unusual request lines: absolute targets, and raw bytes above 0x7F.

Raw bytes are percent-encoded before parsing, because the parser rejects them. Only the parser knows where a request line begins
within a read. So a read that contains such bytes is fed in parts: no part extends past the end of a head or a body, and the data
after such an end starts a request line.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import quote_from_bytes, unquote

from objstore.model.errors import InvalidUri
from objstore.s3.routing.target import percent_decode
from objstore.server.http.rejections import RefusedError

__all__ = ["decoded_path", "escape_line", "origin_form", "part_end"]

_KEPT: Final = "".join(map(chr, range(0x80)))
"""Whatever is ASCII is left to the parser, which refuses what may not stand in a request line."""
_END: Final = b"\r\n\r\n"


def escape_line(data: bytes) -> bytes:
    """Percent-encode raw bytes above 0x7F in the first line."""
    end = data.find(b"\n") + 1 or len(data)
    if data[:end].isascii():
        return data
    return quote_from_bytes(data[:end], safe=_KEPT).encode("ascii") + data[end:]


def part_end(data: bytes, *, is_in_head: bool) -> int:
    """Return how much of a read the parser may get at once, in a head or in a chunked body."""
    if not is_in_head and not data.endswith(_END):
        return len(data)  # Searching every read would slow down large uploads.
    found = data.find(_END)
    return len(data) if found < 0 else found + len(_END)


def decoded_path(raw_path: bytes) -> str:
    """Return the `path` of an ASGI scope. Malformed escapes stay as they are."""
    try:
        return percent_decode(raw_path).decode("utf-8", "replace")
    except InvalidUri:
        return unquote(raw_path)


def origin_form(target: bytes, host: bytes | None) -> bytes:
    """Return the path of an absolute target, whose authority must be the one that the Host header names."""
    _, _, rest = target.partition(b"://")
    authority, slash, path = rest.partition(b"/")
    if host is not None and authority.lower() != host.lower():
        raise RefusedError(400)
    return slash + path or b"/"
