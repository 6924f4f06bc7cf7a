"""The HTTP fast path: a connection that caches its client's request heads and serves repeats without parsing them.

If a request arrives in one piece while the connection is idle, `FastPath` sees it first. The parser's state is untouched, so it
continues with the next request that the fast path declines.
"""

from __future__ import annotations

import asyncio
import math
from typing import Any, Final, NamedTuple

from uvicorn.config import Config
from uvicorn.server import ServerState

from objstore.api.fast_path import FastPath, Taken
from objstore.api.pipeline import REPEATABLE
from objstore.s3.repeated_head import HEAD_BYTES_MAX, Meaning, RepeatedHead
from objstore.s3.request import Transport
from objstore.server.http.exchange import Exchange
from objstore.server.http.protocol import ConnectionLimits, HttpProtocol

__all__ = ["FastHttpProtocol"]

_HEADS_MAX: Final = 4
"""Heads that a connection remembers: of a GET, a HEAD and a PUT, and one to spare."""
_PAUSE_MAX: Final = 62
"""After a look or a lesson in vain so many requests go the long way at once: a client that never repeats itself, or asks for what
the short way has not, must not pay for it."""
_WHOLE_BYTES_MAX: Final = 64 * 1024
_METHODS: Final = (b"GET /", b"HEAD /", b"PUT /")
_HEAD_END: Final = b"\r\n\r\n"


class _Pause:
    """Requests to let pass: 0, 2, 6, 14 and so on, until something succeeds and sets `length` back."""

    __slots__ = ("left", "length")

    def __init__(self) -> None:
        self.left = self.length = 0

    def begin(self) -> None:
        """Let requests pass, more than last time."""
        self.left = self.length
        self.length = min(2 * self.length + 2, _PAUSE_MAX)

    def is_over(self) -> bool:
        """Count a request, and tell whether it need not pass."""
        if not self.left or not self.length:
            return True
        self.left -= 1
        return False


class _Lesson(NamedTuple):
    """A request that may be worth remembering."""

    head: bytes
    body_bytes: int
    exchange: Exchange


class FastHttpProtocol(HttpProtocol):
    """One connection."""

    def __init__(
        self,
        config: Config,
        server_state: ServerState,
        app_state: dict[str, Any],
        *,
        limits: ConnectionLimits,
        fast_path: FastPath,
    ) -> None:
        super().__init__(config, server_state, app_state, limits=limits)
        self._fast_path = fast_path
        self._heads: list[RepeatedHead] = []
        self._lesson: _Lesson | None = None
        self._is_new = True
        self._looks = _Pause()
        self._lessons = _Pause()

    def data_received(self, data: bytes) -> None:
        """Answer a request that is recognised; parse everything else."""
        if not self.is_at_rest:
            super().data_received(data)
            return
        self._learn()
        taken = self._look(data)
        if taken is Taken.YES:
            return
        is_new, self._is_new = self._is_new, False
        is_lesson = (
            taken is Taken.NO and not is_new and self._is_whole(data) and self._lessons.is_over()
        )
        super().data_received(data)
        if is_lesson and self.cycle is not None:
            end = data.find(_HEAD_END) + len(_HEAD_END)
            if end <= HEAD_BYTES_MAX:
                self._lesson = _Lesson(data[:end], len(data) - end, self.cycle)

    def _look(self, data: bytes) -> Taken:
        """Answer a request if it is recognised."""
        if not self._heads:
            return Taken.NO
        if not self._looks.is_over():
            return Taken.IN_VAIN
        taken = self._fast_path.take(data, self._heads, self._begin_recognised)
        if taken is Taken.YES:
            self._looks.length = self._lessons.length = 0
        elif taken is Taken.IN_VAIN:
            self._looks.begin()
        return taken

    @staticmethod
    def _is_whole(data: bytes) -> bool:
        """Tell, nearly for nothing, whether a request came in one piece and could be of a kind that is recognised."""
        if len(data) > _WHOLE_BYTES_MAX or not data.startswith(_METHODS):
            return False
        return data.endswith(b"\r\n\r\n") != data.startswith(b"PUT")

    def _learn(self) -> None:
        """Remember the head of the last request, if that went through.

        If it was of no use will show: the pause ends with the first request that is recognised.
        """
        lesson, self._lesson = self._lesson, None
        if lesson is None:
            return
        self._lessons.begin()
        scope = lesson.exchange.scope
        if scope.get(REPEATABLE):
            # Forwarding headers are fixed parts of a cached head, so every request that matches it has the same transport.
            transport = Transport(scope["scheme"], scope["tls_version"])
            head = self._fast_path.learn(lesson.head, lesson.body_bytes, transport)
            if head is not None:
                self._heads = [head, *self._heads[: _HEADS_MAX - 1]]

    def _begin_recognised(
        self, meaning: Meaning, outcome: asyncio.Future[Any] | None
    ) -> _RecognisedExchange:
        exchange = _RecognisedExchange(
            self,
            {"method": meaning.request.method, "http_version": "1.1", "path": ""},
            expects_continue=False,
            keep_alive=True,
        )
        exchange.body_complete = True
        self.cycle = exchange
        self._deadline_s = math.inf  # the idle time is over; the answer begins the next one
        if outcome is not None:
            # Counted among the requests in flight, so that the end of the server waits for it.
            self.tasks.add(outcome)  # type: ignore[arg-type]  # waited for and cancelled like a task
            outcome.add_done_callback(self.tasks.discard)
        return exchange


class _RecognisedExchange(Exchange):
    """An exchange that no application takes part in."""

    __slots__ = ()

    def cut(self) -> None:
        """End the connection without an answer."""
        self.transport.abort()
