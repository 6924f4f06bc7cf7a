"""Serialization of response heads, and the few error responses that the protocol sends by itself.

Header names keep the application's capitalization (`ETag`), because some S3 clients compare them case-sensitively. Values may
come from users (metadata, overrides), so each head is checked for line breaks. One scan of all values is cheaper than a
pattern match per value. Header names are validated once for each distinct sequence of names.
"""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Sequence
from http import HTTPStatus

from msgspec import Struct

from objstore.model.errors import InvariantError, check
from objstore.model.instant import MS_PER_SECOND, Clock
from objstore.s3.syntax.dates import http_date
from objstore.s3.syntax.xml import escape_text

__all__ = ["HeadDate", "RenderedHead", "error_answer", "render_error", "render_head"]

_NAME = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_LAYOUTS_MAX = 1024
_BODILESS = frozenset({204, 304})
_SERVER_LINE = b"Server: objstore\r\n"
_NUL, _LF, _CR = b"\x00\n\r"

_HOST_ID = base64.b64encode(os.urandom(24)).decode("ascii")
"""What `x-amz-id-2` says where no application answers; opaque."""

_STATUS_LINES = {
    status: b"HTTP/1.1 %d %s\r\n"
    % (
        status,
        HTTPStatus(status).phrase.encode() if status in HTTPStatus._value2member_map_ else b"",
    )
    for status in range(100, 600)
}


class HeadDate:
    """The `Date` line, rendered once a second."""

    __slots__ = ("_clock", "_line", "_second_s")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._second_s = -1
        self._line = b""

    def line(self) -> bytes:
        """Return the line of this second. An older one could precede `Last-Modified` (RFC 9110, section 8.8.2.1)."""
        now = self._clock.now()
        second_s = now // MS_PER_SECOND
        if second_s != self._second_s:
            self._second_s = second_s
            self._line = b"Date: %s\r\n" % http_date(now).encode("ascii")
        return self._line


class RenderedHead(Struct, frozen=True, gc=False):
    """A serialized response head, and the framing of the body that follows."""

    head: bytes
    body_bytes: int | None
    """None if chunks or the end of the connection delimit the body."""
    is_chunked: bool
    is_last: bool
    """Whether the connection closes after the response."""


class _Layout(Struct, frozen=True, gc=False):
    """The header lines for one sequence of names, and the positions of the headers that affect framing."""

    lines: bytes
    """A format string with one field for each value. It includes a `Server` line."""
    has_date: bool
    length_at: int | None
    coding_at: int | None
    connection_at: int | None


def render_head(
    status: int,
    headers: Sequence[tuple[bytes, bytes]],
    date: HeadDate,
    *,
    is_head_request: bool,
    keep_alive: bool,
    may_chunk: bool,
) -> RenderedHead:
    """Serialize a response head. Raises `InvariantError` for a header that would break the framing."""
    names, values = zip(*headers) if headers else ((), ())  # noqa: B905 - pairs; strict is slower
    layout = _layouts.get(names) or _lay_out(names)
    text = b"".join(values)
    if _LF in text or _CR in text or _NUL in text:
        raise InvariantError("a header value contains a line break or a NUL")
    body_bytes: int | None
    if is_head_request or status in _BODILESS:
        body_bytes = 0
    else:
        body_bytes = None if layout.length_at is None else int(values[layout.length_at])
    added = b"" if layout.has_date else date.line()
    is_chunked = layout.coding_at is not None and values[layout.coding_at].lower() == b"chunked"
    if body_bytes is None and not is_chunked:
        is_chunked = may_chunk
        keep_alive = keep_alive and may_chunk
        if may_chunk:
            added += b"Transfer-Encoding: chunked\r\n"
    if layout.connection_at is not None and b"close" in values[layout.connection_at].lower():
        keep_alive = False
    elif not keep_alive:
        added += b"Connection: close\r\n"
    head = b"".join((_STATUS_LINES[status], layout.lines % values, added, b"\r\n"))
    return RenderedHead(head, body_bytes, is_chunked, not keep_alive)


def render_error(
    status: int, code: str, message: str, date: HeadDate, *, is_head_request: bool = False
) -> bytes:
    """Return a whole S3 error answer that ends the connection; for requests that never became one.

    It names a request id of its own, so that a user can quote one in any case (s3 rule 1.7.1).
    """
    headers, body = error_answer(code, message)
    if is_head_request:
        body = b""
    headers += [(b"Content-Length", b"%d" % len(body)), (b"Connection", b"close")]
    lines = [b"%b: %b\r\n" % header for header in headers]
    return b"".join((_STATUS_LINES[status], *lines, date.line(), _SERVER_LINE, b"\r\n", body))


def error_answer(code: str, message: str) -> tuple[list[tuple[bytes, bytes]], bytes]:
    """Return headers and document of an S3 error that no application words."""
    request_id = os.urandom(8).hex().upper()
    body = (
        '<?xml version="1.0" encoding="UTF-8"?>\n'
        f"<Error><Code>{escape_text(code)}</Code><Message>{escape_text(message)}</Message>"
        f"<RequestId>{request_id}</RequestId><HostId>{_HOST_ID}</HostId></Error>"
    ).encode()
    headers = [
        (b"x-amz-request-id", request_id.encode()),
        (b"x-amz-id-2", _HOST_ID.encode()),
        (b"Content-Type", b"application/xml"),
    ]
    return headers, body


def _lay_out(names: tuple[bytes, ...]) -> _Layout:
    """Validate header names and cache their layout."""
    for name in names:
        check(_NAME.fullmatch(name), "a header name is not a token")
    lines = b"".join([name.replace(b"%", b"%%") + b": %b\r\n" for name in names])
    positions = {name.lower(): position for position, name in enumerate(names)}
    if len(_layouts) >= _LAYOUTS_MAX:
        _layouts.clear()
    layout = _layouts[names] = _Layout(
        lines if b"server" in positions else lines + _SERVER_LINE,
        b"date" in positions,
        positions.get(b"content-length"),
        positions.get(b"transfer-encoding"),
        positions.get(b"connection"),
    )
    return layout


_layouts: dict[tuple[bytes, ...], _Layout] = {}
"""Layouts by header names as the application spells them. Bounded, because users choose the names of their metadata."""
