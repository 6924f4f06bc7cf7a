"""Incremental decoder of the aws-chunked body framing (s3 rules 2.4).

    <hex size>[;chunk-signature=<64 hex>] CRLF <data> CRLF   ...   0[;chunk-signature=...] CRLF
    [<name>:<value> CRLF ...] CRLF

`AwsChunkedDecoder` returns payload pieces as views of its input. Memory is bounded whatever sizes the client announces, and time
is linear however the input is split. A piece is returned before the signature of its chunk is verified, so the caller must not
commit until `finish` returns.

Chunk headers are parsed strictly, because a lenient length parser can be made to disagree with another parser. Trailers are
lenient about line endings, because clients differ (2.4.2). The caller compares the trailing checksum with the data.
"""

from __future__ import annotations

import hashlib
import re
from typing import Final

from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.checksums.digests import EMPTY_SHA256, Buffer, decode_digest
from objstore.model.errors import (
    BadRequestError,
    EntityTooLarge,
    IncompleteBody,
    MalformedTrailer,
    check,
)
from objstore.model.limits import (
    CHUNK_HEADER_BYTES_MAX,
    SINGLE_PUT_BYTES_MAX,
    TRAILER_BYTES_MAX,
)
from objstore.s3.signature.chunked import ChunkChain
from objstore.s3.signature.outcome import Anonymous, Authenticated

__all__ = ["AwsChunkedDecoder"]


_CHUNK_HEADER: Final = re.compile(rb"([0-9a-fA-F]{1,16})(?:;chunk-signature=([0-9a-f]{64}))?\r\n")
_LINE_END: Final = b"\r\n"
_TRAILER_SIGNATURE: Final = b"x-amz-trailer-signature"
_TRAILER_NAMES: Final = {
    algorithm: f"x-amz-checksum-{algorithm.value}".encode() for algorithm in ChecksumAlgorithm
}
_FULL_OBJECT: Final = ChecksumType.FULL_OBJECT

# The states of the decoder, as an error message names them.
_HEADER: Final = "inside a chunk header"
_DATA: Final = "inside chunk data"
_DATA_END: Final = "inside the CRLF after chunk data"
_TAIL: Final = "after the last chunk"


class AwsChunkedDecoder:
    """Removes the aws-chunked framing from one body. It must not be used after an error.

    `chain` verifies the signatures of a signed stream; without it, chunk signatures are ignored. `trailer_algorithm` is the
    checksum that `x-amz-trailer` announced, which is then required. `size_bytes` is the decoded length, if the client stated
    one (2.4.4).
    """

    __slots__ = (
        "_chain",
        "_hash",
        "_line",
        "_line_end",
        "_remaining",
        "_signature",
        "_size",
        "_size_expected",
        "_state",
        "_tail",
        "_trailer_algorithm",
    )

    def __init__(
        self,
        *,
        chain: ChunkChain | None,
        trailer_algorithm: ChecksumAlgorithm | None = None,
        size_bytes: int | None = None,
    ) -> None:
        self._chain = chain
        self._trailer_algorithm = trailer_algorithm
        self._size_expected = size_bytes
        self._size = 0
        self._state: str = _HEADER
        self._line = bytearray()
        self._line_end: bytes = _LINE_END
        """The part of the CRLF after chunk data that has not arrived yet."""
        self._remaining = 0
        self._signature = b""
        self._hash: hashlib._Hash | None = None
        """The SHA-256 of the current chunk so far, in a signed stream."""
        self._tail = bytearray()

    @classmethod
    def for_request(
        cls,
        proof: Authenticated | Anonymous,
        *,
        trailer_algorithm: ChecksumAlgorithm | None,
        size_bytes: int | None = None,
    ) -> AwsChunkedDecoder:
        mode = proof.payload.mode
        check(mode.is_chunked, "the payload of this request is not chunked")
        chain = None
        if mode.is_signed_stream:
            if not isinstance(proof, Authenticated):
                raise BadRequestError("an anonymous request cannot have chunk signatures")
            chain = ChunkChain(proof)
        return cls(chain=chain, trailer_algorithm=trailer_algorithm, size_bytes=size_bytes)

    def feed(self, data: Buffer) -> list[memoryview]:
        """Return the payload in this piece of the stream, as views of it.

        Raises `IncompleteBody` for broken framing, `EntityTooLarge` beyond 5 GiB, `SignatureDoesNotMatch` for a bad chunk
        signature, and `MalformedTrailer` for an oversized trailer.
        """
        view = memoryview(data)
        pieces: list[memoryview] = []
        position, end = 0, len(view)
        while position < end:
            state = self._state
            if state == _DATA:
                piece = view[position : position + self._remaining]
                self._take(piece)
                pieces.append(piece)
                position += len(piece)
            elif state == _HEADER:
                position = self._read_header(view, position)
            elif state == _DATA_END:
                position = self._read_line_end(view, position)
            else:
                self._read_tail(view[position:])
                break
        return pieces

    def finish(self) -> Checksum | None:
        """Validate the end of the stream, and return the trailing checksum or None.

        Raises `IncompleteBody` for a truncated body or a wrong length, `MalformedTrailer` or `SignatureDoesNotMatch` for a
        bad trailer, and `BadRequestError` for an invalid digest.
        """
        if self._state != _TAIL:
            raise IncompleteBody(f"the body ended {self._state}")
        if self._size_expected is not None and self._size != self._size_expected:
            raise IncompleteBody("the body is shorter than x-amz-decoded-content-length")
        trailers = {} if self._tail == _LINE_END else _parse_tail(bytes(self._tail))
        if trailers and self._chain is not None:
            self._check_trailer_signature(self._chain, trailers)
        return self._checksum(trailers)

    def _take(self, piece: memoryview) -> None:
        self._remaining -= len(piece)
        if not self._remaining:
            self._state = _DATA_END
        if self._chain is None:
            return
        if self._hash is None:
            self._hash = hashlib.sha256(piece)
        else:
            self._hash.update(piece)
        if not self._remaining:
            self._chain.check_chunk(self._hash.digest(), self._signature)
            self._hash = None

    def _read_header(self, view: memoryview, position: int) -> int:
        """Consume bytes up to the end of the line, and return the position after them."""
        header = None if self._line else _CHUNK_HEADER.match(view, position)
        if header is not None:
            self._begin_chunk(header)
            return header.end()
        # The line is split between two inputs, or malformed.
        window = bytes(view[position : position + CHUNK_HEADER_BYTES_MAX + 1])
        taken = window.find(b"\n") + 1 or len(window)
        self._line += window[:taken]
        if len(self._line) > CHUNK_HEADER_BYTES_MAX:
            raise IncompleteBody("a chunk header is too long")
        if self._line.endswith(b"\n"):
            header = _CHUNK_HEADER.fullmatch(bytes(self._line))
            if header is None:
                raise IncompleteBody("a chunk header is malformed")
            self._line.clear()
            self._begin_chunk(header)
        return position + taken

    def _begin_chunk(self, header: re.Match[bytes]) -> None:
        digits, self._signature = header.groups(b"")
        if self._chain is not None and not self._signature:
            raise IncompleteBody("a chunk of a signed stream carries no signature")
        size = int(digits, 16)
        self._size += size
        # The size is checked before any of the data is accepted.
        if self._size_expected is not None and self._size > self._size_expected:
            raise IncompleteBody("the body is longer than x-amz-decoded-content-length")
        if self._size > SINGLE_PUT_BYTES_MAX:
            raise EntityTooLarge(proposed_size=self._size, max_size_allowed=SINGLE_PUT_BYTES_MAX)
        if size:
            self._remaining = size
            self._state = _DATA
            return
        self._state = _TAIL
        if self._chain is not None:
            self._chain.check_chunk(EMPTY_SHA256, self._signature)

    def _read_line_end(self, view: memoryview, position: int) -> int:
        """Consume the CRLF after chunk data, or as much of it as has arrived, and return the position after it."""
        expected = self._line_end
        found = view[position : position + len(expected)].tobytes()
        if found == expected:
            self._line_end = _LINE_END
            self._state = _HEADER
        elif expected.startswith(found):
            self._line_end = expected[len(found) :]
        else:
            raise IncompleteBody("the length of a chunk does not match its header")
        return position + len(found)

    def _read_tail(self, view: memoryview) -> None:
        if len(self._tail) + len(view) > TRAILER_BYTES_MAX:
            raise MalformedTrailer("the trailer is too long")
        self._tail += view

    def _check_trailer_signature(self, chain: ChunkChain, trailers: dict[bytes, bytes]) -> None:
        """Verify and remove the signature line. Unsigned trailers are rejected (2.4.5)."""
        provided = trailers.pop(_TRAILER_SIGNATURE, None)
        if provided is not None:
            chain.check_trailer(trailers.items(), provided)
        elif trailers:
            raise MalformedTrailer("the trailer of a signed stream carries no signature")

    def _checksum(self, trailers: dict[bytes, bytes]) -> Checksum | None:
        """Return the trailing checksum, which must be the one that `x-amz-trailer` announced (s3 rule 2.4.6)."""
        algorithm = self._trailer_algorithm
        if algorithm is None:
            if trailers:
                raise MalformedTrailer("the trailer was not announced by x-amz-trailer")
            return None
        name = _TRAILER_NAMES[algorithm]
        if len(trailers) != 1 or name not in trailers:
            raise MalformedTrailer("the trailer is not the one that x-amz-trailer announced")
        digest = decode_digest(algorithm, trailers[name])
        if digest is None:
            raise BadRequestError(f"Value for {name.decode()} trailing header is invalid.")
        return Checksum(algorithm, _FULL_OBJECT, digest)


def _parse_tail(tail: bytes) -> dict[bytes, bytes]:
    """Return the trailers by lower-case name. Empty lines are ignored (2.4.2)."""
    if not tail.endswith(b"\n"):
        raise IncompleteBody("the body ended after its last chunk")
    trailers: dict[bytes, bytes] = {}
    for line in tail.split(b"\n"):
        text = line.removesuffix(b"\r")
        if not text:
            continue
        name, colon, value = text.partition(b":")
        name = name.lower()
        if not colon or not name or name in trailers:
            raise MalformedTrailer("a line of the trailer is malformed")
        trailers[name] = value.strip()
    return trailers
