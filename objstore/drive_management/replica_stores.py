"""Opens and closes the catalog file (`ReplicaStore`) on each drive of a node. The drive ID serves as the replica ID."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Final

import apsw
import structlog

from objstore.consensus import ReplicaId
from objstore.drive_management.directories import DataDirectory
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.replicas.transfer.transport import LocalTransport
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.model.errors import CorruptRecord, ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import DriveId
from objstore.operating_system.hung_directories import attempt
from objstore.sqlite.ballast import BALLAST_BYTES
from objstore.sqlite.overlay import overlaid

__all__ = ["ReplicaStores"]

_log: Final = structlog.get_logger("objstore.replicas")


class ReplicaStores:
    """The open catalog files of a node, one per drive. `DriveMonitor` closes and reopens them as drives fail and recover."""

    def __init__(self, host: ReplicaHost, transport: LocalTransport, permit: PackingPermit) -> None:
        self.stamp: Clock | None = None
        """The clock with which leaders timestamp log entries. Set only in a cluster, because its nodes' clocks may differ."""
        self.permit = permit
        """Whether the files may store packed records."""
        self.allows_large_pages = False
        """Whether new files on hard disks may have larger pages. It is determined once, at the start."""
        self._host = host
        self._transport = transport
        self._unusable: dict[DriveId, Exception] = {}
        self._left: dict[DriveId, ReplicaStore] = {}

    def join(self, data_dir: DataDirectory, *, is_new: bool) -> None:
        """Put a drive's catalog file into service, creating it if `is_new`. Missing partitions are copied from other drives."""
        store = self.open_store(data_dir, is_new=is_new)
        if store is not None:
            self._host.add(store)

    def leave(self, drive: DriveId, cause: Exception) -> None:
        self._unusable.pop(drive, None)
        store = self._host.remove(ReplicaId(drive))
        if store is not None:
            store.abandon(cause)
            self._left[drive] = store

    def is_released(self, drive: DriveId) -> bool:
        """Return whether all I/O on an offline drive's catalog file has finished. If so, the file may be reopened or replaced."""
        store = self._left.get(drive)
        if store is None or store.is_over:
            self._left.pop(drive, None)
            return True
        return False

    def growth_bytes(self, drive: DriveId) -> int:
        """Return an upper bound on how many bytes a drive's catalog file would grow if its WAL were checkpointed now.

        This is the size of the WAL minus the file's reusable free pages, so it is negative if the free pages are larger.
        """
        stores = (store for store in self._host.stores if store.replica == ReplicaId(drive))
        return sum(store.growth_bytes for store in stores)

    def limit(self, drive: DriveId, *, lacks_room: bool) -> None:
        self._host.limit(ReplicaId(drive), lacks_room=lacks_room)

    def fault_of(self, drive: DriveId) -> Exception | None:
        return self._unusable.get(drive) or self._host.fault_of(ReplicaId(drive))

    async def close(self) -> None:
        for store in self._host.stores:
            await store.close()

    def open_store(self, data_dir: DataDirectory, *, is_new: bool) -> ReplicaStore | None:
        """Like `open_file`, but return None for a drive that is offline."""
        if data_dir.drive is None:
            return None
        return self.open_file(data_dir.directory, data_dir.drive_id, is_new=is_new)

    def open_file(self, directory: Path, drive: DriveId, *, is_new: bool) -> ReplicaStore | None:
        """Open the catalog file in a drive's directory, or create it if `is_new`. Return None if the file is unusable.

        A drive whose catalog file has disappeared or is empty has forgotten its votes in leader elections. It must not rejoin
        under the same ID, so the drive monitor gives it a new ID and a new catalog. A file in a newer format, or one that fails
        to open for another reason, is left unchanged.
        """
        path = overlaid(directory / CATALOG_FILE_NAME)
        if not is_new and not (path.exists() and path.stat().st_size):
            path.unlink(missing_ok=True)
            _log.error("replica_store_gone", directory=str(directory.absolute()))
            self._unusable[drive] = CorruptRecord("the catalog file is missing")
            return None
        try:
            opening = partial(
                ReplicaStore,
                path,
                ReplicaId(drive),
                self._transport,
                on_report=self._host.on_report,
                on_failure=self._host.on_failure,
                kept_bytes=BALLAST_BYTES,
                permit=self.permit,
                allows_large_pages=self.allows_large_pages,
            )
            store = attempt(path, opening, ReplicaStore.discard)
        except (apsw.Error, ObjstoreError, OSError) as error:
            _log.error(
                "replica_store_unusable", directory=str(directory.absolute()), cause=str(error)
            )
            self._unusable[drive] = error
            return None
        store.stamp_by(self.stamp)
        store.start()
        return store
