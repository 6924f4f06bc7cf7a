"""The life of one HTTP connection: its admission, memory, time limits and end. `protocol` adds the requests.

- At the connection limit, the connection that has been idle longest is closed first. If none is idle, a few more are accepted,
  so that health probes are answered and other requests get 503.
- Timeouts apply to the head as a whole (not per byte), to the idle time between requests, and to a stalled transfer.
- After an unread body, the connection closes after a bounded linger, so the client can still read the error (s3 rule 9.2).
"""

from __future__ import annotations

import asyncio
import math
import socket
import sys
from collections import deque
from typing import Any, Final, cast

import structlog
from uvicorn.config import Config
from uvicorn.protocols.http.flow_control import FlowControl
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol
from uvicorn.protocols.utils import get_local_addr, get_remote_addr
from uvicorn.server import ServerState

from objstore.api.app import is_health_probe
from objstore.model.limits import KIB, MIB
from objstore.operating_system import machine
from objstore.scheduling.ticket import CLIENT
from objstore.server.http.capacity import (
    COUNTED_BYTES_MIN,
    READ_BYTES_MAX,
    ConnectionLimits,
    ConnectionMemory,
    ShortReads,
)
from objstore.server.http.exchange import BodyEnd, Exchange
from objstore.server.http.rejections import refuse_crowd

__all__ = ["LINGER_S", "HttpConnection"]

LINGER_BYTES_MAX = 64 * MIB
LINGER_S = 5.0
REFUSALS_MAX = 64
"""Connections beyond the limit that are open at the same time. The next one replaces the oldest."""
SURPLUS_HEAD_S = 2.0
CROWDED_IDLE_S = 1.0
"""How long idle connections are kept while memory is short."""

_ASGI = {"version": "3.0", "spec_version": "2.3"}

_log = structlog.get_logger("objstore.http")
QUEUE_BYTES: Final = 64 * KIB
"""The response bytes that a connection queues before the application has to wait. The kernel queues more."""
UNSENT_BYTES_MAX: Final = 128 * KIB
"""Bounds the kernel's queue when there are many connections, because it counts toward a container's memory."""
TLS_WRITE_BYTES_MAX: Final = 256 * KIB
"""Bytes that are encrypted at once. The TLS layer copies them three times, which is cheap while they fit in the L2 cache."""


class HttpConnection(HttpToolsProtocol):
    """The state of one connection."""

    # With this many attributes, an instance dictionary is much slower than slots.
    __slots__ = (
        "_answering", "_bare_bytes", "_begun", "_body_left", "_deadline_s", "_fed_bytes", "_following", "_framing_of_body",
        "_idle", "_is_at_end", "_is_deaf", "_is_from_proxy", "_is_in_head", "_is_in_message", "_is_lingering", "_is_reframing",
        "_line_is_open", "_linger_bytes", "_moved_mark", "_moved_s", "_scope_template", "_unread_after", "app", "cycle", "date",
        "flow", "headers", "is_retiring", "limits", "loop", "memory", "parser", "pipeline", "server_state", "tasks", "transport",
        "url", "write_bytes_max",
    )  # fmt: skip

    # Our exchange takes the place of uvicorn's; transport and cycle are missing before the first connection and request.
    cycle: Exchange | None  # type: ignore[assignment]
    pipeline: deque[Exchange]  # type: ignore[assignment]

    def __init__(
        self,
        config: Config,
        server_state: ServerState,
        app_state: dict[str, Any],
        *,
        limits: ConnectionLimits,
    ) -> None:
        super().__init__(config, server_state, app_state, asyncio.get_running_loop())
        self.limits = limits
        self.is_retiring = False
        """Set by the listener: the next response closes the connection, so that the client reconnects to another process."""
        self.date = limits.date
        self.write_bytes_max = sys.maxsize
        self.url = b""
        self.headers = []
        self._scope_template: dict[str, Any] = {}
        """The scope entries that all requests of the connection share."""
        self._is_from_proxy = False
        self._deadline_s = math.inf
        self._moved_s = limits.now_s
        self._moved_mark = 0
        self._bare_bytes = 0
        self._fed_bytes = 0
        self._body_left = 0
        """Bytes that are missing from a body with a `Content-Length`; not positive at any other time."""
        self._is_at_end = False
        self._is_in_head = True
        self._is_in_message = False
        self._line_is_open = True
        self._is_lingering = False
        self._linger_bytes = 0
        self._is_deaf = False
        self._unread_after: int | None = None
        self._framing_of_body = b""
        self._is_reframing = False
        self._answering: asyncio.Task[None] | None = None
        self._following: Exchange | None = None
        self._begun: Exchange | None = None
        """The request that is being answered, or was last; `cycle` is the one that was read last."""
        self._idle: asyncio.Future[Exchange | None] | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self.transport = transport
        self.flow = FlowControl(transport)
        tls = transport.get_extra_info("ssl_object")
        if tls is not None:
            self.write_bytes_max = TLS_WRITE_BYTES_MAX
        transport.set_write_buffer_limits(high=QUEUE_BYTES)
        limits = self.limits
        self.memory = ConnectionMemory(limits, is_tls=tls is not None)
        self.connections.add(self)
        is_full = len(self.connections) - len(limits.surplus) > limits.connections_max
        is_surplus = not self._make_room() if is_full else limits.is_out_of_memory
        if is_surplus:
            self._become_surplus()
        client = get_remote_addr(transport)
        self._is_from_proxy = self.limits.proxies.trusts(client)
        self.scheme = "http" if tls is None else "https"
        self._scope_template = {
            **dict.fromkeys(
                ("http_version", "method", "headers", "raw_path", "path", "query_string")
            ),
            "type": "http",
            "asgi": _ASGI,
            "scheme": self.scheme,
            "tls_version": "" if tls is None else (tls.version() or "").removeprefix("TLSv"),
            "server": get_local_addr(transport),
            "client": client,
            "root_path": "",
            CLIENT: self,
        }
        connected = transport.get_extra_info("socket")
        if connected is not None and connected.family in {socket.AF_INET, socket.AF_INET6}:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if limits.is_many(len(self.connections)):
                machine.limit_unsent_bytes(connected, UNSENT_BYTES_MAX)
                if tls is None:
                    transport.set_protocol(ShortReads(self, limits.read_buffer))
                else:
                    transport.set_read_buffer_limits(COUNTED_BYTES_MIN)  # type: ignore[attr-defined]
        self._deadline_s = limits.now_s + (SURPLUS_HEAD_S if is_surplus else limits.head_s)

    @property
    def wanted_bytes(self) -> int:
        """The size of the next read. It is short until the application asks for the body."""
        exchange = self.cycle
        if self._is_deaf:
            return READ_BYTES_MAX
        if exchange is None or exchange.response_complete or not exchange.is_being_read:
            return COUNTED_BYTES_MIN
        return exchange.buffer_bytes_max

    def pause_if_unread(self) -> None:
        exchange = self.cycle
        if exchange is None or exchange.is_being_read or exchange.response_complete:
            return
        if exchange.body_bytes_buffered and self._is_in_message and not self._is_deaf:
            self.flow.pause_reading()
            self.count_memory()

    def _make_room(self) -> bool:
        """Cut the connection that has waited for a whole request longest; tell whether there is one."""
        others = cast("set[HttpConnection]", self.connections)
        spare = [other for other in others if other is not self and other.waits_for_request]
        if spare:
            min(spare, key=HttpConnection._waiting_since).transport.abort()
        return bool(spare)

    @property
    def waits_for_request(self) -> bool:
        """Whether nothing was asked here that has no answer yet, except perhaps for half a head."""
        exchange = self.cycle
        return (
            not (self._is_deaf or self.transport.is_closing())
            and self._unread_after is None
            and self not in self.limits.surplus
            and (exchange is None or exchange.response_complete)
        )

    def _waiting_since(self) -> float:
        is_in_head = self._is_in_message or self.cycle is None
        return self._deadline_s - (self.limits.head_s if is_in_head else self.limits.idle_s)

    def _become_surplus(self) -> None:
        surplus = cast("dict[HttpConnection, None]", self.limits.surplus)
        if len(surplus) >= REFUSALS_MAX:
            oldest = next((other for other in surplus if other.is_ending), next(iter(surplus)))
            del surplus[oldest]
            oldest.transport.abort()
        surplus[self] = None

    def _judge_surplus(self, exchange: Exchange) -> None:
        """If only memory is short, the scheduler decides, because it knows the tenant."""
        exchange.keep_alive, surplus = False, self.limits.surplus
        if len(self.connections) - len(surplus) < self.limits.connections_max:
            del surplus[self]
        elif not is_health_probe(exchange.scope):
            exchange.app = refuse_crowd

    def has_left(self) -> bool:
        """Return whether the client has closed the connection, which the transport does not notice while it is not reading."""
        if self._is_at_end or self.parser is None:
            return True
        connected = self.transport.get_extra_info("socket") if self.flow.read_paused else None
        return connected is not None and machine.has_hung_up(connected.fileno())

    def shed_if_overloaded(self) -> bool:
        """If connections or their memory are short, close this one after its response, and return True."""
        limits = self.limits
        is_short = limits.is_short_of_memory or limits.is_short_of_connections(len(self.tasks))
        if is_short and self._begun is not None:
            self._begun.keep_alive = False
        return is_short

    def count_memory(self, *, read_bytes: int = 0, written_bytes: int = 0) -> None:
        """Count the buffers. While memory is short, buffer less, and end connections that have large buffers."""
        exchange, limits = self.cycle, self.limits
        if exchange is None or exchange.response_complete:
            self.memory.count(read_bytes=read_bytes, written_bytes=written_bytes)
            return
        if self.flow.read_paused:
            read_bytes = max(read_bytes, READ_BYTES_MAX // 2)  # The TLS layer reads once more.
        body_bytes = exchange.body_bytes_buffered
        self.memory.count(body_bytes, read_bytes=read_bytes, written_bytes=written_bytes)
        if not limits.is_short_of_memory:
            return
        exchange.buffer_bytes_max = 4 * COUNTED_BYTES_MIN
        if self.scheme == "https":
            exchange.keep_alive = False

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - the signature of asyncio
        """Tell everybody who waits that the client is gone."""
        self.connections.discard(self)
        self.limits.surplus.pop(self, None)
        self.memory.release()
        for exchange in (self._begun, self.cycle, *self.pipeline):
            if exchange is not None and not exchange.response_complete:
                exchange.disconnect()
        self.pipeline.clear()
        self.flow.resume_writing()
        self._is_deaf = True
        if self._idle is not None and not self._idle.done():
            self._idle.set_result(None)
        # Break the reference cycles, or the TLS buffers would stay allocated until the next garbage collection.
        self.parser = None  # type: ignore[assignment]  # not used again
        self.cycle = self._begun = None
        self._scope_template = {}

    def eof_received(self) -> bool:  # type: ignore[override]  # asyncio's meaning, which uvicorn leaves out
        """Answer what was asked, and let that be the last; return whether the transport stays open for it.

        A body that ends early still gets its answer. Half a head gets none, and TLS cannot be closed by halves.
        """
        self._is_at_end = self._is_deaf = True
        exchange = self.cycle
        if exchange is None or exchange.response_complete or self.scheme == "https":
            return False
        exchange.keep_alive = False
        if not exchange.body_complete:
            exchange.end_body(BodyEnd.BROKEN)
        return True

    def expire(self, now_s: float) -> None:
        """Enforce the time limits; called about once a second."""
        if self.memory.is_large:
            self.count_memory()
        self._cut_if_needed()
        if self.memory.is_needed and self.waits_for_request:
            self._deadline_s = min(self._deadline_s, now_s + CROWDED_IDLE_S)
        if now_s > self._deadline_s:
            self._time_out(now_s)
            return
        exchange = self.cycle
        if exchange is None or exchange.response_complete:
            return
        is_sending = self.flow.write_paused
        if not is_sending and not exchange.is_waiting_for_body:
            self._moved_s = now_s
            return
        mark = self._unsent_bytes() if is_sending else self._fed_bytes
        if mark != self._moved_mark:
            self._moved_mark = mark
            self._moved_s = now_s
        elif now_s - self._moved_s > self.limits.stall_s:
            self._stall(exchange, is_sending=is_sending)

    def _unsent_bytes(self) -> int:
        """Return the queued response bytes, including the kernel's: a slow client can read from those for minutes."""
        connected = self.transport.get_extra_info("socket")
        in_kernel = 0 if connected is None else machine.unacknowledged_bytes(connected.fileno())
        return self.transport.get_write_buffer_size() + in_kernel

    def _time_out(self, now_s: float) -> None:
        """Close the connection at its deadline, unless the client is still reading a complete response."""
        unsent = self._unsent_bytes()
        if unsent and unsent != self._moved_mark:
            self._moved_mark = unsent
            self._deadline_s = now_s + self.limits.stall_s
        elif self.transport.is_closing():
            self.transport.abort()
        else:
            self._close_now()

    def _stall(self, exchange: Exchange, *, is_sending: bool) -> None:
        if is_sending:
            _log.info("response_stalled", timeout_s=self.limits.stall_s)
            self.transport.abort()
            return
        self._moved_s = self.limits.now_s
        exchange.keep_alive = False
        exchange.end_body(BodyEnd.STALLED)

    def shutdown(self) -> None:
        """Close when idle; otherwise let the request in flight be the last one."""
        if self.cycle is None or self.cycle.response_complete:
            self._close_now()
        else:
            self.cycle.keep_alive = False

    @property
    def is_ending(self) -> bool:
        """Whether the connection takes no more requests. It may still have response bytes to send."""
        return self._is_deaf

    def skip_close_notify(self) -> None:
        """Stop waiting for the client's TLS `close_notify`, once the TLS layer has passed on all that it has to send.

        End of input makes that layer close the TCP transport, which still sends its own buffer. `abort` would discard it.
        """
        transport = self.transport
        if (
            self.scheme == "https"
            and transport.is_closing()
            and not transport.get_write_buffer_size()
        ):
            machine.end_tls_input(transport)

    def resume_writing(self) -> None:
        """Let the application write again. This counts as progress, even if every sweep finds the queue equally full."""
        self._moved_s = self.limits.now_s
        self.flow.resume_writing()

    def resume_reading(self) -> None:
        """Read from the socket again; called when the application asks for more of the body."""
        if self.flow.read_paused and (not self.pipeline or self._is_lingering):
            self.flow.resume_reading()

    def _rest(self) -> None:
        self._deadline_s = self.limits.now_s + self.limits.idle_s

    def _finish(self, *, is_body_read: bool) -> None:
        if is_body_read and not self._is_in_message:
            self._close_now()
        else:
            self._linger()

    def _linger(self) -> None:
        """Send nothing more, read a bounded while, then close: closing at once would destroy the answer on its way."""
        if self._is_lingering:
            return
        if self._is_at_end:
            self._close_now()
            return
        self._is_lingering = self._is_deaf = True
        self._deadline_s = self.limits.now_s + LINGER_S
        if self.transport.can_write_eof():
            self.transport.write_eof()
        self.flow.resume_reading()

    def _drop(self, count: int) -> None:
        self._linger_bytes += count
        if self._linger_bytes > LINGER_BYTES_MAX:
            self._close_now()
        self._cut_if_needed()

    def _cut_if_needed(self) -> None:
        """Without memory, do not wait for the client to close a connection whose last response has arrived."""
        is_answered = self.cycle is None or self.cycle.response_complete
        if (
            self._is_deaf
            and is_answered
            and self.limits.is_out_of_memory
            and not self._unsent_bytes()
        ):
            self.transport.abort()

    def _close_now(self) -> None:
        """Close once what was written is sent, or when the client has read nothing for the stall limit."""
        self._is_deaf = True
        self._moved_mark = self._unsent_bytes()
        self._deadline_s = self.limits.now_s + self.limits.stall_s
        if not self.transport.is_closing():
            self.transport.close()
