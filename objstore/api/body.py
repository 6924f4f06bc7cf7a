"""Request body reader: turns ASGI messages into verified bytes.

    receive() -> [aws-chunked framing] -> pieces -> caller, with digests computed alongside

`RequestBody` is the `BodySource` of the services. `finish` returns only if the length, the framing, the chunk signatures and
every digest that the client stated are correct. The caller must not commit before that. The reader buffers at most what the
caller requested plus one delivery from the HTTP server. Detecting a stalled client is the HTTP server's job (`stalled`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, MutableMapping, Sequence
from concurrent.futures import Executor
from typing import Any, Final, Protocol

from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm
from objstore.model.checksums.digests import DigestSet, encode_digest
from objstore.model.errors import (
    BadDigest,
    ClientDisconnected,
    EntityTooLarge,
    IncompleteBody,
    ObjstoreError,
    PayloadHashMismatch,
    RequestTimeout,
    SlowDown,
)
from objstore.model.limits import KIB
from objstore.s3.objects.checksums import BodyExpectations
from objstore.scheduling.costs import RECEIVED_BYTE_S, REQUEST_S, SMALL_BYTES_MAX
from objstore.scheduling.meters import Meter
from objstore.scheduling.ticket import CURRENT, Ticket
from objstore.service.object_data.hashing import HASH_BATCH_BYTES, RunningDigests
from objstore.service.ports import BodyDigests, Buffer

__all__ = ["ChunkDecoder", "Receive", "RequestBody"]

Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]

_ENDS: Final[Mapping[str, type[ObjstoreError]]] = {
    "broken": IncompleteBody,
    "stalled": RequestTimeout,
}
"""What an early end of a body means, by the cause that the server gives; without one the client is gone."""


_INLINE_HASH_BYTES_MAX: Final = 64 * KIB
"""A complete body below this size is hashed on the event loop, because handing it to a thread costs more."""

_CRUMB_BYTES: Final = 4 * KIB
"""Pieces below this size are copied together: kept as they come, each costs an object, and a client that sends chunks of
one byte would fill the memory with two hundred times what it sends."""


class ChunkDecoder(Protocol):
    """An incremental decoder that removes the framing from a body (`objstore.s3.bodies`)."""

    def feed(self, data: Buffer) -> Sequence[Buffer]:
        """Return the payload pieces that this data completes."""
        ...

    def finish(self) -> Checksum | None:
        """Judge the end of the stream; return the checksum of the trailer."""
        ...


class RequestBody:
    """A body that is read once, front to back."""

    __slots__ = (
        "_algorithms", "_crumbs", "_decoder", "_digests", "_expected", "_is_ended", "_payload_sha256",
        "_pieces", "_pool", "_receive", "_result", "_running", "_size", "_size_bytes_max", "_waiting_bytes",
        "wire_bytes",
    )  # fmt: skip

    def __init__(
        self,
        receive: Receive,
        expectations: BodyExpectations,
        *,
        pool: Executor,
        payload_sha256: bytes | None,
        decoder: ChunkDecoder | None,
        size_bytes_max: int,
    ) -> None:
        self._receive = receive
        self._expected = expectations
        self._pool = pool
        self._payload_sha256 = payload_sha256
        self._decoder = decoder
        self._size_bytes_max = size_bytes_max
        self._algorithms: tuple[ChecksumAlgorithm, ...] = (
            () if expectations.algorithm is None else (expectations.algorithm,)
        )
        self._pieces: list[Buffer] = []
        self._waiting_bytes = 0
        self._crumbs = bytearray()
        self._size = 0
        self.wire_bytes = 0
        """Bytes received so far, framing included."""
        self._is_ended = False
        self._digests: DigestSet | None = None
        self._running: RunningDigests | None = None
        self._result: BodyDigests | None = None

    @property
    def size(self) -> int | None:
        """Announced number of payload bytes."""
        return self._expected.size_bytes

    @property
    def claimed(self) -> ChecksumAlgorithm | None:
        """Algorithm of the checksum in a header or to come in the trailer."""
        return self._expected.algorithm

    @property
    def has_signed_hash(self) -> bool:
        return self._payload_sha256 is not None

    async def begin(self, is_begun: Callable[[], bool]) -> None:
        """Read until the framing has told what stands before the payload, or the body is over."""
        while not is_begun() and not self._is_ended:
            await self._pump()

    def expect(self, expectations: BodyExpectations, payload_sha256: bytes | None = None) -> None:
        """Take what the beginning of the body states about its payload; only before the first read."""
        self._expected, self._payload_sha256 = expectations, payload_sha256
        if expectations.algorithm is not None:
            self.require(expectations.algorithm)

    def require(self, algorithm: ChecksumAlgorithm) -> None:
        """Ask for one more digest; only before the first read."""
        if algorithm not in self._algorithms:
            self._algorithms += (algorithm,)

    async def read(self, size: int) -> Buffer:
        """Return exactly `size` bytes, fewer at the end of the body, none after it."""
        while self._waiting_bytes < size and not self._is_ended:
            await self._pump()
        data = self._gathered() if self._waiting_bytes <= size else self._cut(size)
        if self._is_ended and self._running is None and self._size < _INLINE_HASH_BYTES_MAX:
            self._digest_set().update(data)
        elif data:
            await self._running_digests().add(data)
        return data

    async def read_into(self, buffer: memoryview) -> int:
        """Fill a buffer and return how many bytes came, fewer than fit only at the end of the body.

        Digests are computed from the buffer, while the next bytes arrive.
        """
        digests = self._running_digests()
        filled = hashed = 0
        while True:
            filled += self._move_into(buffer[filled:])
            is_over = filled == len(buffer) or (self._is_ended and not self._waiting_bytes)
            if is_over or filled - hashed >= HASH_BATCH_BYTES:
                await digests.add(buffer[hashed:filled])
                hashed = filled
            if is_over:
                break
            await self._pump()
        if self._is_ended:
            await digests.start()
        return filled

    async def release_buffers(self) -> None:
        if self._running is not None:
            await self._running.end()

    async def finish(self) -> BodyDigests:
        """Verify everything that the client stated; return the digests. May be called again."""
        if self._result is not None:
            return self._result
        while self._waiting_bytes or not self._is_ended:
            if not self._is_ended:
                await self._pump()
            await self._running_digests().add(self._gathered())
        announced = self._expected.size_bytes
        if announced is not None and announced != self._size:
            raise IncompleteBody(
                "You did not provide the number of bytes specified by the Content-Length HTTP header."
            )
        trailer = None if self._decoder is None else self._decoder.finish()
        digests = self._digest_set() if self._running is None else await self._running.end()
        self._compare(digests, trailer)
        values = {algorithm: digests.digest(algorithm) for algorithm in self._algorithms}
        self._result = BodyDigests(self._size, digests.md5_digest(), values)
        return self._result

    async def _pump(self) -> None:
        """Decode the next bytes of the body."""
        data = await self._next_bytes()
        if data:
            if self._decoder is None:
                self._take(data)
            else:
                for piece in self._decoder.feed(data):
                    self._take(piece)

    async def _next_bytes(self) -> bytes:
        """Take one message from the server, which also ends the wait for a client that is silent."""
        message = await self._receive()
        if message["type"] == "http.disconnect":
            raise _ENDS.get(message.get("cause", ""), ClientDisconnected)
        data: bytes = message.get("body", b"")
        self._is_ended = not message.get("more_body", False)
        if data:
            self.wire_bytes += len(data)
            ticket = CURRENT.get()
            if ticket.meter is not None and ticket.meter.is_limited:
                await _throttle(ticket, ticket.meter, len(data))
            else:
                ticket.count(len(data))
            if not ticket.step_s or self.wire_bytes > SMALL_BYTES_MAX:
                cost_s = len(data) * RECEIVED_BYTE_S
                await ticket.turn(max(cost_s, REQUEST_S) if self._is_ended else cost_s)
        return data

    def _take(self, piece: Buffer) -> None:
        self._size += len(piece)
        announced = self._expected.size_bytes
        if announced is not None and self._size > announced:
            raise IncompleteBody("the body is longer than its declared length")
        if self._size > self._size_bytes_max:
            raise EntityTooLarge(proposed_size=self._size, max_size_allowed=self._size_bytes_max)
        self._waiting_bytes += len(piece)
        if len(piece) < _CRUMB_BYTES and (self._crumbs or self._pieces):
            self._crumbs += piece
            return
        if self._crumbs:
            self._keep_crumbs()
        self._pieces.append(piece)

    def _keep_crumbs(self) -> None:
        """Keep the small pieces since the last large one, as one."""
        if self._crumbs:
            self._pieces.append(self._crumbs)
            self._crumbs = bytearray()

    def _move_into(self, buffer: memoryview) -> int:
        """Copy what has arrived into a buffer, as much as fits, and return how much that was."""
        self._keep_crumbs()
        moved = 0
        while self._pieces and moved < len(buffer):
            piece = self._pieces[0]
            room = len(buffer) - moved
            if len(piece) <= room:
                del self._pieces[0]
            else:
                view = memoryview(piece)
                piece, self._pieces[0] = view[:room], view[room:]
            buffer[moved : moved + len(piece)] = piece
            moved += len(piece)
        self._waiting_bytes -= moved
        return moved

    def _gathered(self) -> Buffer:
        """Hand out all that has arrived."""
        self._keep_crumbs()
        pieces = self._pieces
        self._pieces, self._waiting_bytes = [], 0
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _cut(self, size: int) -> Buffer:
        """Hand out the first `size` bytes of what has arrived."""
        whole = memoryview(self._gathered())
        self._pieces.append(whole[size:])
        self._waiting_bytes = len(whole) - size
        return whole[:size]

    def _digest_set(self) -> DigestSet:
        if self._digests is None:
            self._digests = DigestSet(
                md5=True,
                algorithms=self._algorithms,
                sha256_payload=self._payload_sha256 is not None,
            )
        return self._digests

    def _running_digests(self) -> RunningDigests:
        if self._running is None:
            self._running = RunningDigests(self._digest_set(), self._pool)
        return self._running

    def _compare(self, digests: DigestSet, trailer: Checksum | None) -> None:
        """Hold every stated digest against the computed one (s3 rules 2.2.10, 3.1.1, 3.3.2)."""
        if self._payload_sha256 is not None:
            computed = digests.sha256_payload_digest()
            if computed != self._payload_sha256:
                raise PayloadHashMismatch(
                    client_computed_content_sha256=self._payload_sha256.hex(),
                    s3_computed_content_sha256=computed.hex(),
                )
        expected_md5 = self._expected.content_md5
        if expected_md5 is not None and expected_md5 != digests.md5_digest():
            raise BadDigest(
                "The Content-MD5 you specified did not match what we received.",
                expected_digest=encode_digest(expected_md5),
                calculated_digest=encode_digest(digests.md5_digest()),
            )
        stated = self._expected.checksum or trailer
        if stated is not None and digests.digest(stated.algorithm) != stated.digest:
            raise BadDigest(
                f"The {stated.algorithm.name} you specified did not match the calculated checksum."
            )


async def _throttle(ticket: Ticket, meter: Meter, size: int) -> None:
    """Charge received bytes to the bandwidth limits in slices, so that other transfers advance and `top` shows this one."""
    while size:
        piece = min(size, meter.piece_bytes)
        await ticket.throttle(0, piece)
        ticket.count(piece)
        ticket.report()
        if (size := size - piece) and ticket.is_abandoned():
            raise SlowDown("the client closed the connection while the request waited")
