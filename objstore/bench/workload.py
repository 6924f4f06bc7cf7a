"""Benchmark workloads: the keys, sizes and headers of the requests that the cases send. Pure.

`Workload` sends minimal requests for objects of one size. `SdkWorkload` varies its requests as applications and AWS SDKs do.
"""

from __future__ import annotations

import base64
import uuid
import zlib
from collections.abc import Iterator
from itertools import count
from typing import Final, NamedTuple

from objstore.bench.bodies import Bodies
from objstore.bench.request import Expected, Headers, Request
from objstore.model.limits import MIB

__all__ = ["STRIDE", "SdkWorkload", "Workload"]

STRIDE: Final = 7_919
"""A prime larger than most object counts, so that consecutive requests do not read adjacent keys."""
_SCRAMBLE: Final = 0x9E3779B97F4A7C15
"""An odd factor, which maps the 64-bit numbers one-to-one to numbers in no order."""
_CHUNK_BYTES: Final = 1 * MIB
_FILE_TYPES: Final = (
    (b"logs/region%3Deu/part-", b".json", b"application/json"),
    (b"photos/IMG%20", b"%20%28copy%29.jpg", b"image/jpeg"),
    (b"users/a%40example.com/r%C3%A9sum%C3%A9%2B", b".pdf", b"application/pdf"),
)
"""The start and the end of a percent-encoded key, and its content type."""
_METADATA: Final = (b"x-amz-meta-source", b"x-amz-meta-author", b"x-amz-meta-build")
_OPERATION_QUERIES: Final = {b"GET": b"x-id=GetObject", b"DELETE": b"x-id=DeleteObject"}


class Workload:
    """State shared by the clients of one measurement in one process."""

    def __init__(
        self, prefix: bytes, bodies: Bodies, *, objects_count: int, share: int = 0, shares: int = 1
    ) -> None:
        self.prefix = prefix
        """Path of a key up to its number: `/bucket/prefix/`."""
        self.bodies = bodies
        self.objects_count = objects_count
        """Prepared objects below the prefix."""
        self.numbers: Iterator[int] = count(share, shares)
        """The object numbers of this process. All processes take turns in one sequence."""
        self.turns: Iterator[int] = count()
        """Counts this process's operations, to choose the next one of a mix."""
        self.written: list[int] = []
        """The objects that a mix has written in this process, and has not deleted yet."""

    def path(self, number: int) -> bytes:
        return b"%b%09d" % (self.prefix, number)

    def size(self, number: int) -> int:  # noqa: ARG002 - subclasses vary the size
        return self.bodies.size_bytes

    def prepared(self) -> int:
        """Return the number of the next prepared object to read."""
        return next(self.numbers) * STRIDE % self.objects_count

    def upload(self, number: int) -> Request:
        bodies = self.bodies
        return Request(
            b"PUT", self.path(number), b"", bodies.window(number), bodies.hash_of(number)
        )

    def request(
        self, method: bytes, number: int, headers: bytes = b"", expected: Expected | None = None
    ) -> Request:
        """Return a GET, HEAD or DELETE request for an object."""
        return Request(method, self.path(number), headers=headers, expected=expected)


class _Payload(NamedTuple):
    """An encoded request body, with the payload hash and the headers that describe it."""

    body: bytes | memoryview
    payload_hash: bytes
    headers: Headers


class SdkWorkload(Workload):
    """Requests with mixed sizes, escaped keys in no order, user metadata, SDK headers and CRC32 checksums.

    Half of the uploads have a signed body and a checksum header, as SDKs send them over HTTP. The others are `aws-chunked` with
    a trailing checksum, as over HTTPS. With unsigned payloads, all uploads have the trailer.
    """

    def __init__(
        self, prefix: bytes, bodies: Bodies, *, objects_count: int, share: int = 0, shares: int = 1
    ) -> None:
        super().__init__(prefix, bodies, objects_count=objects_count, share=share, shares=shares)
        self._payloads = [self._payload(number) for number in range(bodies.variants)]
        self._invocations = count(share, shares)

    def path(self, number: int) -> bytes:
        start, end, _ = _FILE_TYPES[number % len(_FILE_TYPES)]
        return b"%b%b%016x%b" % (self.prefix, start, _scrambled(number), end)

    def size(self, number: int) -> int:
        """Return one of several evenly spaced sizes, up to the size of the bodies. It is never 0, so that ranges are valid."""
        largest = self.bodies.size_bytes
        variants = self.bodies.variants
        return max(1, largest - largest * (number % variants) // variants)

    def upload(self, number: int) -> Request:
        body, payload_hash, payload_headers = self._payloads[number % len(self._payloads)]
        scrambled = _scrambled(number)
        names = _METADATA[: 1 + scrambled % len(_METADATA)]
        headers = (
            *self._sdk_headers(),
            *payload_headers,
            (b"content-type", _FILE_TYPES[number % len(_FILE_TYPES)][2]),
            *((name, b"%d" % scrambled) for name in names),
        )
        path = self.path(number)
        return Request(b"PUT", path, b"x-id=PutObject", body, payload_hash, signed_headers=headers)

    def request(
        self, method: bytes, number: int, headers: bytes = b"", expected: Expected | None = None
    ) -> Request:
        """Return a GET, HEAD or DELETE request for an object."""
        signed = self._sdk_headers()
        if method == b"GET":
            signed += ((b"x-amz-checksum-mode", b"ENABLED"),)
        path = self.path(number)
        query = _OPERATION_QUERIES.get(method, b"")
        return Request(
            method, path, query, headers=headers, expected=expected, signed_headers=signed
        )

    def _sdk_headers(self) -> Headers:
        """Return the headers that an AWS SDK adds to every request, with a new invocation ID."""
        invocation = uuid.UUID(int=_scrambled(next(self._invocations)))
        return (
            (b"accept-encoding", b"identity"),
            (b"amz-sdk-invocation-id", str(invocation).encode()),
            (b"amz-sdk-request", b"attempt=1; max=3"),
        )

    def _payload(self, number: int) -> _Payload:
        """Encode one variant of the body: signed with a checksum header if its number is even, and otherwise `aws-chunked`."""
        size = self.size(number)
        data = self.bodies.window(number, 0, size)
        checksum = base64.b64encode(zlib.crc32(data).to_bytes(4))
        algorithm = (b"x-amz-sdk-checksum-algorithm", b"CRC32")
        if self.bodies.is_signed and number % 2 == 0:
            payload_hash = self.bodies.hash_of(number, 0, size)
            return _Payload(data, payload_hash, (algorithm, (b"x-amz-checksum-crc32", checksum)))
        pieces: list[bytes | memoryview] = []
        for start in range(0, size, _CHUNK_BYTES):
            chunk = data[start : start + _CHUNK_BYTES]
            pieces += [b"%x\r\n" % len(chunk), chunk, b"\r\n"]
        pieces.append(b"0\r\nx-amz-checksum-crc32:%b\r\n\r\n" % checksum)
        body = b"".join(pieces)
        headers = (
            algorithm,
            (b"content-encoding", b"aws-chunked"),
            (b"x-amz-decoded-content-length", b"%d" % size),
            (b"x-amz-trailer", b"x-amz-checksum-crc32"),
        )
        return _Payload(body, b"STREAMING-UNSIGNED-PAYLOAD-TRAILER", headers)


def _scrambled(number: int) -> int:
    """Return a 64-bit number that looks random, and that no other 64-bit number is mapped to."""
    return number * _SCRAMBLE % 2**64
