"""The interface for receiving a partition's image, and its in-process implementation.

The implementation for a receiver on another node is in `metadata.cluster_catalog.image_transfers`.
"""

from __future__ import annotations

from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from objstore.consensus import ReplicaId
from objstore.metadata.replicas.events import Event, Stage
from objstore.metadata.sqlite.partition_rows import CopyId, Slice
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.model.names import PartitionId
from objstore.storage.free_space_reserve import usage_of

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

    path: Path
    replica: ReplicaId

    def staged_digest(self, partition: PartitionId) -> bytes:
        """Return the digest of the batches that the partition's latest image transfer has stored."""
        ...

    @property
    def growth_bytes(self) -> int:
        """The most that the next checkpoint can grow the catalog file."""
        ...

    @property
    def is_drive_low(self) -> bool: ...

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
        self._require_room()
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

    def _require_room(self) -> None:
        """Keep images out of the upload margin of a catalog drive, which may be too small for the catalog.

        A drive that they had filled could neither accept uploads nor hand its replicas back.
        """
        store = self._store
        if not is_catalog_drive(store.replica):
            return
        with suppress(OSError):  # The writer thread reports a failed drive.
            usage = usage_of(store.path.parent, None)
            left_bytes = usage.free_bytes - store.growth_bytes - 2 * usage.reserve_bytes
            if left_bytes < 0 or store.is_drive_low:
                raise StorageFull(
                    "the catalog drive has too little space for more replicas; enlarge or retire it",
                    drive=str(store.path.parent),
                )
