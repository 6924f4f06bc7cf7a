"""Opening a drive's replica store under its ID. `test_local_catalog` and `test_monitor` cover the rest."""

from __future__ import annotations

import asyncio

from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.replica_stores import ReplicaStores
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.metadata.replicas.transfer.transport import LocalTransport
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.model.names import DriveId


def test_catalog_replica_whose_file_was_deleted_does_not_rejoin(tmp_path):
    """An empty store under the same ID would have forgotten its promises (trap T2)."""

    async def scenario():
        host = ReplicaHost({}, {})
        stores = ReplicaStores(host, LocalTransport(), PackingPermit(is_granted=True))
        data_dir = DataDirectory(tmp_path, DriveId("drive"), drive=object())
        stores.join(data_dir, is_new=True)
        assert [store.replica for store in host.stores] == ["drive"]
        stores.leave(data_dir.drive_id, DriveUnavailable("unplugged"))
        while not stores.is_released(data_dir.drive_id):  # noqa: ASYNC110 - waits for a thread to end
            await asyncio.sleep(0.01)
        (tmp_path / CATALOG_FILE_NAME).unlink()
        stores.join(data_dir, is_new=False)
        assert host.stores == ()
        assert isinstance(stores.fault_of(data_dir.drive_id), CorruptRecord)

    asyncio.run(scenario())
