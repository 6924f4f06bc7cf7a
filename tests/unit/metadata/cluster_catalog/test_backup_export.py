"""Partition export from the leader of a replicated catalog."""

from __future__ import annotations

import asyncio
from contextlib import closing

import apsw
import msgspec
import pytest

from objstore.metadata import partitioning
from objstore.metadata.cluster_catalog import backup_export as export
from objstore.metadata.cluster_catalog.backup_export import EXPORT_PARTITION, ExportRequest
from objstore.metadata.sqlite.partition_rows import Slice
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import CorruptRecord, Unavailable
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.node_group import Link, make_small, open_nodes

BUCKET = bucket_record()


class Exporter:
    """A client of the partition that holds the bucket."""

    def __init__(self, group):
        self.group = group
        self.kit = CommandKit(BUCKET.bucket_id)
        (self.partition,) = partitioning.partitions_of(BUCKET.bucket_id, 1)

    @property
    def leader(self):
        return self.group.leader(self.partition)

    async def put(self, key):
        await self.group.nodes[0].catalog.submit(BUCKET, key, self.kit.put(key, b"data"))

    async def page(self, node, token=""):
        request = ExportRequest(self.partition, token)
        return await EXPORT_PARTITION.call(Link(node), request, framed_bytes_max=0)

    async def keys(self, node, page):
        """Return the keys in a page and in those that follow it."""
        slices = []
        while page.token:
            slices += [msgspec.msgpack.decode(data, type=Slice) for data in page.slices]
            page = await self.page(node, page.token)
        return [row[0] for piece in slices if piece.table == "objects" for row in piece.rows]


@pytest.fixture
def run(tmp_path, monkeypatch):
    make_small(monkeypatch)
    monkeypatch.setattr(export, "PAGE_BYTES", 1)

    async def play(scenario):
        async with asyncio.timeout(300), open_nodes(tmp_path) as group:
            client = Exporter(group)
            fields = {"op_id": client.kit.next_id(), "at": client.kit.at}
            await group.nodes[0].catalog.submit_all(BUCKET, OpenShard, **fields)
            await client.put(b"before")
            while not group.is_settled(1):  # noqa: ASYNC110 - no event covers all nodes
                await asyncio.sleep(0.01)
            await scenario(client, client.leader)

    return lambda scenario: asyncio.run(play(scenario))


def test_all_export_pages_come_from_the_read_transaction_opened_at_the_first_request(run):
    async def scenario(client, leader):
        first = await client.page(leader)
        await client.put(b"later")
        assert await client.keys(leader, first) == [b"before"]
        assert await client.keys(leader, await client.page(leader)) == [b"before", b"later"]

    run(scenario)


def test_export_from_follower_or_isolated_leader_fails(run):
    async def scenario(client, leader):
        with pytest.raises(Unavailable):
            await client.page(next(node for node in client.group.nodes if node is not leader))
        leader.cut()
        with pytest.raises(Unavailable):
            await client.page(leader)

    run(scenario)


def test_export_abandoned_by_client_is_closed(run, monkeypatch):
    monkeypatch.setattr(export, "IDLE_S", 0)

    async def scenario(client, leader):
        first = await client.page(leader)
        await asyncio.sleep(0.01)
        with pytest.raises(Unavailable, match="expired"):
            await client.page(leader, first.token)

    run(scenario)


def test_export_of_damaged_row_fails_and_marks_the_replica_unreadable(run):
    async def scenario(client, leader):
        with closing(apsw.Connection(str(leader.host.at(client.partition).path))) as connection:
            connection.set_busy_timeout(60_000)
            connection.execute("UPDATE inline SET data=x'00'")
        with pytest.raises(CorruptRecord, match="checksum"):
            await client.keys(leader, await client.page(leader))
        assert leader.host.statistics(set()).states["unreadable"] == 1

    run(scenario)
