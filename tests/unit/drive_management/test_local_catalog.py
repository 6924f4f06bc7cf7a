"""The replicated catalog of a standalone node: bootstrap, reopening, drive loss and ring changes."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing

import apsw
import msgspec
import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.local_catalog import NodeReplicas
from objstore.metadata.partitioning import PARTITIONS_COUNT, partitions_of
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, FORMAT_VERSION
from objstore.metadata.state_machine.commands import OpenShard
from objstore.metadata.unreplicated.writer import CatalogWriter
from objstore.model.errors import CorruptRecord, DriveUnavailable, UnknownFormat
from objstore.model.names import DriveId, PartitionId
from objstore.placement import Ring
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.waiting import until

BUCKET = bucket_record()
(PARTITION,) = partitions_of(BUCKET.bucket_id, BUCKET.spread)
KIT = CommandKit(BUCKET.bucket_id)


@pytest.fixture
def sites(tmp_path):
    """Three directories with drives in service."""
    made = []
    for number in range(3):
        directory = tmp_path / f"d{number}"
        directory.mkdir()
        made.append(DataDirectory(directory, DriveId(f"drive-{number}"), drive=object()))
    return made


@asynccontextmanager
async def opened(sites, *, fresh=()):
    """Open the replica stores and run their local coordinator."""
    async with SqliteControlStore.open(sites[0].directory.parent / "control.sqlite") as control:
        replicas = NodeReplicas(control)
        replicas.coordinator.retry_timeout_s = replicas.catalog.retry_timeout_s = (
            600.0  # a busy test machine must not cause timeouts
        )
        await replicas.open(sites, fresh=fresh)
        keeping = asyncio.create_task(replicas.coordinator.run())  # noqa: TID251 - cancelled in the `finally` block
        try:
            yield replicas, control
        finally:
            keeping.cancel()
            await asyncio.gather(keeping, return_exceptions=True)
            await replicas.close()


async def write(replicas, body):
    await replicas.catalog.submit(BUCKET, b"k", KIT.put(b"k", body))


async def found(replicas):
    return (await replicas.catalog.find(BUCKET, b"k")).version.body.data


async def open_bucket(replicas):
    await replicas.catalog.submit_all(BUCKET, OpenShard, op_id=KIT.next_id(), at=KIT.at)


async def bootstrap(sites):
    """Bootstrap the catalog and write one object."""
    async with opened(sites) as (replicas, _):
        await open_bucket(replicas)
        await write(replicas, b"1")


def test_restart_reopens_the_catalog_without_a_second_bootstrap(sites):
    """A second bootstrap would create empty voters (trap T2)."""

    async def scenario():
        await bootstrap(sites)
        async with opened(sites) as (replicas, control):
            assert await found(replicas) == b"1"
            await until(
                lambda: replicas.coordinator.statistics().states["leader"] == PARTITIONS_COUNT
            )
            assert replicas.coordinator.statistics().states["offline"] == 0
            assert len(await control.list("rings/metadata/")) == 1

    asyncio.run(scenario())


@pytest.mark.parametrize("is_left_empty", [False, True])
def test_lost_catalog_file_is_not_recreated_under_the_same_replica_id(sites, is_left_empty):
    """An empty replica with a voter's ID would have forgotten its promises (trap T2). The others keep serving."""

    async def scenario():
        await bootstrap(sites)
        path = sites[0].directory / CATALOG_FILE_NAME
        path.unlink()
        if is_left_empty:
            path.touch()
        async with opened(sites) as (replicas, _):
            assert isinstance(replicas.fault_of(sites[0].drive_id), CorruptRecord)
            assert not path.exists()
            assert await found(replicas) == b"1"
            await write(replicas, b"2")
            assert await found(replicas) == b"2"

    asyncio.run(scenario())


def test_catalog_file_in_newer_format_is_left_unchanged(sites):
    """Starting an older release by mistake must lose nothing."""

    async def scenario():
        await bootstrap(sites)
        path = sites[1].directory / CATALOG_FILE_NAME
        with closing(apsw.Connection(str(path))) as connection:
            connection.execute(f"PRAGMA user_version={FORMAT_VERSION + 1}")
        before = path.read_bytes()
        async with opened(sites) as (replicas, _):
            assert isinstance(replicas.fault_of(sites[1].drive_id), UnknownFormat)
            assert await found(replicas) == b"1"
        assert path.read_bytes() == before

    asyncio.run(scenario())


def test_unreplicated_catalog_is_copied_to_added_directories(sites):
    """The new replicas then become voters."""

    async def scenario():
        writer = CatalogWriter(
            sites[0].directory / CATALOG_FILE_NAME, on_fatal=lambda error: pytest.fail(str(error))
        )
        writer.start()
        fields = {"op_id": KIT.next_id(), "at": KIT.at, "bucket_id": BUCKET.bucket_id}
        await writer.submit(PARTITION, OpenShard(**fields))
        await writer.submit(PARTITION, KIT.put(b"k", b"old"))
        await writer.close()
        async with opened(sites) as (replicas, _):
            assert await found(replicas) == b"old"
            await until(lambda: not replicas.coordinator.unaligned())
            replicas.leave(sites[0].drive_id, DriveUnavailable("gone"))
            assert await found(replicas) == b"old"

    asyncio.run(scenario())


def test_catalog_replica_of_an_offline_drive_can_rejoin_once_its_old_database_connection_is_closed(
    sites,
):
    """Two writers of one file would corrupt it."""

    async def scenario():
        await bootstrap(sites)
        async with opened(sites) as (replicas, _):
            data_dir = sites[0]
            replicas.leave(data_dir.drive_id, DriveUnavailable("unmounted"))
            await write(replicas, b"2")
            await until(lambda: replicas.is_released(data_dir.drive_id))
            replicas.join(data_dir, is_new=False)
            assert replicas.fault_of(data_dir.drive_id) is None
            for other in sites[1:]:
                replicas.leave(other.drive_id, DriveUnavailable("unmounted"))
                await until(lambda other=other: replicas.is_released(other.drive_id))
                assert await found(replicas) == b"2"
                replicas.join(other, is_new=False)
            await write(replicas, b"3")
            assert await found(replicas) == b"3"

    asyncio.run(scenario())


def test_metadata_ring_update_keeps_the_drives_of_other_nodes(sites):
    """Otherwise each starting node would take all partitions."""

    async def scenario():
        async with opened(sites) as (replicas, control):
            drives = [data_dir.drive_id for data_dir in sites]
            own, others = {"": drives}, {"n2": ["x1", "x2"], "n3": ["y1"]}
            for node, names in (own | others).items():
                for drive in names:
                    data = msgspec.json.encode(DriveRecord(drive, "/mnt/1", node=node))
                    await control.put(DRIVES + drive, data)
            await replicas.place([*drives, *(name for names in others.values() for name in names)])
            await replicas.place(drives[:2])
            ring = Ring.decode((await control.list("rings/metadata/"))[-1].value)
            nodes = {member.drive: member.node for member in ring.members}
            assert nodes == {drives[0]: "", drives[1]: "", "x1": "n2", "x2": "n2", "y1": "n3"}
            assert all(
                {nodes[drive] for drive in ring.homes(number)} == {"", "n2", "n3"}
                for number in map(PartitionId, range(PARTITIONS_COUNT))
            )

    asyncio.run(scenario())


def test_metadata_ring_is_republished_only_if_the_drives_change(sites):
    """Each ring version moves replicas, and only those for the new drive may move."""

    async def scenario():
        async with opened(sites) as (replicas, control):
            drives = [data_dir.drive_id for data_dir in sites]
            await replicas.place(list(reversed(drives)))
            assert len(await control.list("rings/metadata/")) == 1
            await replicas.place([*drives, DriveId("drive-3")])
            first, second = (
                Ring.decode(item.value) for item in await control.list("rings/metadata/")
            )
            assert (first.version, second.version) == (1, 2)
            moved = sum(
                len(set(second.homes(number)) - set(first.homes(number)))
                for number in map(PartitionId, range(PARTITIONS_COUNT))
            )
            assert moved <= 1.05 * PARTITIONS_COUNT * 3 / 4

    asyncio.run(scenario())
