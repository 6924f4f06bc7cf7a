"""An incremental HTTP/1.1 response parser. Pure.

The result is the same however the input is split, and input that it does not understand is rejected. It keeps no body: pieces go
to `on_body` as they arrive. Pipelining is not supported: bytes after the end of a response are an error.

    head --(no body)--> done
    head --(content-length)--> counted body --> done
    head --(chunked)--> size line -> chunk -> ... -> trailer --> done
    head --(neither)--> body until the end of the connection --> done
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Final

__all__ = ["HEAD_BYTES_MAX", "MalformedAnswer", "ResponseParser"]

HEAD_BYTES_MAX: Final = 64 * 1024
_LINE_BYTES_MAX: Final = 4 * 1024
_BODILESS: Final = frozenset({204, 304})


class MalformedAnswer(Exception):
    """The received bytes are not a valid HTTP/1.1 response."""


class _State(Enum):
    HEAD = "waiting for the end of the head"
    COUNTED = "body of known length"
    CHUNK_SIZE = "line with the size of a chunk"
    CHUNK = "bytes of a chunk"
    CHUNK_END = "line end after a chunk"
    TRAILER = "lines after the last chunk"
    UNTIL_CLOSE = "body until the connection ends"
    DONE = "complete"


class ResponseParser:
    """An incremental parser of HTTP responses. Call `expect` before each one."""

    __slots__ = (
        "_head",
        "_is_bodiless",
        "_lowercase_head",
        "_on_body",
        "_pending",
        "_remaining_bytes",
        "_state",
        "keeps_alive",
        "status",
    )

    def __init__(self, on_body: Callable[[bytes | memoryview], None]) -> None:
        self._on_body = on_body
        self._state = _State.DONE
        self._pending = b""
        self._remaining_bytes = 0
        self._head = b""
        self._lowercase_head = b""
        self._is_bodiless = False
        self.status = 0
        self.keeps_alive = True

    def expect(self, *, is_bodiless: bool) -> None:
        """Prepare for the next response. Set `is_bodiless` for HEAD, whose response has a length but no body."""
        self._state = _State.HEAD
        self._pending = b""
        self._is_bodiless = is_bodiless
        self.status = 0
        self.keeps_alive = True

    def header(self, name: bytes) -> bytes:
        """Return the value of a header of the last head, or nothing; `name` in lower case."""
        at = self._lowercase_head.find(b"\r\n" + name + b":")
        if at < 0:
            return b""
        start = at + len(name) + 3
        return self._head[start : self._head.index(b"\r\n", start)].strip()

    def feed(self, data: bytes | memoryview) -> bool:
        """Parse more bytes, and return whether the response is complete. Raises `MalformedAnswer`."""
        if self._state is _State.HEAD:
            data = self._read_head(data)
        while data:
            if self._state is _State.COUNTED:
                data = self._read_counted(data)
            elif self._state is _State.UNTIL_CLOSE:
                self._on_body(data)
                return False
            elif self._state is _State.DONE:
                raise MalformedAnswer(f"{len(data)} unexpected bytes after the response")
            elif self._state is _State.HEAD:
                data = self._read_head(data)
            else:
                data = self._read_chunked(data)
        return self._state is _State.DONE

    def feed_end(self) -> bool:
        """Signal EOF, and return whether that completed the response."""
        if self._state is _State.UNTIL_CLOSE:
            self._state = _State.DONE
            self.keeps_alive = False
            return True
        return False

    def _read_head(self, data: bytes | memoryview) -> bytes | memoryview:
        """Collect the status line and the headers, and parse them once they are complete. Return the bytes after them."""
        gathered = self._pending + data if self._pending else bytes(data)
        end = gathered.find(b"\r\n\r\n")
        if end < 0:
            if len(gathered) > HEAD_BYTES_MAX:
                raise MalformedAnswer(
                    f"the response headers are longer than {HEAD_BYTES_MAX} bytes"
                )
            self._pending = gathered
            return b""
        self._pending = b""
        self._head = gathered[: end + 2]
        self._lowercase_head = self._head.lower()
        self._read_status()
        if self.status >= 200:
            self._choose_body()
        return memoryview(gathered)[end + 4 :]

    def _read_status(self) -> None:
        """Set `status` and `keeps_alive` from a complete head. Only HTTP/1.1 keeps a connection open by default."""
        head = self._head
        status = head[9:12]
        if not (head.startswith(b"HTTP/1.") and status.isdigit() and len(status) == 3):
            raise MalformedAnswer(f"not an HTTP response: {head[:40]!r}")
        self.status = int(status)
        connection = self.header(b"connection").lower()
        self.keeps_alive = connection != b"close" and (
            head[7:8] == b"1" or connection == b"keep-alive"
        )

    def _choose_body(self) -> None:
        """Set the next state from the headers that say how the body ends."""
        if self._is_bodiless or self.status in _BODILESS:
            self._state = _State.DONE
            return
        length = self.header(b"content-length")
        if length:
            if not length.isdigit():
                raise MalformedAnswer(f"invalid Content-Length: {length!r}")
            self._remaining_bytes = int(length)
            self._state = _State.COUNTED if self._remaining_bytes else _State.DONE
        elif self.header(b"transfer-encoding").lower() == b"chunked":
            self._state = _State.CHUNK_SIZE
        else:
            self._state = _State.UNTIL_CLOSE

    def _read_counted(self, data: bytes | memoryview) -> bytes | memoryview:
        """Pass on bytes of a body whose length is known. Return any bytes after its end."""
        remaining = self._remaining_bytes
        if len(data) <= remaining:
            self._on_body(data)
            self._remaining_bytes = remaining - len(data)
            if not self._remaining_bytes:
                self._state = _State.DONE
            return b""
        self._on_body(data[:remaining])
        self._state = _State.DONE
        return data[remaining:]

    def _read_chunked(self, data: bytes | memoryview) -> bytes | memoryview:
        """Consume the data of one chunk, or one line of a chunked body. Return the bytes after that."""
        if self._state is _State.CHUNK:
            piece = data[: self._remaining_bytes]
            self._on_body(piece)
            self._remaining_bytes -= len(piece)
            if not self._remaining_bytes:
                self._state = _State.CHUNK_END
            return data[len(piece) :]
        return self._read_line(data)

    def _read_line(self, data: bytes | memoryview) -> bytes | memoryview:
        """Collect one line of a chunked body, and process it once it is complete. Return the bytes after it."""
        gathered = self._pending + bytes(data)
        end = gathered.find(b"\r\n")
        if end < 0:
            if len(gathered) > _LINE_BYTES_MAX:
                raise MalformedAnswer("unterminated line in a chunked body")
            self._pending = gathered
            return b""
        self._pending = b""
        self._take_line(gathered[:end])
        return memoryview(gathered)[end + 2 :]

    def _take_line(self, line: bytes) -> None:
        """Process a line of a chunked body: a chunk's size, the empty line after its data, or a line of the trailer."""
        if self._state is _State.CHUNK_SIZE:
            try:
                self._remaining_bytes = int(line.partition(b";")[0], 16)
            except ValueError as error:
                raise MalformedAnswer(f"invalid chunk size: {line[:20]!r}") from error
            self._state = _State.CHUNK if self._remaining_bytes else _State.TRAILER
        elif self._state is _State.CHUNK_END:
            if line:
                raise MalformedAnswer(f"expected the end of a chunk, found {line[:20]!r}")
            self._state = _State.CHUNK_SIZE
        elif not line:
            self._state = _State.DONE
