"""The interface for receiving a partition's image, and its in-process implementation.

The implementation for a receiver on another node is in `metadata.nodes.copies`.
"""

from __future__ import annotations

from concurrent.futures import Future
from typing import Final, Protocol

from objstore.metadata.replicas.events import Event, Stage
from objstore.metadata.sqlite.partition_rows import CopyId, Slice
from objstore.model.errors import DriveUnavailable
from objstore.model.names import PartitionId

__all__ = ["STAGE_S", "ImageReceiver", "LocalReceiver", "StagingStore"]

STAGE_S: Final = 30.0
"""The timeout for the receiver of a partition's image to write one batch of rows."""


class ImageReceiver(Protocol):
    """The receiver of a partition's image. Its methods block the calling thread, and may raise `Unavailable`."""

    def stage(self, partition: PartitionId, copy: CopyId, piece: Slice | None) -> bool:
        """Store `piece`, a batch of a replica image's rows. `copy` is the transfer's ID. A `piece` of None starts the transfer.

        Return False if a newer transfer of the partition has replaced this one, or if the transfer cannot start yet.
        """
        ...

    def can_remove(self, partition: PartitionId, copy: CopyId) -> bool:
        """Return whether `stage` accepts a `Removal`. The nodes of release 0.2.0 and earlier do not."""
        ...

    def digest(self, partition: PartitionId) -> bytes:
        """Return the digest of the rows received for a partition's image, so that the sender can verify them."""
        ...


class StagingStore(Protocol):
    """The subset of the `ReplicaStore` interface that message delivery and image transfers need."""

    def staged_digest(self, partition: PartitionId) -> bytes:
        """Return the digest of the batches that the partition's latest image transfer has stored."""
        ...

    def require_room(self) -> None:
        """Raise `StorageFull` if the drive must not take more rows of an image. Blocks."""
        ...

    @property
    def queued(self) -> int:
        """The number of events that are waiting for the replica store's writer thread."""
        ...

    def post(self, event: Event) -> None:
        """Queue an event for the replica store's writer thread. Safe to call from any thread."""
        ...

    def hold(self, event: Event) -> None:
        """Like `post`, but do not wake the writer thread. It gets the event in its next round, or after `release`."""
        ...

    def release(self) -> None: ...


class LocalReceiver:
    """An `ImageReceiver` that writes to a replica store in this process."""

    def __init__(self, store: StagingStore) -> None:
        self._store = store

    def stage(self, partition: PartitionId, copy: CopyId, piece: Slice | None) -> bool:
        self._store.require_room()
        settled: Future[bool] = Future()
        self._store.post(Stage(partition, copy, piece, settled.set_result))
        try:
            return settled.result(STAGE_S)
        except TimeoutError:
            raise DriveUnavailable("the image's target replica does not respond") from None

    def can_remove(self, partition: PartitionId, copy: CopyId) -> bool:  # noqa: ARG002 - the interface
        return True

    def digest(self, partition: PartitionId) -> bytes:
        return self._store.staged_digest(partition)
