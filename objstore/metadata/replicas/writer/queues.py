"""The bounded queues between the event loop and the writer thread of a replica store."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Mapping, Sequence
from itertools import takewhile
from math import inf
from queue import Empty, SimpleQueue
from time import monotonic
from typing import Final, cast

from objstore.consensus import ReplicaId
from objstore.metadata.commit_batching import CommitBatching
from objstore.metadata.commit_signals import signal_commits
from objstore.metadata.replicas.events import Event, Proposal
from objstore.metadata.sqlite.applier import Answer
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.model.errors import DriveUnavailable, ObjstoreError, SlowDown
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.io_progress import ThreadProgress

__all__ = ["EventQueue", "PendingCommands"]

BATCH_COMMANDS_MAX: Final = 512
BATCH_BYTES_MAX: Final = 8 * MIB
QUEUE_COMMANDS_MAX: Final = 8_192
QUEUE_BYTES_MAX: Final = 64 * MIB
EVENTS_MAX: Final = 2_048
"""The maximum number of queued events that the writer thread processes in one transaction."""
_Future = asyncio.Future[CommandResult]


class EventQueue(SimpleQueue[Event | None]):
    """The events for the writer thread, from any thread. None tells the writer to stop."""

    def __init__(self) -> None:
        self.held: deque[Event] = deque()
        self._batch_lock = threading.Lock()
        """The lock that keeps the writer thread from draining the queue while a batch of commands is only partly queued."""

    def put_batch(self, proposals: Sequence[Proposal]) -> None:
        with self._batch_lock:
            for proposal in proposals:
                self.put(proposal)

    def release(self) -> None:
        """Queue the held events. Each is removed only afterwards, so that `post` on another thread cannot overtake it."""
        if self.held:
            with self._batch_lock:
                while self.held:
                    self.put(self.held[0])
                    self.held.popleft()

    def fill_batch(self, events: list[Event]) -> None:
        """Move held and queued events into `events`, up to the limits of one transaction."""
        self.release()
        with self._batch_lock:
            self._drain_into(events)

    def _drain_into(self, events: list[Event]) -> None:
        commands = weight = 0
        while (
            len(events) < EVENTS_MAX and commands < BATCH_COMMANDS_MAX and weight < BATCH_BYTES_MAX
        ):
            try:
                event = self.get_nowait()
            except Empty:
                break
            if event is None:
                self.put(None)
                break
            if isinstance(event, Proposal):
                commands += 1
                weight += event.weight_bytes
            events.append(event)


class PendingCommands:
    """Limits and batches the submitted commands, and resolves their futures. Use it on the event loop."""

    def __init__(
        self, replica: ReplicaId, stats: CatalogStats, queue: EventQueue, progress: ThreadProgress
    ) -> None:
        self._progress = progress
        self._replica = replica
        self._stats = stats
        self._queue = queue
        self._waiting: dict[_Future, tuple[Proposal, float]] = {}
        """The submitted commands that have no result yet, each with its submission time, oldest first."""
        self._queued_bytes = 0
        self._proposals: list[Proposal] = []
        """The batch of commands that has not been queued for the writer thread yet."""
        self._batching = CommitBatching(self.queue_batch)

    def add(
        self, partition: PartitionId, command: Command, loop: asyncio.AbstractEventLoop
    ) -> _Future:
        weight = command.weight_bytes()
        if (
            len(self._waiting) >= QUEUE_COMMANDS_MAX
            or self._queued_bytes + weight > QUEUE_BYTES_MAX
        ):
            self._stats.slow_downs += 1
            raise SlowDown
        future: _Future = loop.create_future()
        proposal = Proposal(partition, command, future, weight)
        self._waiting[future] = (proposal, monotonic() - self._progress.excused_s)
        self._queued_bytes += weight
        self._stats.queue_depth = len(self._waiting)
        self._proposals.append(proposal)
        self._batching.schedule(len(self._proposals))
        return future

    def queue_batch(self) -> None:
        """Pass the collected commands to the writer thread, which turns them into one log entry per partition."""
        proposals, self._proposals = self._proposals, []
        self._batching.note_started()
        self._queue.put_batch(proposals)

    def deliver(self, results: Sequence[tuple[object, Answer]]) -> None:
        if results:
            # Commands that still wait for a quorum count too. Otherwise small batches would keep the next ones small.
            self._batching.note_committed(len(results), max(0, len(self._waiting) - len(results)))
            if self._proposals:
                self._batching.schedule(len(self._proposals))
            waiting = cast("Mapping[object, tuple[Proposal, float]]", self._waiting)
            signal_commits([waiting[ticket][0] for ticket, _ in results if ticket in waiting])
        for ticket, answer in results:
            if isinstance(ticket, asyncio.Future):
                self._resolve(ticket, answer)

    def fail_waiting(self, *, since: float = inf) -> None:
        """Fail the pending commands that were submitted at or before the time `since`, by default all of them.

        The error says that the outcome is unknown, so that the callers retry. The time in which the writer was slow, but made
        progress, does not count.
        """
        since -= self._progress.excused_s
        late = list(takewhile(lambda item: item[1][1] <= since, self._waiting.items()))
        for future, _ in late:
            self._resolve(future, DriveUnavailable("the outcome is unknown", drive=self._replica))

    def _resolve(self, future: _Future, answer: Answer) -> None:
        if waiting := self._waiting.pop(future, None):
            self._queued_bytes -= waiting[0].weight_bytes
        self._stats.queue_depth = len(self._waiting)
        if future.done():
            return
        if isinstance(answer, ObjstoreError):
            future.set_exception(answer)
        else:
            future.set_result(answer)
