"""Serialization of response heads, and the few error responses that the protocol sends by itself.

Header names keep the application's capitalization (`ETag`), because some S3 clients compare them case-sensitively. Values may
come from users (metadata, overrides), so each head is checked for line breaks. One count over the whole head is cheaper than a
pattern match per value.
"""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import NamedTuple

from objstore.model.errors import check
from objstore.model.instant import MS_PER_SECOND, Clock
from objstore.s3.dates import http_date
from objstore.s3.xml import escape_text

__all__ = ["HeadDate", "RenderedHead", "error_answer", "render_error", "render_head"]

_NAME = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_LAYOUTS_MAX = 1024
_BODILESS = frozenset({204, 304})
_MARKED = frozenset({b"connection", b"content-length", b"date", b"server", b"transfer-encoding"})
"""Names whose values matter to the framing, or that are added where they are missing."""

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
    """The `Date` and `Server` lines, rendered once a second for all answers that bring none."""

    __slots__ = ("_clock", "_line", "_second_s", "server")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.server = b"Server: objstore\r\n"
        self._second_s = -1
        self._line = b""

    @property
    def date(self) -> bytes:
        """The line of this second: a fresh object must not be modified after it (RFC 9110, section 8.8.2.1)."""
        now = self._clock.now()
        second_s = now // MS_PER_SECOND
        if second_s != self._second_s:
            self._second_s = second_s
            self._line = b"Date: %s\r\n" % http_date(now).encode("ascii")
        return self._line


class RenderedHead(NamedTuple):
    """A head ready for the wire, and what it says about the body that follows."""

    head: bytes
    body_bytes: int | None
    """How many bytes follow; None where chunks or the end of the connection tell."""
    is_chunked: bool
    is_last: bool
    """Whether the application asked for the connection to be closed."""


class _Layout(NamedTuple):
    """Header lines with places for their values, and where those stand that the framing depends on."""

    lines: bytes
    marked: tuple[tuple[bytes, int], ...]
    """Lower-case name and place of each header in `_MARKED`."""


def render_head(
    status: int,
    headers: Sequence[tuple[bytes, bytes]],
    date: HeadDate,
    *,
    is_head_request: bool,
    keep_alive: bool,
    may_chunk: bool,
) -> RenderedHead:
    """Return the head of an answer. Raises `InvariantError` for a header that would break the framing."""
    names: tuple[bytes, ...] = ()
    values: tuple[bytes, ...] = ()
    if headers:
        names, values = zip(*headers, strict=True)
    layout = _layouts.get(names) or _lay_out(names)
    marked = {name: values[place] for name, place in layout.marked}
    is_chunked = marked.get(b"transfer-encoding", b"").lower() == b"chunked"
    body_bytes = _announced(status, marked, is_head_request=is_head_request)
    added = [
        line
        for name, line in ((b"date", date.date), (b"server", date.server))
        if name not in marked
    ]
    if body_bytes is None and not is_chunked:
        is_chunked = may_chunk
        keep_alive = keep_alive and may_chunk
        if may_chunk:
            added.append(b"Transfer-Encoding: chunked\r\n")
    asked_to_close = b"close" in marked.get(b"connection", b"").lower()
    if not keep_alive and not asked_to_close:
        added.append(b"Connection: close\r\n")
    head = b"".join((_STATUS_LINES[status], layout.lines % values, *added, b"\r\n"))
    lines_count = len(names) + len(added) + 2
    check(
        head.count(b"\n") == lines_count == head.count(b"\r") and b"\x00" not in head,
        "a header value holds a line break or a NUL",
    )
    return RenderedHead(head, body_bytes, is_chunked, asked_to_close or not keep_alive)


def _announced(status: int, marked: dict[bytes, bytes], *, is_head_request: bool) -> int | None:
    """Return how many body bytes follow the head; None where the head does not tell."""
    if is_head_request or status in _BODILESS:
        return 0
    length = marked.get(b"content-length")
    return None if length is None else int(length)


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
    return b"".join((_STATUS_LINES[status], *lines, date.date, date.server, b"\r\n", body))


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
    """Judge header names once for all heads that have them; remember the layout while there is room."""
    for name in names:
        check(_NAME.fullmatch(name), "a header name is not a token")
    lines = b"".join([name.replace(b"%", b"%%") + b": %b\r\n" for name in names])
    lower = [name.lower() for name in names]
    marked = tuple((name, place) for place, name in enumerate(lower) if name in _MARKED)
    layout = _Layout(lines, marked)
    if len(_layouts) < _LAYOUTS_MAX:
        _layouts[names] = layout
    return layout


_layouts: dict[tuple[bytes, ...], _Layout] = {}
"""Layouts by the names as applications spell them; bounded, because users choose names of their metadata."""
