"""Background transfers of replica images, from a local catalog file to other replicas.

Each round of a transfer (`image_transfer`) is prepared on the writer thread, between two write transactions. Its read
transaction, its log index and its list of changed rows therefore describe the same state. Reading and sending then run on another
thread. Only a few transfers run at a time.

A copy converges with bounded resources:

* The WAL is reset between rounds once it is large.
* The log is retained only from the start of the latest round until the target has caught up.
* If clients change the partition about as fast as it is sent, the writer pauses between its commits.
* A transfer continues when its sender stops leading, because a stall of one second can change the leader.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from threading import Event as ThreadEvent
from time import monotonic, sleep
from typing import Final, Protocol, TypeAlias

import apsw
import structlog

from objstore.consensus import PartitionLog, ReplicaId, ReplicaImage, Role
from objstore.metadata.replicas.events import Event, ImageRead, ImageRoundSent
from objstore.metadata.replicas.transfer.copy_status import CopyStatus
from objstore.metadata.replicas.transfer.image_transfer import (
    ImageTransfer,
    SourceError,
    TargetBusyError,
)
from objstore.metadata.replicas.transfer.transport import LocalTransport
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_changes import ChangedRows, RowChanges
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.operating_system.machine import ThreadPool
from objstore.storage.layout import TMP_NAME

__all__ = ["ImageSender", "ImageSource"]

TRANSFERS_MAX: Final = 2
DAMAGE_RETRY_S: Final = 1.0
"""How long a replica image transfer that has read a damaged row waits for a repair before it reports the damage.

It waits only if an earlier transfer of the partition also found damage. The wait prevents a tight retry loop.
"""
RETRY_S: Final = 0.1
"""The delay before any other failure is reported, after which the leader starts the transfer again."""
BUSY_RETRY_S: Final = 0.5
PAUSE_S_MIN: Final = 0.002
PAUSE_S_MAX: Final = 0.128
"""The longest pause of the writer after a commit, while a transfer cannot keep up with the changes."""
FORGOTTEN_S: Final = 3_600.0
"""How long a former leader remembers the transfers of an unfinished copy, in case it leads again."""

_NUMBERS: Final = count()
"""The counter that numbers replica image transfers. It is process-wide, so that a reopened replica store never reuses an ID."""

_log = structlog.get_logger("objstore.replicas")

_Copy: TypeAlias = tuple[PartitionId, ReplicaId]


class ImageSource(Protocol):
    """What an `ImageSender` needs from its replica store."""

    path: Path
    replica: ReplicaId

    def post(self, event: Event) -> None:
        """Queue an event for the writer thread. Safe to call from any thread."""
        ...

    def log_of(self, partition: PartitionId) -> PartitionLog | None:
        """Return the partition's log, or None if its replica is not in service."""
        ...

    def image_point(self, partition: PartitionId) -> ReplicaImage | None:
        """Apply the partition's committed entries, and return the metadata of an image of that state."""
        ...

    def cancel_image(self, partition: PartitionId, target: ReplicaId) -> None:
        """Tell the partition's log that the image which it requested will not be sent."""
        ...

    def shrink_wal(self, *, can_reset: bool) -> bool:
        """Return whether the WAL is large. If so and `can_reset` is set, try to reset it."""
        ...


@dataclass(slots=True)
class _Running:
    transfer: ImageTransfer
    reader: apsw.Connection
    target_index: int
    """How much of the log the target had when the image was requested."""
    point: ReplicaImage | None = None
    is_sending: bool = False
    rows_before: int = 0
    """The number of rows that were sent before the latest round."""
    pause_s: float = 0.0


class ImageSender:
    """Sends replica images from one replica store. Call it on that store's writer thread, unless noted."""

    def __init__(
        self,
        source: ImageSource,
        transport: LocalTransport,
        changes: RowChanges,
        image_indexes: dict[_Copy, int],
    ) -> None:
        """`image_indexes` is where the sender records from which index each target will need the log."""
        self._source = source
        self._transport = transport
        self._changes = changes
        self._image_indexes = image_indexes
        self._threads = ThreadPool(TRANSFERS_MAX, thread_name_prefix="image")
        self._waiting: dict[_Copy, int] = {}
        """The queued transfers, each with its `_Running.target_index`."""
        self._running: dict[_Copy, _Running] = {}
        self._unfinished: dict[_Copy, CopyStatus] = {}
        self._abandoned: dict[_Copy, CopyStatus] = {}
        self._damaged: dict[PartitionId, ThreadEvent] = {}
        """The partitions in which a replica image transfer found damage. Each has an event that is set when a row is repaired."""
        self._ended_rows = 0
        self.distrusted_until = 0.0
        """Until this monotonic time, the file counts as damaged and only a leader continues a transfer. Any thread may set it."""

    # --- any thread

    @property
    def copied_rows(self) -> int:
        """The number of catalog rows sent in replica images so far, for metrics."""
        return self._ended_rows + sum(r.transfer.sent_rows for r in list(self._running.values()))

    def problems(self) -> list[str]:
        """Describe each copy that repeats or makes no progress."""
        now = monotonic()
        return [text for status in list(self._unfinished.values()) if (text := status.problem(now))]

    def close(self) -> None:
        """Start no further rounds."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def note_repaired(self, partition: PartitionId) -> None:
        """Record that a partition's row was repaired, so that a running replica image transfer does not report it as damaged."""
        if (repaired := self._damaged.pop(partition, None)) is not None:
            repaired.set()

    # --- writer thread

    @property
    def pause_s(self) -> float:
        """How long the writer must pause after committing commands, so that all transfers outpace the changes."""
        return max((running.pause_s for running in self._running.values()), default=0.0)

    def request(self, partition: PartitionId, target: ReplicaId) -> None:
        """Queue the transfer of a partition's image to `target`, unless it is queued or running."""
        copy, log = (partition, target), self._source.log_of(partition)
        if log is not None and copy not in self._running:
            self._waiting[copy] = log.known_durable(target)
            self._image_indexes.pop(copy, None)

    def round_ended(self, event: ImageRoundSent | ImageRead) -> None:
        """Record that a transfer's thread has finished a round, or the whole transfer."""
        copy = (event.partition, event.target)
        if running := self._running.get(copy):
            running.is_sending = False
            if isinstance(event, ImageRead):
                self._end(copy, is_sent=event.image is not None)

    def advance(self) -> None:
        """Start the transfers and rounds that are due."""
        if self._unfinished:
            self._review_unfinished()
        if not (self._waiting or self._running):
            return
        is_idle = not any(running.is_sending for running in self._running.values())
        must_wait = self._source.shrink_wal(can_reset=is_idle) and not is_idle
        for copy, running in list(self._running.items()):
            if not (running.is_sending or (must_wait and running.transfer.can_correct)):
                self._start_round(copy, running)
        while self._waiting and len(self._running) < TRANSFERS_MAX and not must_wait:
            copy = next(iter(self._waiting))
            self._start(copy, self._waiting.pop(copy))

    def close_readers(self) -> None:
        """Close the connections that no thread is using. The others close when their threads release them."""
        for running in self._running.values():
            if not running.is_sending:
                running.reader.close()
        self._running = {}

    def _is_wanted(self, copy: _Copy) -> bool:
        """Return whether the target is a follower that lacks entries, or the candidate that this replica has voted for."""
        log, target = self._source.log_of(copy[0]), copy[1]
        if log is None or log.role is not Role.LEADER:
            return log is not None and log.leader == target
        return target in log.membership.members and log.known_durable(target) < log.commit_index

    def _review_unfinished(self) -> None:
        """Forget the copies whose targets have caught up, and set aside those that this replica no longer leads."""
        for copy, status in [
            item for item in self._unfinished.items() if item[0] not in self._running
        ]:
            log = self._source.log_of(status.partition)
            is_leader = log is not None and log.role is Role.LEADER
            if log is not None and is_leader and self._is_wanted(copy):
                status.note_log_index(log.known_durable(status.target), monotonic())
                continue
            del self._unfinished[copy]
            self._image_indexes.pop(copy, None)
            if not is_leader:
                self._abandoned[copy] = status

    def _may_send(self, copy: _Copy, target_index: int, *, has_begun: bool) -> bool:
        """Return whether a transfer should send a round. If the target has advanced without it, the leader probes it again."""
        log, target = self._source.log_of(copy[0]), copy[1]
        if log is not None and log.role is Role.LEADER and log.known_durable(target) > target_index:
            self._source.cancel_image(*copy)
            return False
        if log is not None and log.role is not Role.LEADER and has_begun:
            return target in log.membership.members and monotonic() >= self.distrusted_until
        return self._is_wanted(copy)

    def _start(self, copy: _Copy, target_index: int) -> None:
        if not self._may_send(copy, target_index, has_begun=False):
            return
        (partition, target), now = copy, monotonic()
        if copy not in self._unfinished:
            earlier = self._abandoned.pop(copy, None)
            is_recent = earlier is not None and now - earlier.progress_at < FORGOTTEN_S
            self._unfinished[copy] = CopyStatus(partition, target, now)
            if earlier is not None and is_recent:
                self._unfinished[copy].transfers = earlier.transfers
        copy_id = (self._source.replica, next(_NUMBERS))
        ahead = ReadAhead(TRANSFERS_MAX, self._source.path.parent / TMP_NAME)
        transfer = ImageTransfer(partition, copy_id, partial(self._transport.target, target), ahead)
        self._running[copy] = _Running(
            transfer, open_catalog_reader(self._source.path), target_index
        )
        self._start_round(copy, self._running[copy])

    def _start_round(self, copy: _Copy, running: _Running) -> None:
        transfer, number = running.transfer, running.transfer.copy[1]
        changed: ChangedRows = {}
        if transfer.can_correct:
            running.point = self._source.image_point(transfer.partition)
        has_begun = transfer.rounds > 0 and transfer.can_correct
        if not (running.point and self._may_send(copy, running.target_index, has_begun=has_begun)):
            self._unfinished[copy].error = "the partition's leader or members have changed"
            self._end(copy, is_sent=False)
            return
        if transfer.can_correct:
            changed = self._changes.take(number, transfer.partition)
            # The first read fixes the state that the transaction sees.
            running.reader.execute("BEGIN; SELECT 1 FROM partitions LIMIT 1").fetchall()
        else:
            self._changes.stop(number)
        # Until the target has accepted this transfer, it may be receiving an older state from another sender.
        if transfer.rounds:
            self._image_indexes[copy] = running.point.index
        changed_rows = sum(map(len, changed.values()))
        is_outpaced = 2 * changed_rows > transfer.sent_rows - running.rows_before
        if is_outpaced and not transfer.was_reading_ahead:
            running.pause_s = min(PAUSE_S_MAX, max(PAUSE_S_MIN, 2 * running.pause_s))
        else:
            running.pause_s = running.pause_s / 2 if running.pause_s > PAUSE_S_MIN else 0.0
        running.rows_before, running.is_sending = transfer.sent_rows, True
        with suppress(RuntimeError):  # The store is closing.
            self._threads.submit(self._send_round, running, self._unfinished[copy], changed)

    def _end(self, copy: _Copy, *, is_sent: bool) -> None:
        running = self._running.pop(copy)
        self._ended_rows += running.transfer.sent_rows
        self._changes.stop(running.transfer.copy[1])
        running.reader.close()
        if not is_sent:
            self._image_indexes.pop(copy, None)
        if running.transfer.rounds > 1:
            _log.info(
                "replica_copy_sent" if is_sent else "replica_copy_failed",
                partition=copy[0],
                drive=copy[1],
                rows=running.transfer.sent_rows,
                **({} if is_sent else {"cause": self._unfinished[copy].error}),
            )

    # --- transfer thread

    def _send_round(self, running: _Running, status: CopyStatus, changed: ChangedRows) -> None:
        transfer, partition, target = running.transfer, status.partition, status.target
        repaired, was_new = self._damaged.get(partition), transfer.sent_at is None
        event: Event = ImageRead(partition, target, None)
        try:
            if transfer.send_round(running.reader, changed):
                event = ImageRead(partition, target, running.point)
            else:
                event = ImageRoundSent(partition, target)
                if transfer.can_correct:
                    running.reader.execute("COMMIT")
        except TargetBusyError:
            status.progress_at = monotonic()
            sleep(BUSY_RETRY_S)
        except SourceError as error:
            status.error = f"this replica is damaged: {error}"
            if repaired is None:
                self._damaged[partition] = ThreadEvent()
            if repaired is None or not repaired.wait(DAMAGE_RETRY_S):
                event = ImageRead(partition, target, None, error.cause)
        except (ObjstoreError, apsw.Error) as error:
            status.error = str(error)
            sleep(RETRY_S)
        finally:
            if transfer.sent_at is not None:
                status.progress_at = transfer.sent_at
                status.transfers += was_new
            self._source.post(event)
