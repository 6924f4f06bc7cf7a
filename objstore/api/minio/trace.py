"""The route of `mc admin trace`: an endless stream of JSON lines with the finished requests of all nodes.

`mc` cannot print an error response of this route, so all that the watcher must know is sent as a notice: an entry of the type
`bootstrap`, which `mc` prints as one line of text.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from objstore.api.minio.request import AdminRequest, Route
from objstore.api.respond import Send, StreamDropped
from objstore.iam.errors import ValidationError
from objstore.model.errors import ClientDisconnected, ObjstoreError, Unavailable
from objstore.model.instant import Clock
from objstore.observability.live_trace import Batch, EntryQueue, LiveTrace, Poll, Selection
from objstore.runtime.tasks import background, wait_for_event
from objstore.s3.reply import HeaderPairs
from objstore.s3.syntax.dates import iso_date

__all__ = ["ROUTES", "TraceRequest", "TraceStream", "parse_threshold"]

_POLL_S: Final = 0.1
_KEEP_ALIVE_S: Final = 1.0
_END_S: Final = 0.2
_WRITE_BYTES: Final = 64 * 1024
_NOTICE_TYPE: Final = 1 << 12
_HEADERS: Final = [
    (b"Content-Type", b"text/event-stream"),
    (b"Cache-Control", b"no-cache"),
    (b"X-Accel-Buffering", b"no"),
]
_UNITS_S: Final = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}
_DURATION_PART: Final = rf"([0-9]{{1,18}}(?:\.[0-9]{{1,18}})?)({'|'.join(_UNITS_S)})"
_OTHER_TYPES: Final = (
    *("batch-expire", "batch-keyrotation", "batch-replication", "bootstrap", "decommission", "ftp"),
    *("healing", "ilm", "kms", "os", "rebalance", "replication-resync", "scanner", "storage"),
)
_ONLY_REQUESTS: Final = (
    "objstore traces only requests: the call types s3 and internal. "
    "For background work, use `objstore-node job list` instead. For RPCs and drive I/O, see Traces in docs/monitoring.md."
)
_STOPPING: Final = "The trace ends, because this node is shutting down."


class TraceRequest(NamedTuple):
    """An authorized request for a trace."""

    selection: Selection
    has_other_types: bool


async def _authorize(request: AdminRequest) -> TraceRequest:
    request.require_on_store("objstore:TraceRequests")

    def is_set(*names: str) -> bool:
        return any(request.optional(name) == "true" for name in names)

    selection = Selection(
        has_s3=is_set("s3", "all"),
        has_others=is_set("internal", "all"),
        is_errors_only=is_set("err"),
        seconds_min=parse_threshold(request.optional("threshold")),
    )
    return TraceRequest(selection, is_set(*_OTHER_TYPES))


def parse_threshold(text: str) -> float:
    """Return the seconds of a duration as Go writes it."""
    if re.fullmatch(rf"0|(?:{_DURATION_PART}){{0,6}}", text) is None:
        raise ValidationError("The threshold must be a duration such as 5ms.")
    return sum(float(number) * _UNITS_S[unit] for number, unit in re.findall(_DURATION_PART, text))


class TraceStream:
    """One watcher. Polling and sending are separate tasks, so a stalled client delays neither a check nor a shutdown."""

    def __init__(
        self,
        trace: LiveTrace,
        request: TraceRequest,
        clock: Clock,
        authorize: Callable[[], Awaitable[object]],
        is_draining: Callable[[], bool],
    ) -> None:
        self._trace = trace
        self._request = request
        self._clock = clock
        self._authorize = authorize
        self._is_draining = is_draining
        self._poll = Poll(secrets.token_hex(16), request.selection)
        self._queue = EntryQueue()
        self._missing: dict[str, str] = {}
        self._reported: dict[str, str] = {}
        self._has_news = asyncio.Event()
        self._ended = asyncio.Event()
        self._last_notice = _STOPPING

    async def send(self, send: Send, envelope: HeaderPairs) -> None:
        """Stream until the client leaves or loses its permission. Raises `StreamDropped` to cut the connection."""
        await send({"type": "http.response.start", "status": 200, "headers": _HEADERS + envelope})
        selection = self._request.selection
        if selection.has_s3 or selection.has_others:
            async with background(self._collect, lambda: self._forward(send)):
                while not self._is_draining() and not await wait_for_event(self._ended, _POLL_S):
                    pass
            with suppress(ObjstoreError, TimeoutError):  # The lease also ends the recording.
                async with asyncio.timeout(_END_S):
                    await self._trace.gather(msgspec.structs.replace(self._poll, is_last=True))
        else:
            self._last_notice = _ONLY_REQUESTS
        with suppress(ClientDisconnected, TimeoutError):
            async with asyncio.timeout(_END_S):
                await _write(send, self._notice("TraceEnded", self._last_notice))
                if not self._is_draining():  # A regular close would wait for the client to read.
                    await send({"type": "http.response.body", "body": b""})
                    return
        raise StreamDropped

    async def _collect(self) -> None:
        while True:
            try:
                batch = await self._trace.gather(self._poll)
            except Unavailable:
                batch = Batch(missing={self._trace.node: "its main process does not respond"})
            try:
                await self._authorize()
            except ObjstoreError as error:
                if isinstance(error, Unavailable):
                    self._last_notice = (
                        "The trace ends, because this node cannot check the credentials."
                    )
                else:
                    self._last_notice = (
                        "The trace ends, because the credentials no longer allow it."
                    )
                self._ended.set()
                return
            for entry in batch.entries:
                self._queue.put(entry)
            self._queue.dropped += batch.dropped
            self._missing = batch.missing
            self._has_news.set()
            await asyncio.sleep(0 if batch.has_more else _POLL_S)

    async def _forward(self, send: Send) -> None:
        """The first write follows the first poll, so a client that has the response's head misses no later request."""
        await self._has_news.wait()
        lines = self._notice("CallTypes", _ONLY_REQUESTS) if self._request.has_other_types else b" "
        keep_alive_at_s = 0.0
        with suppress(ClientDisconnected):
            while True:
                batch = self._queue.take(_WRITE_BYTES)
                lines += b"".join([*(one.line for one in batch.entries), *self._notices(batch)])
                if not batch.has_more:
                    self._has_news.clear()
                if lines or self._clock.monotonic_s() >= keep_alive_at_s:
                    await _write(send, lines or b" ")
                    lines, keep_alive_at_s = b"", self._clock.monotonic_s() + _KEEP_ALIVE_S
                await wait_for_event(self._has_news, _KEEP_ALIVE_S)
        self._ended.set()

    def _notices(self, batch: Batch) -> Iterator[bytes]:
        if batch.dropped:
            text = f"{batch.dropped} requests are not shown, because they came faster than this client read them."
            yield self._notice("EntriesDropped", text)
        for node, reason in self._missing.items() - self._reported.items():
            text = f"Requests of this node are missing from the trace: {reason}."
            yield self._notice("NodeMissing", text, node)
        for node in self._reported.keys() - self._missing.keys():
            yield self._notice("NodeResumed", "This node is no longer missing.", node)
        self._reported = self._missing

    def _notice(self, name: str, text: str, node: str = "") -> bytes:
        notice = {
            "type": _NOTICE_TYPE,
            "nodename": node or self._trace.node,
            "funcname": f"objstore.{name}",
            "time": iso_date(self._clock.now(), 1),
            "msg": text,
        }
        return msgspec.json.encode(notice) + b"\n"


async def _write(send: Send, data: bytes) -> None:
    await send({"type": "http.response.body", "body": data, "more_body": True})


ROUTES: Final = (Route("GET", "trace", "ServerTrace", _authorize),)
