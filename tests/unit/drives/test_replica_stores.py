"""When a drive's catalogue may be opened under its name; the rest is in `test_replicas` and `test_drive_watch`."""

from __future__ import annotations

import asyncio

from objstore.drives.directories import DataDirectory
from objstore.drives.replica_stores import ReplicaStores
from objstore.metadata.replicas.host import ReplicaHost
from objstore.metadata.replicas.transport import LocalTransport
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.model.names import DriveId


def test_a_store_joins_leaves_and_is_missed_when_it_is_gone(tmp_path):
    """One that began anew under the same name would have forgotten its votes (trap T2)."""

    async def scenario():
        host = ReplicaHost({}, {})
        stores = ReplicaStores(host, LocalTransport())
        site = DataDirectory(tmp_path, DriveId("drive"), drive=object())
        stores.join(site, is_new=True)
        assert [store.replica for store in host.stores] == ["drive"]
        stores.leave(site.drive_id, DriveUnavailable("unplugged"))
        while not stores.is_released(site.drive_id):  # noqa: ASYNC110 - a thread ends
            await asyncio.sleep(0.01)
        (tmp_path / CATALOG_FILE_NAME).unlink()
        stores.join(site, is_new=False)
        assert host.stores == ()
        assert isinstance(stores.fault_of(site.drive_id), CorruptRecord)

    asyncio.run(scenario())
