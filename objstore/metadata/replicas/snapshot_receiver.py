"""The interface for receiving a partition's Raft snapshot, and its in-process implementation.

The implementation for a receiver on another node is in `metadata.nodes.copies`.
"""

from __future__ import annotations

from concurrent.futures import Future
from contextlib import closing
from pathlib import Path
from typing import Final, Protocol

from objstore.metadata.replicas.events import Event, Stage
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.partition_rows import CopyId, Slice, digest_of, staged
from objstore.model.errors import DriveUnavailable
from objstore.model.names import PartitionId

__all__ = ["STAGE_S", "LocalReceiver", "SnapshotReceiver", "StagingStore"]

STAGE_S: Final = 30.0
"""The timeout for the receiver of a partition's Raft snapshot to write one batch of rows."""


class SnapshotReceiver(Protocol):
    """The receiver of a partition's Raft snapshot. Its methods block the calling thread, and may raise `Unavailable`."""

    def stage(self, partition: PartitionId, copy: CopyId, piece: Slice | None) -> bool:
        """Store `piece`, a batch of a Raft snapshot's rows. `copy` is the transfer's ID. A `piece` of None starts the transfer.

        Return False if a newer transfer of the partition has replaced this one.
        """
        ...

    def digest(self, partition: PartitionId) -> bytes:
        """Return the digest of the rows received for a partition's Raft snapshot, so that the sender can verify them."""
        ...


class StagingStore(Protocol):
    """The subset of the `ReplicaStore` interface that message delivery and snapshot transfers need."""

    @property
    def path(self) -> Path:
        """The path of the catalog file that holds the replicas."""
        ...

    @property
    def queued(self) -> int:
        """The number of events that are waiting for the replica store's writer thread."""
        ...

    def post(self, event: Event) -> None:
        """Queue an event for the replica store's writer thread. Safe to call from any thread."""
        ...


class LocalReceiver:
    """A `SnapshotReceiver` that writes to a replica store in this process."""

    def __init__(self, store: StagingStore) -> None:
        self._store = store

    def stage(self, partition: PartitionId, copy: CopyId, piece: Slice | None) -> bool:
        settled: Future[bool] = Future()
        self._store.post(Stage(partition, copy, piece, settled.set_result))
        try:
            return settled.result(STAGE_S)
        except TimeoutError:
            raise DriveUnavailable("the snapshot's target replica does not respond") from None

    def digest(self, partition: PartitionId) -> bytes:
        with closing(open_catalog_reader(self._store.path)) as connection:
            return digest_of(connection, staged(partition))
