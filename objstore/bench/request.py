"""Request and response values that pass between benchmark scripts and connections. Pure.

A *script* is a generator: it yields requests, receives responses, and returns the number of object bytes that it transferred. One
run of a script is one operation, however many requests it takes. Scripts do no I/O, so a test can stand in for the server.
"""

from __future__ import annotations

import hashlib
from collections.abc import Generator
from typing import Final, TypeAlias

import msgspec

__all__ = ["EMPTY_HASH", "Answer", "Expected", "Headers", "OperationFailed", "Request", "Script"]

EMPTY_HASH: Final = hashlib.sha256(b"").hexdigest().encode()
Headers: TypeAlias = tuple[tuple[bytes, bytes], ...]
"""Header names in lower case, with their values."""


class OperationFailed(Exception):
    """An operation got a wrong response. The message is a short description."""


class Expected(msgspec.Struct, frozen=True, gc=False):
    """The expected response body: `length` bytes of `pool`, starting at `offset`."""

    pool: bytes
    offset: int
    length: int


class Request(msgspec.Struct, frozen=True, gc=False):
    """One request; path and query are in canonical spelling, as they are sent and signed."""

    method: bytes
    path: bytes
    query: bytes = b""
    body: bytes | memoryview = b""
    payload_hash: bytes = EMPTY_HASH
    """SHA-256 of the body in hex, or a marker such as `UNSIGNED-PAYLOAD`."""
    headers: bytes = b""
    """Further header lines, each with its line end; not signed."""
    expected: Expected | None = None
    """Expected body of a successful response. `Answer.is_intact` has the result of the comparison."""
    signed_headers: Headers = ()


class Answer(msgspec.Struct, gc=False):
    """A response. Its body is kept up to a size limit, unless the request has an expected body."""

    status: int
    body: bytes
    length: int
    """Bytes of the body that arrived."""
    is_intact: bool
    etag: bytes
    content_length: bytes

    def need(self, status: int) -> None:
        """Raise `OperationFailed` unless the status is this one."""
        if self.status != status:
            raise OperationFailed(self.fault())

    def fault(self) -> str:
        """Return status and S3 error code, as `503 SlowDown`."""
        code = self.element(b"Code")
        return f"{self.status} {code}" if code else str(self.status)

    def element(self, name: bytes) -> str:
        """Return the text of the first element of this name in an XML body, or nothing."""
        after = self.body.partition(b"<%b>" % name)[2]
        return after.partition(b"<")[0].decode("utf-8", "replace")


Script: TypeAlias = Generator[Request, Answer, int]
