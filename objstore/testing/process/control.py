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
        self._handlers: Mapping[str, Callable[..., Awaitable[Any]]] = {
            "reset": node.reset,
            "has_identities": node.has_identities,
            "setup_notice": node.setup_notice,
            "snapshot": node.save,
            "restore": node.restore,
            "arrange": self._add_fault,
            "end_delays": self._end_delays,
            "calm": self._calm,
            "requests": self._requests,
            "unused_faults": self._unused_faults,
            "time": self._set_time,
            "prepare_advance": self._prepare_advance,
            "advance": node.advance,
            "now": self._now,
        }
        """The handlers by command name. Kits in other installations send these names and the handlers' parameter names."""

    def start(self) -> None:
        """Begin to accept the owner's requests. The listener thread passes each one to the running event loop."""
        loop = asyncio.get_running_loop()

        def submit(message: dict[str, Any]) -> None:
            asyncio.run_coroutine_threadsafe(self.handle(message), loop)

        self._owner.on_request = submit

    async def handle(self, message: dict[str, Any]) -> None:
        """Run one request, and send its result or error to the owner."""
        command_name = message.pop("ask")
        handler = self._handlers[command_name]
        try:
            result = await handler(**message)
        except Exception as error:  # noqa: BLE001 - the owner waits for a response, and raises the error
            self._owner.send(error=str(error) or type(error).__name__)
        else:
            self._owner.send(result=result)

    async def _add_fault(self, **rule_fields: Any) -> None:
        """Add a `FaultRule` with these fields. Raises `ValueError` if it is invalid or the server has worker processes."""
        if self._node.workers is not None:
            raise ValueError(
                "fault injection and request recording are not available with --workers"
            )
        self._node.app.faults.add(FaultRule(**rule_fields))
        fail_batch_entries(self._node.app.faults)

    async def _unused_faults(self) -> list[RequestInfo]:
        """Return the operation, bucket and key of each fault rule that no request has triggered."""
        return self._node.app.faults.unused()

    async def _end_delays(self) -> None:
        """End the injected delays of the requests in flight, and wait for those requests to finish."""
        await self._node.app.end_delays()

    async def _calm(self) -> None:
        """Remove all fault rules, end injected delays, clear the list of recorded requests, and return to real time."""
        self._node.app.faults.clear()
        await self._node.app.end_delays()
        self._node.app.recorded.clear()
        self._clock.freeze(None)
        self._clock.advanced_ms = 0

    async def _requests(self) -> list[tuple[str, str | None, str | None, int]]:
        """Return the operation, bucket, key and status of each recorded request, which are the fields of `SeenRequest`."""
        return [
            (request.operation, request.bucket, request.key, status)
            for request, status in self._node.app.recorded
        ]

    async def _set_time(self, *, at: int | None, follows: bool) -> None:
        """Make the clock follow the dates of signatures, freeze it at `at` (Unix milliseconds), or else return to real time."""
        if follows:
            self._clock.follow()
        elif at is None:
            self._clock.freeze(None)
        else:
            self._clock.freeze(Instant(at))

    async def _prepare_advance(self, *, start_ms: int, total_ms: int) -> None:
        """Prepare to advance the clock until it is `total_ms` ahead. Raises `ValueError` if the server has worker processes.

        `start_ms` is the sum of the earlier advances. The clock jumps there at once, because a restarted server has lost that
        offset.
        """
        if total_ms and self._node.workers is not None:
            raise ValueError("time cannot be advanced with --workers")
        ignore_advances_in_signatures(self._clock)
        self._clock.advanced_ms = start_ms

    async def _now(self) -> Instant:
        """Return the time of the server's clock, including any advance."""
        return self._clock.now()
