"""The catalogue's part on the drives of a node of a cluster."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from objstore.drive_management.directories import DataDirectory
from objstore.metadata.cluster_catalog.assembly import CatalogNode
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.node_management.local.replicas import STORES, LocalReplicas
from tests.kit.fakes.memory_etcd import MemoryEtcd


def test_a_catalogue_that_was_begun_is_not_begun_again(tmp_path):
    """The control store remembers it where the drive does not: an empty replica would have forgotten what it promised."""

    async def scenario():
        etcd = MemoryEtcd()
        site = DataDirectory(tmp_path, "drive", drive=object())
        for is_known in (False, True):
            node = CatalogNode(etcd, "n", (), lambda _node: False)
            replicas = LocalReplicas(
                node,
                etcd,
                SimpleNamespace(listed=[site], clock=None),
                PackingPermit(is_granted=True),
            )
            stores = await replicas.open()
            assert [store.replica for store in stores] == ([] if is_known else ["drive"])
            assert (replicas.fault_of("drive") is not None) is is_known
            for store in stores:
                await store.close()
            assert STORES + "drive" in etcd.items
            (tmp_path / CATALOG_FILE_NAME).unlink(missing_ok=True)

    asyncio.run(scenario())
