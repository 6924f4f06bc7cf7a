"""The replica store: one drive's catalog file, with its event queue, writer thread, `ReplicaMachine` and reader.

    events (any thread) -> queue -> writer thread: machine rounds, one COMMIT each -> messages to peers' queues,
                                                                                   -> responses to the event loop

Guarantees
    * A command is acknowledged only after it is durable on a majority and applied here.
    * The queue is bounded in commands and bytes; beyond that it raises `SlowDown` (trap T17).
    * After a drive error the file is not touched again, all waiting callers get `DriveUnavailable` (outcome unknown), and
      `on_failure` is called once. A full drive is not such an error: the round waits and is retried, and meanwhile the store
      serves no requests (`is_full`).
    * `abandon` takes the store out of service at once, even while its thread hangs in drive I/O.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import takewhile
from math import inf
from pathlib import Path
from queue import Empty, SimpleQueue
from time import monotonic, perf_counter
from typing import Final, TypeVar, cast

import apsw

from objstore.consensus import Epoch, Membership, Message, PartitionLog, ReplicaId, Snapshot
from objstore.metadata.batching import CommitBatching
from objstore.metadata.commit_signals import signal_commits
from objstore.metadata.replicas.copying import SnapshotCopies
from objstore.metadata.replicas.events import (
    Event,
    Force,
    Found,
    Proposal,
    Report,
    SnapshotRead,
    Stage,
    Survey,
)
from objstore.metadata.replicas.log import LogEnd, log_ends
from objstore.metadata.replicas.machine import ReplicaMachine
from objstore.metadata.replicas.transport import LocalTransport
from objstore.metadata.sqlite.applier import Answer
from objstore.metadata.sqlite.file import identity_of, open_catalog_writer
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.metadata.state_machine.commands import GROWING, Command, CommandResult, weight_of
from objstore.model.errors import DriveUnavailable, ObjstoreError, SlowDown, StorageFull
from objstore.model.instant import Clock, Instant
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.ballast import BallastFile, open_with_ballast
from objstore.sqlite.free_pages import FreePages

__all__ = ["ReplicaStore"]

T = TypeVar("T")

BATCH_COMMANDS_MAX: Final = 512
BATCH_BYTES_MAX: Final = 8 * MIB
QUEUE_COMMANDS_MAX: Final = 8_192
QUEUE_BYTES_MAX: Final = 64 * MIB
EVENTS_MAX: Final = 2_048
"""Events taken into one round."""
QUIET_S: Final = 0.02
"""After so long without an event a follower applies what waits."""
FULL_RETRY_S: Final = 0.5

_Future = asyncio.Future[CommandResult]


class ReplicaStore:
    """Owns the only writing connection of a file that holds replicas. Submit from one event loop."""

    def __init__(  # noqa: PLR0913 - the file, who it is, whom it tells
        self,
        path: Path,
        replica: ReplicaId,
        transport: LocalTransport,
        *,
        on_report: Callable[[ReplicaStore, Sequence[Report]], None],
        on_failure: Callable[[ReplicaStore, Exception], None],
        vfs: str | None = None,
        kept_bytes: int = 0,
    ) -> None:
        """Open the file; raises `apsw.Error`. Of its drive so much is kept for when somebody else fills it."""
        self.path = path
        self.replica = replica
        self.stats = CatalogStats()
        self.full_since: float | None = None
        """Monotonic time since when its drive has no room for what is to be written; None while it has."""
        self.without_room: frozenset[PartitionId] = frozenset()
        """Partitions of which a majority is on drives at their reserve: the rest is for deletes."""
        self.stuck: frozenset[PartitionId] = frozenset()
        """Partitions of which a majority is on drives without any room: not even deletes can be written."""
        self.busy_since: float | None = None
        """Monotonic time at which the operation of the drive began that is under way; None between them."""
        self._transport = transport
        self._on_report = on_report
        self._on_failure = on_failure
        self._ballast = BallastFile(path, kept_bytes)
        self._connection = open_with_ballast(
            self._ballast, lambda: open_catalog_writer(path, vfs=vfs)
        )
        self.identity = identity_of(path)
        """Which files are open, whatever becomes of their names."""
        free_pages = FreePages(self._connection, path)
        self._wal = WalLimiter(self._connection, self.stats, self._ballast, free_pages)
        self._machine = ReplicaMachine(self._connection, replica, self)
        self.promises = self._machine.promises
        """See `ReplicaLog`."""
        self.log_ends = log_ends(self._connection)
        """Where the logs ended when the file was opened."""
        self.reader = CatalogReader(path)
        self.copies = SnapshotCopies(path, replica, transport)
        self._queue: SimpleQueue[Event | None] = SimpleQueue()
        self._batch_lock = threading.Lock()
        """Held while a batch is queued and while the queue is drained, so that a thread switch cannot split a batch."""
        self._waiting: dict[_Future, tuple[Proposal, float]] = {}
        """The commands without a result, each with the time of its submission; oldest first."""
        self._queued_bytes = 0
        self._proposals: list[Proposal] = []
        """Commands that wait for others."""
        self._batching = CommitBatching(self._hand_over)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._failure: Exception | None = None
        self._is_closing = False
        self._chores_at = 0.0
        """When what a quiet moment is good for is tried again, after the drive was full."""
        self._outgoing: dict[ReplicaId, list[tuple[PartitionId, Message]]] = {}
        self._answers: list[tuple[object, Answer]] = []
        self._reports: list[Report] = []
        self._thread = threading.Thread(
            target=self._run, name=f"replicas {path.parent.name}", daemon=True
        )

    @property
    def writer(self) -> ReplicaStore:
        """Who commits (a `Store` of `SqlCatalog`)."""
        return self

    def stamp_by(self, clock: Clock | None) -> None:
        """Let entries have the time of this clock, where gateways are on other machines, too."""
        self._machine.clock = clock

    def miss(self, replicas: frozenset[ReplicaId]) -> None:
        """Keep for these what they miss while they are away. What was kept for others goes now, also where nobody writes."""
        history = self._machine.history
        is_over = not history.missed <= replicas
        history.missed = replicas
        if is_over:
            self.post(Survey(lambda _logs: None))  # a thread that sleeps sees no chores

    @property
    def growth_bytes(self) -> int:
        """See `WalLimiter`."""
        return self._wal.growth_bytes

    @property
    def queued(self) -> int:
        """Events that wait."""
        return self._queue.qsize()

    @property
    def failure(self) -> Exception | None:
        """Why the store is out of service."""
        return self._failure

    @property
    def is_full(self) -> bool:
        """Tell whether its drive has no room for what is to be written."""
        return self.full_since is not None

    @property
    def is_usable(self) -> bool:
        """Tell whether it may lead."""
        return self._failure is None and not self.is_full and not self._is_closing

    @property
    def is_over(self) -> bool:
        """Tell whether nothing of it is at work any more: its file may be opened by somebody else."""
        return not self._thread.is_alive()

    # --- event loop

    def start(self) -> None:
        """Begin; answers go to the running event loop."""
        self._loop = asyncio.get_running_loop()
        self._transport.join(self.replica, self)
        self._thread.start()

    async def close(self) -> None:
        """Finish what is queued, truncate the WAL and close the file; a thread that hangs is left behind."""
        self._is_closing = True
        self._transport.leave(self.replica)
        self._hand_over()
        self._queue.put(None)
        if self._thread.is_alive():
            await asyncio.to_thread(self._thread.join, 5.0)
        self.copies.close()
        self.reader.close()

    def abandon(self, cause: Exception) -> None:
        """Take the store out of service at once: its drive is gone or cannot be trusted."""
        if self._failure is None:
            self._failure = cause
        self._transport.leave(self.replica)
        self._queue.put(None)
        self.copies.close()
        self.reader.close()
        self.fail_waiting()

    def submit(self, partition: PartitionId, command: Command) -> _Future:
        """Queue a command; the future has its result, or its refusal, once that is durable and applied here."""
        if partition in self.stuck:
            raise StorageFull("the catalog's drives are full")
        if not self.is_usable or self._loop is None:
            raise DriveUnavailable("the catalog is out of service", drive=self.replica)
        if partition in self.without_room and isinstance(command, GROWING):
            raise StorageFull("the catalog's drives have reached their free-space reserve")
        weight = weight_of(command)
        if (
            len(self._waiting) >= QUEUE_COMMANDS_MAX
            or self._queued_bytes + weight > QUEUE_BYTES_MAX
        ):
            self.stats.slow_downs += 1
            raise SlowDown
        future: _Future = self._loop.create_future()
        proposal = Proposal(partition, command, future, weight)
        self._waiting[future] = (proposal, monotonic())
        self._queued_bytes += weight
        self.stats.queue_depth = len(self._waiting)
        self._proposals.append(proposal)
        self._batching.schedule(len(self._proposals))
        return future

    def _hand_over(self) -> None:
        """Queue the batch for the writer thread, which makes one log entry of it for each partition."""
        proposals, self._proposals = self._proposals, []
        self._batching.note_started()
        with self._batch_lock:
            for proposal in proposals:
                self._queue.put(proposal)

    async def found(self, memberships: dict[PartitionId, Membership]) -> None:
        """Make the founding replicas, durably."""
        done = asyncio.Event()
        loop = asyncio.get_running_loop()
        self.post(Found(memberships, lambda: _wake(loop, done)))
        await done.wait()
        founded = {partition: LogEnd(0, 0, members) for partition, members in memberships.items()}
        self.log_ends = founded | self.log_ends

    async def force(self, epochs: Mapping[PartitionId, Epoch]) -> None:
        """Make this replica the only voter of these partitions, durably. Raises `DriveUnavailable` if one did not take it."""

        def ends(logs: Mapping[PartitionId, PartitionLog]) -> dict[PartitionId, LogEnd]:
            return {
                partition: LogEnd(log.last_epoch, log.last_index, log.membership)
                for partition, log in logs.items()
                if partition in epochs and log.last_epoch >= epochs[partition]
            }

        for partition, epoch in epochs.items():
            self.post(Force(partition, epoch))
        await self.found({})  # Returns after a synced commit that covers all earlier events.
        forced = await self.survey(ends)
        self.log_ends |= forced
        if len(forced) < len(epochs):
            raise DriveUnavailable("a replica could not be made the only voter", drive=self.replica)

    async def survey(self, look: Callable[[Mapping[PartitionId, PartitionLog]], T]) -> T:
        """Return what `look` finds in the logs; it is called on the writer's thread. Waits for ever if the store ends."""
        done = asyncio.Event()
        loop = asyncio.get_running_loop()
        found: list[T] = []

        def tell(logs: Mapping[PartitionId, PartitionLog]) -> None:
            found.append(look(logs))
            _wake(loop, done)

        self.post(Survey(tell))
        await done.wait()
        return found[0]

    async def between_rounds(self, change: Callable[[apsw.Connection], T]) -> T:
        """Call `change` with the writer's connection, on its thread and outside any transaction. Waits like `survey`."""
        return await self.survey(lambda _logs: change(self._connection))

    def post(self, event: Event) -> None:
        """Queue an event; from any thread."""
        self._queue.put(event)

    def fail_waiting(self, *, since: float = inf) -> None:
        """Tell everybody who waits here since a time that the outcome is unknown: who asks again is answered elsewhere."""
        late = list(takewhile(lambda item: item[1][1] <= since, self._waiting.items()))
        for future, _ in late:
            self._settle(future, DriveUnavailable("the outcome is unknown", drive=self.replica))

    def _settle(self, future: _Future, answer: Answer) -> None:
        if waiting := self._waiting.pop(future, None):
            self._queued_bytes -= waiting[0].weight_bytes
        self.stats.queue_depth = len(self._waiting)
        if future.done():
            return
        if isinstance(answer, ObjstoreError):
            self.stats.refused += 1
            future.set_exception(answer)
        else:
            future.set_result(answer)

    def _deliver(self, answers: Sequence[tuple[object, Answer]], reports: Sequence[Report]) -> None:
        if answers:
            self._batching.note_committed(len(answers), len(self._proposals))
            if self._proposals:
                self._batching.schedule(len(self._proposals))
            waiting = cast("Mapping[object, tuple[Proposal, float]]", self._waiting)
            signal_commits([waiting[ticket][0] for ticket, _ in answers if ticket in waiting])
        for ticket, answer in answers:
            if isinstance(ticket, asyncio.Future):
                self._settle(ticket, answer)
        if reports:
            self._on_report(self, reports)
        if self._failure is not None or self.is_full:
            self.fail_waiting()

    def _tell_failure(self, failure: Exception) -> None:
        self.fail_waiting()
        self._on_failure(self, failure)

    # --- outlet of the machine, on the writer thread

    def send(self, partition: PartitionId, message: Message) -> None:
        """See `Outlet`; messages of one round travel together."""
        self._outgoing.setdefault(message.target, []).append((partition, message))

    def answer(self, ticket: object, answer: Answer) -> None:
        """See `Outlet`."""
        self._answers.append((ticket, answer))

    def report(self, report: Report) -> None:
        """See `Outlet`."""
        self._reports.append(report)

    def copy(self, partition: PartitionId, target: ReplicaId, point: Snapshot) -> None:
        """See `Outlet`."""
        self._flush_messages()
        self.copies.start(partition, target, point, self.post)

    # --- writer thread

    def _run(self) -> None:
        try:
            self._loop_rounds()
        except Exception as error:  # noqa: BLE001 - whatever it is, nobody may be answered "no"
            self._transport.leave(self.replica)
            if self._failure is None:
                self._failure = error
            self._call_loop(self._tell_failure, error)
        finally:
            self._give_up_file()

    def _give_up_file(self) -> None:
        """Close the file; after a failure as it is, without a checkpoint: recovery decides what is in it."""
        self.busy_since = None
        if self._failure is not None:
            self._connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        with contextlib.suppress(apsw.Error):
            self._connection.close()
        self._ballast.close()

    def _loop_rounds(self) -> None:
        machine = self._machine
        while self._failure is None:
            events = self._take()
            if events is None:
                self._apply_rest()
                self._wal.truncate()
                return
            now = _now()
            self.busy_since = monotonic()
            for event in events:
                machine.take(event, now)
                if isinstance(event, SnapshotRead):
                    self.copies.ended(
                        event.partition, event.target, partial(self._snapshot_point, now), self.post
                    )
            machine.handle_timers(now)
            self._work(now)
            self._wal.checkpoint_if_due(self._is_wanted)
            self.busy_since = None

    def _apply_rest(self) -> None:
        """Bring the rows up to the log, so that the next start need not; a full drive leaves it to that."""
        with contextlib.suppress(apsw.FullError):
            while self._machine.is_behind:
                self._machine.catch_up()
                self._machine.work(_now())

    def _snapshot_point(self, now: Instant, partition: PartitionId) -> Snapshot | None:
        self._machine.catch_up(partition)
        self._work(now)
        return self._machine.snapshot_point(partition)

    def _work(self, now: Instant) -> None:
        more = True
        while more and self._failure is None:
            started = perf_counter()
            try:
                more = self._machine.work(now)
            except apsw.FullError:
                self._wait_for_room()
                continue
            self.full_since = None
            if more:
                seconds = perf_counter() - started
                self.stats.count_batch(len(self._answers), apply_s=0.0, commit_s=seconds)
            self._flush()

    def _wait_for_room(self) -> None:
        """The drive is full: find room; where there is none serve nobody, lose messages, try again."""
        if self._wal.free_space():
            return
        self.full_since = self.full_since or monotonic()
        self._flush()
        self._call_loop(self._deliver, [], [])
        self.busy_since = None
        until = monotonic() + FULL_RETRY_S
        while (left := until - monotonic()) > 0 and self._failure is None:
            try:
                event = self._queue.get(timeout=left)
            except Empty:
                break
            if event is None:
                self._queue.put(None)
                self._failure = DriveUnavailable("closed while the drive was full")
            elif isinstance(event, Proposal):
                self.answer(event.ticket, DriveUnavailable("the drive is full", drive=self.replica))
            elif isinstance(event, Stage):
                continue
        self._flush()
        self.busy_since = monotonic()

    def _flush(self) -> None:
        self._flush_messages()
        if self._answers or self._reports:
            answers, self._answers = self._answers, []
            reports, self._reports = self._reports, []
            self._call_loop(self._deliver, answers, reports)

    def _flush_messages(self) -> None:
        outgoing, self._outgoing = self._outgoing, {}
        for target, messages in outgoing.items():
            self._transport.send(target, messages)

    def _call_loop(self, function: Callable[..., None], *arguments: object) -> None:
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(function, *arguments)

    def _take(self) -> list[Event] | None:
        """Return all that waits, within the bounds, after waiting for the first; None at the end."""
        events = self._wait()
        if events is not None:
            with self._batch_lock:
                self._drain_into(events)
        return events

    def _drain_into(self, events: list[Event]) -> None:
        commands = weight = 0
        while (
            len(events) < EVENTS_MAX and commands < BATCH_COMMANDS_MAX and weight < BATCH_BYTES_MAX
        ):
            try:
                event = self._queue.get_nowait()
            except Empty:
                break
            if event is None:
                self._queue.put(None)
                break
            if isinstance(event, Proposal):
                commands += 1
                weight += event.weight_bytes
            events.append(event)

    def _wait(self) -> list[Event] | None:
        """Return the first event, none if a timer is due; does what a quiet moment is good for."""
        machine = self._machine
        while True:
            deadline = machine.next_deadline()
            timeout = None if deadline is None else max(0.0, (deadline - _now()) / 1000)
            if self._has_chores:
                timeout = 0.0
            elif machine.is_behind:
                timeout = QUIET_S if timeout is None else min(timeout, QUIET_S)
            elif (idle_s := self._wal.wait_s) is not None:
                timeout = idle_s if timeout is None else min(timeout, idle_s)
            try:
                event = (
                    self._queue.get(timeout=timeout) if timeout != 0.0 else self._queue.get_nowait()
                )
            except Empty:
                if deadline is not None and _now() >= deadline:
                    return []
                self._use_quiet_moment()
                continue
            return None if event is None else [event]

    def _is_wanted(self) -> bool:
        """Tell whether somebody waits for the thread."""
        return not self._queue.empty()

    @property
    def _has_chores(self) -> bool:
        return self._machine.has_chores and monotonic() >= self._chores_at

    def _use_quiet_moment(self) -> None:
        self.busy_since = monotonic()
        if self._has_chores:
            try:
                self._machine.do_chore()
            except apsw.FullError:
                self._chores_at = monotonic() + (0.0 if self._wal.free_space() else FULL_RETRY_S)
        elif self._machine.is_behind:
            self._machine.catch_up()
            self._work(_now())
        else:
            self._wal.maintain(self._is_wanted)
        self.busy_since = None


def _now() -> Instant:
    return Instant(int(monotonic() * 1000))


def _wake(loop: asyncio.AbstractEventLoop, event: asyncio.Event) -> None:
    if not loop.is_closed():
        loop.call_soon_threadsafe(event.set)
