"""The sweep's reference scan misses nothing in a replicated catalog whose rows, leaders and files change meanwhile.

The sweep would delete the data of a reference that it has missed.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import closing

import apsw
import msgspec
import pytest

from objstore.metadata.reference_scan import ReferenceScan, ScanProgress
from objstore.metadata.sqlite import reference_scan_by_page as reference_pages
from objstore.metadata.state_machine.commands import BeginSnapshot, OpenShard, SetVersioning
from objstore.model.objects import Versioning
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.hashed_keys import BUCKET, PARTITION, hashed, puts, submit
from tests.kit.catalogues.replica_group import open_group
from tests.needs import require
from tests.tiers import scaled

COUNT = 1_200
EVENTS_MAX = 40


class Story:
    def __init__(self, group, seed):
        self.group, self.numbers = group, random.Random(seed)
        self.kit = CommandKit(BUCKET.bucket_id)
        self.is_versioned = bool(seed % 2)
        self.markers = []
        self.progress = ScanProgress.start([PARTITION])
        self.restart_scan()

    async def fill(self):
        """Return the extents. Nothing collects garbage here, so each stays referenced."""
        kit, commands = self.kit, list(puts(self.kit, range(0, 2 * COUNT, 2)))
        await submit(self.group.catalog, [kit.make(OpenShard)])
        if self.is_versioned:
            await submit(
                self.group.catalog, [kit.make(SetVersioning, versioning=Versioning.ENABLED)]
            )
        await submit(self.group.catalog, commands)
        await self.delete(200)
        snapshot = kit.make(BeginSnapshot, snapshot=1, name="first", holds_writes=False)
        if self.numbers.random() < 0.5:
            await submit(self.group.catalog, [snapshot])
        self.checkpoint("RESTART")
        return {command.version.body.extent for command in commands} - {None}

    async def put(self):
        await submit(self.group.catalog, puts(self.kit, self.numbers.sample(range(2 * COUNT), 12)))

    async def delete(self, count=12):
        """Neighboring keys go, so that pages are merged and freed."""
        keys, first = sorted(map(hashed, range(0, 2 * COUNT, 2))), self.numbers.randrange(COUNT)
        commands = [self.kit.delete(key) for key in keys[first : first + count]]
        await submit(self.group.catalog, commands)
        self.markers += commands * self.is_versioned

    async def undelete(self):
        self.numbers.shuffle(self.markers)
        chosen, self.markers = self.markers[:8], self.markers[8:]
        commands = (self.kit.delete_version(one.key, one.marker.version_id) for one in chosen)
        await submit(self.group.catalog, commands)

    def checkpoint(self, mode="PASSIVE"):
        for path in self.group.directory.glob("*/catalog.sqlite"):
            with closing(apsw.Connection(str(path))) as connection:
                connection.set_busy_timeout(60_000)
                connection.pragma("wal_checkpoint", mode)

    async def change_leader(self):
        await self.group.keeper._assign({PARTITION: self.numbers.choice(self.group.names)})

    async def restart_replica(self):
        name = self.numbers.choice(self.group.names)
        await self.group.keeper.remove(name).close()
        await self.put()
        self.group.keeper.add(self.group.open(name))

    def restart_scan(self):
        catalog, saved = self.group.catalog, msgspec.msgpack.encode(self.progress)
        self.progress = msgspec.msgpack.decode(saved, type=ScanProgress)
        self.scan = ReferenceScan(catalog, self.progress, all_extents=catalog.references)

    async def disturb(self):
        common = [self.put, self.delete, self.undelete, self.checkpoint]
        rare = [self.change_leader, self.change_leader, self.restart_replica, self.restart_scan]
        if (result := self.numbers.choice(common * 6 + rare)()) is not None:
            await result


@pytest.mark.parametrize("seed", range(scaled(6, 100)))
def test_no_reference_is_missed(tmp_path, monkeypatch, seed):
    require("descriptors")
    monkeypatch.setattr(reference_pages, "ROWS_MIN", 1)
    monkeypatch.setattr(reference_pages, "STEP_PAGES_MAX", 4)
    monkeypatch.setattr(reference_pages, "_SUBTREES", 1 << seed % 7)
    monkeypatch.setattr("objstore.sqlite.direct_page_reads._READ_BYTES_MAX", 4096)

    async def run():
        async with open_group(tmp_path) as group:
            story, found, events_count = Story(group, seed), set(), 0
            expected, has_read_pages = await story.fill(), False
            while story.scan.has_work:
                found |= {reference.extent for _, reference in await story.scan.read()}
                has_read_pages |= bool(story.progress.attempts)
                if events_count < EVENTS_MAX:
                    events_count += 1
                    await story.disturb()
        assert has_read_pages
        assert story.progress.is_at_end
        assert expected <= found

    asyncio.run(run())
