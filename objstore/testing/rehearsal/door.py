"""The control interface of a running test server, reachable only through the socket of its owner process."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from objstore.model.instant import Instant
from objstore.testing.rehearsal.interventions import Intervention
from objstore.testing.rehearsal.owner import Owner
from objstore.testing.rehearsal.signature_time import ignore_advances_in_signatures
from objstore.testing.rehearsal.stage import Stage
from objstore.testing.rehearsal.stage_clock import StageClock

__all__ = ["Door"]


class Door:
    """Answers the owner, on the event loop of the server."""

    def __init__(self, owner: Owner, stage: Stage, clock: StageClock) -> None:
        self._owner = owner
        self._stage = stage
        self._clock = clock
        self._calls: Mapping[str, Callable[..., Awaitable[Any]]] = {
            "reset": stage.reset,
            "has_people": stage.has_people,
            "snapshot": stage.snapshot,
            "restore": stage.restore,
            "arrange": self._arrange,
            "calm": self._calm,
            "requests": self._requests,
            "time": self._time,
            "prepare_advance": self._prepare_advance,
            "advance": stage.advance,
            "now": self._now,
        }

    def open(self) -> None:
        """Take questions from now on."""
        loop = asyncio.get_running_loop()

        def ask(message: dict[str, Any]) -> None:
            asyncio.run_coroutine_threadsafe(self.answer(message), loop)

        self._owner.asks = ask

    async def answer(self, message: dict[str, Any]) -> None:
        """Do what is asked for, and tell what came of it."""
        call = self._calls[message.pop("ask")]
        try:
            result = await call(**message)
        except Exception as error:  # noqa: BLE001 - it is the owner's, who waits for an answer
            self._owner.tell(error=str(error) or type(error).__name__)
        else:
            self._owner.tell(result=result)

    async def _arrange(self, **what: Any) -> None:
        if self._stage.workers is not None:
            raise ValueError(
                "fault injection and request recording are not available with --workers"
            )
        self._stage.app.interventions.add(Intervention(**what))

    async def _calm(self) -> None:
        self._stage.app.interventions.clear()
        self._stage.app.seen.clear()
        self._clock.stand_still(None)
        self._clock.advanced_ms = 0

    async def _requests(self) -> list[tuple[str, str | None, str | None, int]]:
        return [(*seen.request, seen.status) for seen in self._stage.app.seen]

    async def _time(self, *, at: int | None, follows: bool) -> None:
        if follows:
            self._clock.follow()
        else:
            self._clock.stand_still(None if at is None else Instant(at))

    async def _prepare_advance(self, *, start_ms: int, total_ms: int) -> None:
        """Validate an advance. A restarted server jumps to `start_ms`, because that time has passed already."""
        if total_ms and self._stage.workers is not None:
            raise ValueError("time cannot be advanced with --workers")
        ignore_advances_in_signatures(self._clock)
        self._clock.advanced_ms = start_ms

    async def _now(self) -> Instant:
        return self._clock.now()
