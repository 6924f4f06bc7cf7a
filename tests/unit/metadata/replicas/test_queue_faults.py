"""Which replica is blamed if a read of the GC or repair queues fails. Such a read alternates between all catalog files."""

from __future__ import annotations

import asyncio

import apsw
import pytest

from objstore.metadata import partitioning
from objstore.metadata.replicas.hosting import damaged_replicas as trust
from tests.kit.catalogues.replica_group import open_group
from tests.kit.waiting import until

pytestmark = pytest.mark.usefixtures("tiny_layout")

QUEUE_READS = pytest.mark.parametrize(
    ("name", "arguments"),
    [("garbage", {"before_ms": 1, "limit": 1}), ("repairs", {"limit": 1})],
    ids=["garbage", "repairs"],
)


@pytest.fixture(autouse=True)
def _report_damage_at_once(monkeypatch):
    monkeypatch.setattr(trust, "SETTLED_S", 0.0)


def fail_read(*_arguments):
    """Raise the error that SQLite reports both for a damaged page and for a read that fails with EIO."""
    raise apsw.CorruptError("database disk image is malformed")


async def partition_outside_last_file(keeper):
    """Return a partition whose leader is in another file than that of the partition which a scan reaches last."""
    partitions = range(partitioning.PARTITIONS_COUNT)
    await until(lambda: all(map(keeper.is_serving, partitions)))
    await until(lambda: len({keeper.at(partition) for partition in partitions}) > 1)
    last_store = keeper.at(partitions[-1])
    return next(partition for partition in partitions if keeper.at(partition) is not last_store)


@QUEUE_READS
def test_a_failed_drive_takes_no_other_catalog_out_of_service(
    tmp_path, monkeypatch, name, arguments
):
    async def scenario():
        async with open_group(tmp_path) as group:
            keeper = group.keeper
            failed = keeper.at(await partition_outside_last_file(keeper))
            monkeypatch.setattr(failed.reader, "_execute", fail_read)
            assert await getattr(group.catalog, name)(**arguments) == []
            faulty = [replica for replica in group.names if keeper.fault_of(replica)]
            assert faulty == [failed.replica]

    asyncio.run(scenario())


@QUEUE_READS
def test_a_damaged_queue_marks_only_its_own_replica(tmp_path, monkeypatch, name, arguments):
    async def scenario():
        async with open_group(tmp_path) as group:
            keeper = group.keeper
            damaged = await partition_outside_last_file(keeper)
            store = keeper.at(damaged)
            read_intact = getattr(store.reader, name)

            def read(partition, *terms):
                if partition == damaged:
                    fail_read()
                return read_intact(partition, *terms)

            monkeypatch.setattr(store.reader, name, read)
            assert await getattr(group.catalog, name)(**arguments) == []
            for replica in group.names:
                expected = [damaged] if replica == store.replica else []
                assert keeper.unreadable_in(replica) == expected

    asyncio.run(scenario())
