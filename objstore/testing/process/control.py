"""The control interface of a running test server, reachable only through the socket of its owner process."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from objstore.model.instant import Instant
from objstore.testing.process.controlled_app import fail_batch_entries
from objstore.testing.process.controlled_clock import ControlledClock
from objstore.testing.process.controlled_node import ControlledNode
from objstore.testing.process.faults import FaultRule, RequestInfo
from objstore.testing.process.owner_link import OwnerLink
from objstore.testing.process.signature_time import ignore_advances_in_signatures

__all__ = ["ControlHandler"]


class ControlHandler:
    """Runs the owner's control requests on the server's event loop."""

    def __init__(self, owner: OwnerLink, node: ControlledNode, clock: ControlledClock) -> None:
        self._owner = owner
        self._node = node
        self._clock = clock
        self._calls: Mapping[str, Callable[..., Awaitable[Any]]] = {
            "reset": node.reset,
            "has_identities": node.has_identities,
            "setup_notice": node.setup_notice,
            "snapshot": node.save,
            "restore": node.restore,
            "arrange": self._add_fault,
            "end_delays": self._end_delays,
            "calm": self._clear,
            "requests": self._requests,
            "unused_faults": self._unused_faults,
            "time": self._time,
            "prepare_advance": self._prepare_advance,
            "advance": node.advance,
            "now": self._now,
        }

    def start(self) -> None:
        loop = asyncio.get_running_loop()

        def submit(message: dict[str, Any]) -> None:
            asyncio.run_coroutine_threadsafe(self.handle(message), loop)

        self._owner.on_request = submit

    async def handle(self, message: dict[str, Any]) -> None:
        """Run one request, and send its result or error to the owner."""
        call = self._calls[message.pop("ask")]
        try:
            result = await call(**message)
        except Exception as error:  # noqa: BLE001 - the owner waits for a response, and raises the error
            self._owner.send(error=str(error) or type(error).__name__)
        else:
            self._owner.send(result=result)

    async def _add_fault(self, **what: Any) -> None:
        if self._node.workers is not None:
            raise ValueError(
                "fault injection and request recording are not available with --workers"
            )
        self._node.app.faults.add(FaultRule(**what))
        fail_batch_entries(self._node.app.faults)

    async def _unused_faults(self) -> list[RequestInfo]:
        return self._node.app.faults.unused()

    async def _end_delays(self) -> None:
        await self._node.app.end_delays()

    async def _clear(self) -> None:
        self._node.app.faults.clear()
        await self._node.app.end_delays()
        self._node.app.recorded.clear()
        self._clock.freeze(None)
        self._clock.advanced_ms = 0

    async def _requests(self) -> list[tuple[str, str | None, str | None, int]]:
        return [(*one.request, one.status) for one in self._node.app.recorded]

    async def _time(self, *, at: int | None, follows: bool) -> None:
        if follows:
            self._clock.follow()
        else:
            self._clock.freeze(None if at is None else Instant(at))

    async def _prepare_advance(self, *, start_ms: int, total_ms: int) -> None:
        """Validate an advance. A restarted server jumps to `start_ms`, because that time has passed already."""
        if total_ms and self._node.workers is not None:
            raise ValueError("time cannot be advanced with --workers")
        ignore_advances_in_signatures(self._clock)
        self._clock.advanced_ms = start_ms

    async def _now(self) -> Instant:
        return self._clock.now()
