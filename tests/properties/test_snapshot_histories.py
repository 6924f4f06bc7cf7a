"""Random catalog commands and snapshots, against a model that copies a dictionary for each snapshot."""

from __future__ import annotations

import os
from collections import Counter
from contextlib import closing
from random import Random
from types import SimpleNamespace

import anyio
import pytest
from msgspec.structs import replace

from objstore.metadata import listing
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite import snapshot_reads
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.row_verifier import TABLES, RowVerifier, Scope, Verified
from objstore.metadata.state_machine import snapshots
from objstore.metadata.state_machine.commands import (
    ApplyLifecycle,
    ApplySettings,
    BeginSnapshot,
    DropSnapshot,
    MergeVersion,
    MoveShards,
    OpenShard,
    SetVersioning,
)
from objstore.metadata.state_machine.records import EXTENT_CODEC
from objstore.metadata.unreplicated.transaction import Transactor
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import NoSuchSnapshot, ObjstoreError
from objstore.model.merge import Origin
from objstore.model.objects import ExtentBody, Misplaced, Versioning
from objstore.model.restore_window import RestoreWindow
from objstore.observability.catalog_stats import CatalogStats
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.s3_twin.arena import quick_directory

BUCKET = bucket_record()
(PARTITION,) = partitions_of(BUCKET.bucket_id, 1)
KEYS = [b"a", b"d/1", b"d/2", b"e/1", b"z"]
HISTORIES = int(os.environ.get("OBJSTORE_SNAPSHOT_HISTORIES", "12"))


class World:
    def __init__(self, connection, reader, random):
        self.connection, self.reader, self.random = connection, reader, random
        self.transactor = Transactor(connection, CatalogStats())
        self.catalog = SqlCatalog([SimpleNamespace(reader=reader, writer=None)])
        self.kit = CommandKit(BUCKET.bucket_id)
        self.frozen, self.dropping, self.extents = {}, set(), {}
        self.revision = 0

    def run(self, command):
        self.kit.at += 10
        (answer,) = self.transactor.run([(PARTITION, command)])
        return answer

    def submit(self, kind, **fields):
        answer = self.run(self.kit.make(kind, **fields))
        assert not isinstance(answer, ObjstoreError), answer
        return answer

    async def contents(self, snapshot=0):
        bucket = replace(BUCKET, snapshot=snapshot)
        found = {key: (await self.catalog.find(bucket, key)).version for key in KEYS}
        return {
            key: (
                one.key,
                one.version_id,
                one.etag,
                one.size,
                one.last_modified,
                identity(one.body),
            )
            for key, one in found.items()
            if one is not None and not one.is_delete_marker
        }

    async def version_ids(self, key):
        page = await self.catalog.list_versions(
            BUCKET, prefix=key, delimiter=b"", after=(b"", None), limit=100
        )
        return [row[8] for row in page.rows]

    async def put(self, key):
        self.run(self.kit.put(key, self.random.randbytes(self.random.randrange(1, 9))))

    async def put_extent(self, key):
        command = self.kit.put_extent(key, self.random.randrange(100, 200))
        self.extents[command.version.body.extent.data_id] = key, command.version.version_id
        self.run(command)

    async def delete(self, key):
        self.run(self.kit.delete(key))

    async def delete_version(self, key):
        if found := await self.version_ids(key):
            self.run(
                self.kit.delete_version(key, self.random.choice([found[0], *found[:2], found[-1]]))
            )

    async def merge(self, key):
        version = self.kit.version(key, self.random.randbytes(3), origin=Origin(False))
        version = replace(version, last_modified=self.kit.at + self.random.randrange(-300, 30))
        if self.random.random() < 0.3:
            version = replace(version, version_id="null")
        self.run(self.kit.make(MergeVersion, version=version))

    async def versioning(self, _):
        self.submit(SetVersioning, versioning=self.random.choice(list(Versioning)[1:]))

    async def window(self, _):
        self.revision += 1
        window = self.random.choice([None, RestoreWindow(1)])
        self.submit(ApplySettings, settings=BucketSettings(self.revision, restore_window=window))

    async def expire(self, _):
        for _, _, entry in await self.catalog.due(lane=0, until=2**62, limit=1000):
            if entry.kind == 3:
                named = {"key": entry.key, "entry_kind": 3, "entry_id": entry.id}
                self.submit(ApplyLifecycle, **named, now=2**61, marker_id="m")

    async def repair(self, _):
        """A repair addresses a version by the name that it had when the repair read it."""
        stored = self.stored_extents()
        for data_id in self.random.sample(sorted(stored), min(1, len(stored))):
            key, version_id = self.extents[data_id]
            misplaced = (Misplaced(0, 0, f"d{self.kit.at}"),)
            for name in (version_id, "null"):
                target = {"key": key, "version_id": name, "upload_id": None, "data_id": data_id}
                self.submit(MoveShards, **target, part=0, misplaced=misplaced)
            assert self.stored_extents()[data_id].misplaced == misplaced

    async def snapshot(self, _):
        snapshot = int(self.kit.at)
        self.submit(BeginSnapshot, snapshot=snapshot, name="", holds_writes=False)
        self.frozen[snapshot] = await self.contents()

    async def drop(self, _):
        if candidates := sorted({*self.frozen, *self.dropping}):
            snapshot = self.random.choice(candidates)
            self.frozen.pop(snapshot, None)
            self.dropping.add(snapshot)
            if self.submit(DropSnapshot, snapshot=snapshot).is_gone:
                self.dropping.remove(snapshot)
            with pytest.raises(NoSuchSnapshot):
                await self.contents(snapshot)

    def stored_extents(self):
        return {one.data_id: one for one in self.reader.extents(PARTITION, None, 10_000)[0]}

    async def check(self):
        live, stored = await self.contents(), self.stored_extents()
        for snapshot, frozen in self.frozen.items():
            view = replace(BUCKET, snapshot=snapshot)
            assert await self.contents(snapshot) == frozen
            assert all(len(one[-1]) != 16 or one[-1] in stored for one in frozen.values())
            start = {"prefix": b"", "limit": 10}
            page = await self.catalog.list_current(view, delimiter=b"", after=b"", **start)
            assert [(r[0], r[2], r[3], r[1]) for r in page.rows] == [
                (key, *one[2:5]) for key, one in frozen.items()
            ]
            page = await self.catalog.list_versions(
                view, delimiter=b"/", after=(b"", None), **start
            )
            assert page.common_prefixes == sorted({key[:2] for key in frozen if b"/" in key})
            assert [(r[0], r[8]) for r in page.rows] == [
                o[:2] for k, o in frozen.items() if b"/" not in k
            ]
            changed = [
                r[0] for r in (await self.catalog.list_changed(view, after=b"", **start)).rows
            ]
            assert len(changed) == len(set(changed))
            assert {key for key in KEYS if live.get(key) != frozen.get(key)} <= set(changed)
        retained = "SELECT total(size) FROM (SELECT DISTINCT retired_id, size FROM snapshot_entries WHERE retired_id!='')"
        assert (await self.catalog.usage(BUCKET)).snapshot_bytes == self.connection.execute(
            retained
        ).get

    def verify_rows(self):
        verifier = RowVerifier(self.connection, PARTITION)
        for table in (table for table in TABLES if table.is_of_bucket):
            rows = verifier.scan(Scope(table, 1, BUCKET.bucket_id))
            assert [row for row in rows if not isinstance(row.result, Verified)] == []

    async def delete_everything(self):
        while self.frozen or self.dropping:
            await self.drop(None)
        for key in KEYS:
            for version_id in await self.version_ids(key):
                self.run(self.kit.delete_version(key, version_id))
        await self.expire(None)


def identity(body):
    return body.extent.data_id if isinstance(body, ExtentBody) else body.data


@pytest.mark.parametrize("seed", range(HISTORIES))
def test_snapshots_never_change_and_their_deletion_frees_everything(seed, monkeypatch):
    monkeypatch.setattr(snapshots, "DROPPED_ENTRIES_MAX", 2)
    monkeypatch.setattr(snapshot_reads, "_REACH_MIN", -20)
    monkeypatch.setattr(listing, "_REACH_MAX", 21)
    random = Random(seed)
    steps = Counter(
        put=4, put_extent=4, delete=3, delete_version=6, merge=2, snapshot=3, drop=3, repair=1
    )
    steps.update(versioning=seed % 3 > 0, window=seed % 2, expire=seed % 2)

    async def play(world):
        world.submit(OpenShard)
        await world.snapshot(None)
        for step in random.choices(list(steps), list(steps.values()), k=120):
            await getattr(world, step)(random.choice(KEYS[: 2 + seed % 4]))
            await world.check()
        world.verify_rows()
        await world.delete_everything()

    with (
        quick_directory() as folder,
        closing(open_catalog_writer(folder / "c.sqlite")) as connection,
    ):
        connection.pragma("synchronous", "OFF")
        with closing(CatalogReader(folder / "c.sqlite")) as reader:
            world = World(connection, reader, random)
            anyio.run(play, world)
        for rows in (
            "objects",
            "inline",
            "snapshots",
            "snapshot_entries",
            "versions WHERE key!=x'ff00'",
        ):
            assert connection.execute(f"SELECT * FROM {rows}").fetchall() == []
        freed = [
            EXTENT_CODEC.decode(record).data_id
            for (record,) in connection.execute("SELECT record FROM gc")
        ]
        assert sorted(freed) == sorted(world.extents)
