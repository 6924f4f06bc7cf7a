"""The catalog replica stores on a node's drives: opened under their identity, and released before their files are reused."""

from __future__ import annotations

from typing import Final

import apsw
import structlog

from objstore.consensus import ReplicaId
from objstore.drives.directories import DataDirectory
from objstore.metadata.replicas.host import ReplicaHost
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.replicas.transport import LocalTransport
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import CorruptRecord, ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import DriveId
from objstore.sqlite.ballast import KEPT_BYTES

__all__ = ["ReplicaStores"]

_log: Final = structlog.get_logger("objstore.replicas")


class ReplicaStores:
    """The replica stores that `DriveMonitor` takes out of service and back."""

    def __init__(self, host: ReplicaHost, transport: LocalTransport) -> None:
        """No store is open at first."""
        self.stamp: Clock | None = None
        """Whose time entries have, where gateways are on other machines, too."""
        self._host = host
        self._transport = transport
        self._unusable: dict[DriveId, Exception] = {}
        self._left: dict[DriveId, ReplicaStore] = {}

    def join(self, site: DataDirectory, *, is_new: bool) -> None:
        """Take the store of a drive into the group; what it lacks of what the ring gives it, it copies."""
        store = self.open_store(site, is_new=is_new)
        if store is not None:
            self._host.add(store)

    def leave(self, drive: DriveId, cause: Exception) -> None:
        """Take the store of a drive out of service at once."""
        self._unusable.pop(drive, None)
        store = self._host.remove(ReplicaId(drive))
        if store is not None:
            store.abandon(cause)
            self._left[drive] = store

    def has_let_go(self, drive: DriveId) -> bool:
        """Tell whether nothing of a store that left is at work in its file any more."""
        store = self._left.get(drive)
        if store is None or store.is_over:
            self._left.pop(drive, None)
            return True
        return False

    def growth_bytes(self, drive: DriveId) -> int:
        """Return what the catalogue of a drive takes of it by itself; below zero where it has room for more."""
        stores = (store for store in self._host.stores if store.replica == ReplicaId(drive))
        return sum(store.growth_bytes for store in stores)

    def limit(self, drive: DriveId, *, lacks_room: bool) -> None:
        """Take note whether a drive has reached its reserve."""
        self._host.limit(ReplicaId(drive), lacks_room=lacks_room)

    def fault_of(self, drive: DriveId) -> Exception | None:
        """Return what is wrong with the store of a drive that is in service."""
        return self._unusable.get(drive) or self._host.fault_of(ReplicaId(drive))

    async def close(self) -> None:
        """Close all stores."""
        for store in self._host.stores:
            await store.close()

    def open_store(self, site: DataDirectory, *, is_new: bool) -> ReplicaStore | None:
        """Open the store of a site; None where it cannot be used.

        A drive that had a catalogue and has none any more, or an empty file, must not begin again under its name (trap T2); the
        watch renews it. A file of a newer version, or one that cannot be opened for any other reason, stays as it is.
        """
        path = site.directory / CATALOG_FILE_NAME
        if site.drive is None:
            return None
        if not is_new and not (path.exists() and path.stat().st_size):
            path.unlink(missing_ok=True)
            _log.error("replica_store_gone", directory=site.path)
            self._unusable[site.drive_id] = CorruptRecord("the catalog file is missing")
            return None
        try:
            store = ReplicaStore(
                path,
                ReplicaId(site.drive_id),
                self._transport,
                on_report=self._host.on_report,
                on_failure=self._host.on_failure,
                kept_bytes=KEPT_BYTES,
            )
        except (apsw.Error, ObjstoreError, OSError) as error:
            _log.error("replica_store_unusable", directory=site.path, cause=str(error))
            self._unusable[site.drive_id] = error
            return None
        store.stamp_by(self.stamp)
        store.start()
        return store
