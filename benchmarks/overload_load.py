"""The clients of `overload_bench`. To leave the cores to the server, they sign a request once and parse no listing."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import functools
import hashlib
import itertools
import multiprocessing
import os
import socket
import ssl
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from multiprocessing.connection import Connection as Pipe
from typing import NamedTuple

import uvloop

from objstore.bench.request import Request
from objstore.bench.response import MalformedAnswer, ResponseParser
from objstore.bench.signer import Signer
from objstore.bench.target import Target
from objstore.model.limits import KIB
from objstore.operating_system.clock import SystemClock

OK = "ok"
SMALL_BYTES = 4 * KIB
PIECE_BYTES = 256 * KIB
RAMP_S = 1.0
"""A crowd opens its connections over this time, so that they do not overflow the listen queue."""
LIGHT_TIMEOUT_S = 20.0
LIGHT_CONNECTIONS = 12
Tenant = Sequence[Target]
"""The keys of one user, with the address of each node."""


@functools.cache
def _body(size: int) -> tuple[bytes, bytes]:
    body = os.urandom(size)
    return body, hashlib.sha256(body).hexdigest().encode()


def get(path: str, query: str = "") -> Request:
    return Request(b"GET", path.encode(), query.encode())


def put(path: str, size: int = SMALL_BYTES) -> Request:
    return Request(b"PUT", path.encode(), b"", *_body(size))


def delete_batch(bucket: str, keys: Sequence[str]) -> Request:
    objects = "".join(f"<Object><Key>{key}</Key></Object>" for key in keys)
    body = f"<Delete><Quiet>true</Quiet>{objects}</Delete>".encode()
    md5 = b"content-md5: %b\r\n" % base64.b64encode(hashlib.md5(body).digest())
    return Request(
        b"POST", bucket.encode(), b"delete=", body, hashlib.sha256(body).hexdigest().encode(), md5
    )


class Habits(NamedTuple):
    """How a client behaves."""

    bytes_per_s: int = 0
    """The speed of both bodies. 0 is unlimited."""
    timeout_s: float | None = None
    pause_s: float = 0.0
    """The pause after a success."""
    backoff_s: float = 0.2
    """The pause after a failure."""
    socket_bytes: int = 0
    """The size of the socket buffers. With the default, the kernel would absorb megabytes of a slow transfer."""


FAST = Habits()


class _Wire(asyncio.Protocol):
    """One connection, with one request at a time."""

    def __init__(self, bytes_per_s: int) -> None:
        self._bytes_per_s = bytes_per_s
        self._loop = asyncio.get_running_loop()
        self._parser = ResponseParser(self._on_body)
        self._outcome: asyncio.Future[str] = self._loop.create_future()
        self._rest = memoryview(b"")
        self._text = b""
        self._keeps_text = self._is_blocked = False
        self._timer: asyncio.TimerHandle | None = None

    def send(self, head: bytes, request: Request) -> asyncio.Future[str]:
        self._outcome = self._loop.create_future()
        self._parser.expect(is_bodiless=False)
        self._text, self._keeps_text = b"", request.method == b"POST"
        if len(request.body) <= SMALL_BYTES:
            self.transport.write(head + request.body)
        else:
            self.transport.write(head)
            self._rest = memoryview(request.body)
            self._write()
        return self._outcome

    def connection_made(self, transport) -> None:
        self.transport = transport

    def connection_lost(self, _error) -> None:
        self._end("disconnected")

    def pause_writing(self) -> None:
        self._is_blocked = True

    def resume_writing(self) -> None:
        self._is_blocked = False
        if self._timer is None:
            self._loop.call_soon(self._write)

    def data_received(self, data: bytes) -> None:
        parser = self._parser
        try:
            is_done = parser.feed(data)
        except MalformedAnswer:
            self._end("malformed response")
            self.transport.abort()
            return
        if is_done:
            code = self._text.partition(b"<Code>")[2].partition(b"<")[0].decode()
            self._end(OK if parser.status < 300 and not code else f"{parser.status} {code}".strip())
            if self._rest or not parser.keeps_alive:
                self.transport.abort()
        elif self._bytes_per_s:
            self.transport.pause_reading()
            self._loop.call_later(len(data) / self._bytes_per_s, self._resume_reading)

    def _resume_reading(self) -> None:
        if not self.transport.is_closing():
            self.transport.resume_reading()

    def _write(self) -> None:
        self._timer = None
        size = self._bytes_per_s or PIECE_BYTES
        while self._rest and not self._is_blocked and not self.transport.is_closing():
            piece, self._rest = self._rest[:size], self._rest[size:]
            if self._bytes_per_s:
                self._timer = self._loop.call_later(1, self._write)
            self.transport.write(piece)
            if self._timer:
                return

    def _on_body(self, piece: bytes | memoryview) -> None:
        """Keep the start of a body that can report an error. A batch deletion does so with status 200."""
        if (self._keeps_text or self._parser.status >= 300) and len(self._text) < KIB:
            self._text += piece[:KIB]

    def _end(self, outcome: str) -> None:
        if not self._outcome.done():
            self._outcome.set_result(outcome)


@functools.cache
def _tls_context(target: Target) -> ssl.SSLContext | None:
    return target.tls_context()


class Client:
    """A keep-alive connection to one node, which reconnects when needed. Its signatures are valid for 15 minutes."""

    def __init__(self, target: Target, habits: Habits = FAST) -> None:
        self._target, self._habits = target, habits
        self._signer = Signer(target.credentials, target.host_header, SystemClock())
        self._heads: dict[tuple[bytes, bytes], bytes] = {}
        self._wire: _Wire | None = None
        self.has_connected = False

    async def ask(self, request: Request) -> str:
        """Return `OK`, or the kind of failure."""
        if (head := self._heads.get(key := (request.method, request.path))) is None:
            head = self._heads[key] = self._signer.head(request, time.monotonic())
        try:
            async with asyncio.timeout(self._habits.timeout_s):
                if self._wire is None or self._wire.transport.is_closing():
                    self._wire = await self._connect()
                    self.has_connected = True
                return await self._wire.send(head, request)
        except OSError as error:
            self.close()
            return "timeout" if isinstance(error, TimeoutError) else "cannot connect"

    def close(self) -> None:
        if self._wire is not None:
            self._wire.transport.abort()
            self._wire = None

    async def _connect(self) -> _Wire:
        loop, target, habits = asyncio.get_running_loop(), self._target, self._habits
        with socket.socket() as opened:
            opened.setblocking(False)
            for option in (socket.SO_RCVBUF, socket.SO_SNDBUF) if habits.socket_bytes else ():
                opened.setsockopt(socket.SOL_SOCKET, option, habits.socket_bytes)
            await loop.sock_connect(opened, (target.host, target.port))
            connected = socket.socket(fileno=opened.detach())
        _, wire = await loop.create_connection(
            lambda: _Wire(habits.bytes_per_s),
            sock=connected,
            ssl=_tls_context(target),
            server_hostname=target.host if target.is_tls else None,
        )
        return wire


class Crowd:
    """One connection for each request, which repeats it. The connections are spread over the tenant's nodes."""

    def __init__(self, tenant: Tenant, requests: Sequence[Request], habits: Habits = FAST) -> None:
        self._tenant, self._requests, self._habits = tenant, requests, habits
        self._clients: list[Client] = []
        self.outcomes: Counter[str] = Counter()

    def count_connected(self) -> int:
        """Return how many clients have had a connection."""
        return sum(client.has_connected for client in self._clients)

    def start(self, group: asyncio.TaskGroup) -> list[asyncio.Task]:
        return [group.create_task(self._repeat(n)) for n in range(len(self._requests))]

    async def _repeat(self, number: int) -> None:
        request, habits = self._requests[number], self._habits
        await asyncio.sleep(RAMP_S * number / len(self._requests))
        with contextlib.closing(Client(self._tenant[number % len(self._tenant)], habits)) as client:
            self._clients.append(client)
            while True:
                outcome = await client.ask(request)
                self.outcomes[outcome] += 1
                if pause_s := habits.pause_s if outcome == OK else habits.backoff_s:
                    await asyncio.sleep(pause_s)


def _report_unless_dropped(loop: asyncio.AbstractEventLoop, context: dict) -> None:
    """uvloop reports every connection that is dropped during its TLS handshake."""
    is_reset = isinstance(context.get("exception"), ConnectionError)
    if not is_reset and context["message"] != "Fatal error on SSL protocol":
        loop.default_exception_handler(context)


@contextlib.asynccontextmanager
async def running(*crowds: Crowd) -> AsyncIterator[None]:
    """Run crowds for the length of the block, and then drop their connections."""
    asyncio.get_running_loop().set_exception_handler(_report_unless_dropped)
    async with asyncio.TaskGroup() as group:
        tasks = [task for crowd in crowds for task in crowd.start(group)]
        yield
        for task in tasks:
            task.cancel()


def rates(crowds: Sequence[Crowd], warm_up_s: float, wait: Callable[[], Awaitable]) -> list[float]:
    """Run crowds, and return their successes per second from the end of the warm-up until `wait` returns."""

    async def measure() -> list[float]:
        async with running(*crowds):
            await asyncio.sleep(warm_up_s)
            started_s, before = time.monotonic(), {crowd: crowd.outcomes[OK] for crowd in crowds}
            await wait()
            elapsed_s = time.monotonic() - started_s
            return [(crowd.outcomes[OK] - before[crowd]) / elapsed_s for crowd in crowds]

    return uvloop.run(measure())


def send_all(tenant: Tenant, requests: Sequence[Request], timeout_s: float = 120.0) -> None:
    """Send each request until it succeeds, to prepare a measurement."""
    pending, failures = iter(requests), Counter()

    async def work(target: Target) -> None:
        with contextlib.closing(Client(target, Habits(timeout_s=LIGHT_TIMEOUT_S))) as client:
            for request in pending:
                deadline_s = time.monotonic() + timeout_s
                while (outcome := await client.ask(request)) != OK:
                    failures[outcome] += 1
                    if time.monotonic() > deadline_s:
                        raise TimeoutError(f"{request.path.decode()} failed: {dict(failures)}")
                    await asyncio.sleep(0.2)

    async def work_all() -> None:
        await asyncio.gather(*map(work, itertools.islice(itertools.cycle(tenant), 24)))

    uvloop.run(work_all())


class Timing(NamedTuple):
    method: bytes
    seconds: float
    outcome: str


class Schedule(NamedTuple):
    """Requests that are sent in rotation at a fixed rate, whether or not the earlier ones have finished."""

    tenant: Tenant
    requests: Sequence[Request]
    per_s: float

    async def run(self, pipe: Pipe, delay_s: float, seconds: float) -> None:
        """Open connections, report that, wait for `delay_s`, and report the timings of `seconds`."""
        habits, nodes = Habits(timeout_s=LIGHT_TIMEOUT_S), itertools.cycle(self.tenant)
        clients = [Client(next(nodes), habits) for _ in range(LIGHT_CONNECTIONS)]
        for client in clients:
            await client.ask(self.requests[0])
        idle, tasks = deque(clients), []

        async def timed(request: Request) -> Timing:
            started_s = time.perf_counter()
            if not idle:
                clients.append(Client(next(nodes), habits))
                idle.append(clients[-1])
            client = idle.popleft()
            outcome = await client.ask(request)
            idle.append(client)
            return Timing(request.method, time.perf_counter() - started_s, outcome)

        pipe.send(None)
        first_s = time.monotonic() + delay_s
        async with asyncio.TaskGroup() as group:
            for number in range(max(2, round(seconds * self.per_s))):
                await asyncio.sleep(first_s + number / self.per_s - time.monotonic())
                tasks.append(group.create_task(timed(self.requests[number % len(self.requests)])))
        pipe.send([task.result() for task in tasks])
        for client in clients:
            client.close()

    @contextlib.contextmanager
    def started(self, delay_s: float, seconds: float) -> Iterator[Pipe]:
        """Run in another process, which a crowd cannot delay. The pipe delivers the list of timings."""
        context = multiprocessing.get_context("fork")
        ours, theirs = context.Pipe(duplex=False)
        process = context.Process(target=lambda: uvloop.run(self.run(theirs, delay_s, seconds)))
        process.start()
        theirs.close()
        try:
            ours.recv()
            yield ours
        finally:
            process.kill()
            process.join()
            ours.close()
