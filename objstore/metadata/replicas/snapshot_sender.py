"""Background transfers of Raft snapshots of partitions, from a local catalog file to other replicas.

A transfer's read transaction begins on the leader's writer thread, between two write transactions, so it sees exactly the state
at the snapshot's log index. Reading, sending and verifying then run on a separate thread. Only a few transfers run at a time, and
a queued one takes its snapshot when it starts. A snapshot is discarded if the target computes a different digest than the sender.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from threading import Event as ThreadEvent
from typing import Final

import apsw

from objstore.consensus import ReplicaId, Snapshot
from objstore.machine import ThreadPool
from objstore.metadata.replicas.events import Event, SnapshotRead
from objstore.metadata.replicas.snapshot_receiver import SnapshotReceiver
from objstore.metadata.replicas.transport import LocalTransport
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.partition_rows import (
    CopyId,
    Slice,
    SliceDigest,
    read_slices,
    verify,
)
from objstore.model.errors import Corrupt, DriveUnavailable, InvariantError, ObjstoreError
from objstore.model.names import PartitionId

__all__ = ["SnapshotSender"]

TRANSFERS_MAX: Final = 2
DAMAGE_RETRY_S: Final = 1.0
"""How long a Raft snapshot transfer that has read a damaged row waits for a repair before it reports the damage.

It waits only if an earlier transfer of the partition also found damage. The wait prevents a tight retry loop.
"""

_NUMBERS: Final = count()
"""The counter that numbers Raft snapshot transfers. It is process-wide, so that a reopened replica store never reuses an ID."""


class _SourceError(Exception):
    """The local catalog file is damaged or unreadable, so a partition's Raft snapshot cannot be read from it."""

    def __init__(self, cause: Exception) -> None:
        super().__init__(str(cause))
        self.cause = cause


class SnapshotSender:
    """Sends Raft snapshots of partitions from one replica store. Call `start` and `ended` on that store's writer thread."""

    def __init__(
        self,
        path: Path,
        replica: ReplicaId,
        transport: LocalTransport,
        post: Callable[[Event], None],
    ) -> None:
        self._post = post
        self._path = path
        self._replica = replica
        self._transport = transport
        self._threads = ThreadPool(TRANSFERS_MAX, thread_name_prefix="snapshot")
        self._waiting: deque[tuple[PartitionId, ReplicaId]] = deque()
        self._running: set[tuple[PartitionId, ReplicaId]] = set()
        self._damaged: dict[PartitionId, ThreadEvent] = {}
        """The partitions in which a Raft snapshot transfer found damage. Each has an event that is set when a row is repaired."""
        self.copied_rows = 0
        """The number of catalog rows sent in Raft snapshots so far, for metrics."""

    def close(self) -> None:
        """Cancel the Raft snapshot transfers that have not started."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def note_repaired(self, partition: PartitionId) -> None:
        """Record that a partition's row was repaired, so that a running Raft snapshot transfer does not report it as damaged."""
        if (repaired := self._damaged.pop(partition, None)) is not None:
            repaired.set()

    def start(self, partition: PartitionId, target: ReplicaId, point: Snapshot) -> None:
        """Start or queue the transfer of a partition's Raft snapshot to `target`, unless that transfer is already running."""
        if (partition, target) in self._running:
            return
        if len(self._running) >= TRANSFERS_MAX:
            if (partition, target) not in self._waiting:
                self._waiting.append((partition, target))
            return
        connection = open_catalog_reader(self._path)
        connection.execute("BEGIN")
        # The first read establishes the transaction's snapshot.
        connection.execute("SELECT 1 FROM partitions WHERE partition=?", (partition,)).fetchall()
        self._running.add((partition, target))
        self._threads.submit(self._copy, connection, partition, target, point)

    def ended(
        self,
        partition: PartitionId,
        target: ReplicaId,
        point_of: Callable[[PartitionId], Snapshot | None],
    ) -> None:
        """Record that a Raft snapshot transfer has ended, and start the next queued one.

        `point_of` returns the metadata for a new snapshot of a partition. If it returns None, that queued transfer is dropped.
        """
        self._running.discard((partition, target))
        while self._waiting and len(self._running) < TRANSFERS_MAX:
            partition, target = self._waiting.popleft()
            point = point_of(partition)
            if point is not None:
                self.start(partition, target, point)

    def _copy(
        self,
        connection: apsw.Connection,
        partition: PartitionId,
        target: ReplicaId,
        point: Snapshot,
    ) -> None:
        done: Snapshot | None = point
        damage, repaired = None, self._damaged.get(partition)
        try:
            self._send(connection, partition, target)
        except _SourceError as error:
            done, damage = None, error.cause
        except (ObjstoreError, apsw.Error):
            done = None
        finally:
            connection.close()
        if damage is not None and repaired is None:
            self._damaged[partition] = ThreadEvent()
        elif damage is not None and repaired is not None and repaired.wait(DAMAGE_RETRY_S):
            damage = None
        self._post(SnapshotRead(partition, target, done, damage))

    def _send(self, connection: apsw.Connection, partition: PartitionId, target: ReplicaId) -> None:
        store = self._transport.target(target)
        if store is None:
            raise DriveUnavailable("the snapshot's target replica is out of service", drive=target)
        digest = SliceDigest()
        copy_id = (self._replica, next(_NUMBERS))
        _stage(store, partition, copy_id, None)
        for piece in _read(connection, partition):
            digest.add(piece)
            _stage(store, partition, copy_id, piece)
            self.copied_rows += len(piece.rows)
        if store.digest(partition) != digest.value():
            raise InvariantError(
                "a received snapshot does not match its checksum", partition=partition
            )


def _stage(
    store: SnapshotReceiver, partition: PartitionId, copy: CopyId, piece: Slice | None
) -> None:
    """Send one batch of a Raft snapshot's rows, and wait until the receiver has written it, so that memory use is bounded."""
    if not store.stage(partition, copy, piece):
        raise DriveUnavailable("a newer snapshot transfer replaced this one")


def _read(connection: apsw.Connection, partition: PartitionId) -> Iterator[Slice]:
    """Yield the rows of a partition in batches, verifying their checksums so that damage is never replicated."""
    try:
        for piece in read_slices(connection, partition):
            verify(piece)
            yield piece
    except (Corrupt, apsw.Error) as error:
        raise _SourceError(error) from error
