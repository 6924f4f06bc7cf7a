"""The remedies for unrecoverable objects: overwriting and deleting them works, and ends every alarm."""

from __future__ import annotations

import base64
import hashlib
from contextlib import closing
from random import Random

import anyio
import apsw
import pytest
from msgspec.structs import replace

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.restoring.restore import restore_backup
from objstore.integrity.scrub import service, throttle
from objstore.integrity.store_check import check_store
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.records import VERSION_CODEC
from objstore.storage.format import PREFIX_BYTES
from tests.kit.clients.scrub import ScrubClient
from tests.kit.machines import corruptions as damage
from tests.kit.s3_twin.arena import quick_directory

BODY = Random(1).randbytes(200_000)
KEYS = ("extent", "inline", "multipart", "part", "shard", "part-shard")


class Store:
    """A store that persists between the stories that run on it."""

    def __init__(self, opener, folder, count):
        self.opener, self.folder = opener, folder
        self.directories = [folder / f"d{number}" for number in range(count)]
        self.starts = 0

    def play(self, story):
        async def main():
            async with self.opener(*self.directories) as web:
                self.starts += 1
                web.clock.at += self.starts * 10_000
                client = ScrubClient(web)
                result = await story(web, client)
                await client.replicated(self.directories)
                return result

        return anyio.run(main)

    def sql(self, statement, *values):
        """Run a statement on every replica, and return the rows of the last."""
        for directory in self.directories:
            with closing(apsw.Connection(str(directory / "catalog.sqlite"))) as connection:
                rows = connection.execute(statement, values).fetchall()
        return rows

    def damage_record(self, table, column, value):
        """Damage a record in every replica, each in another place."""
        for number, directory in enumerate(self.directories):
            with closing(apsw.Connection(str(directory / "catalog.sqlite"))) as connection:
                where = f"WHERE {column}=?"
                record = bytearray(
                    connection.execute(f"SELECT record FROM {table} {where}", (value,)).get
                )
                record[-1 - number] ^= 1
                connection.execute(f"UPDATE {table} SET record=? {where}", (bytes(record), value))

    def damage_shards(self, name):
        (row,) = [row for row in damage.catalog_rows(self.directories[0]) if row.name == name]
        for path in damage.shard_files(self.directories, row.data_id):
            damage.flip(path, PREFIX_BYTES)


@pytest.fixture
def make_store(opener, monkeypatch):
    monkeypatch.setattr(throttle, "_BUSY_PERCENT", 100)
    monkeypatch.setattr(throttle, "_POLL_S", 0.01)
    monkeypatch.setattr(service._Scrubber, "interval_s", 0.02)
    with quick_directory() as folder:
        yield lambda count=1: Store(opener, folder, count)


def write_and_damage(store, prepare):
    """Give each of `KEYS` another kind of damage. The object `twin` has the size of the multipart objects."""

    async def write(web, client):
        await prepare(web, client)
        await client.put("extent", BODY)
        await client.put("inline", b"small")
        uploads = {
            key: await client.upload(key, BODY)
            for key in ("multipart", "part", "part-shard", "twin")
        }
        return uploads, await client.put("shard", BODY)

    uploads, version_id = store.play(write)
    store.damage_shards(("shard", version_id))
    store.damage_shards(uploads["part-shard"])
    for key in (b"extent", b"inline", b"multipart"):
        store.damage_record("objects", "key", key)
    store.damage_record("parts", "upload_id", uploads["part"])


async def nothing(_web, _client):
    pass


async def enable_versioning(_web, client):
    await client.enable_versioning()


async def enable_window(_web, client):
    await client.call("PUT", "restore-window", {"bucket": "box", "seconds": 86_400})


async def assert_quiet(client):
    result = await client.run()
    assert (result["result"], result["unrecoverable"]) == ("complete", 0)
    assert await client.unrecoverable() == []
    assert (await client.call("GET", "cluster"))["problems"] == {}


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.system)])
def test_damaged_records_can_be_removed_and_leave_nothing_behind(make_store, count):
    store = make_store(count)
    write_and_damage(store, nothing)
    upload_id = store.play(lambda _web, client: client.upload("open", BODY, is_open=True))
    store.damage_record("uploads", "upload_id", upload_id)
    store.damage_record("parts", "upload_id", upload_id)

    async def remove(web, client):
        if count > 1:  # Replicas must first agree that none of them has the records.
            assert (await client.run())["unrecoverable"] == len(KEYS) + 1
        assert (await web.ask("GET", "/box/extent")).status == 500
        assert (await web.ask("GET", "/box", [("uploads", "")])).element("UploadId") == upload_id
        assert (await web.ask("DELETE", "/box/open", [("uploadId", upload_id)])).status == 204
        for key in KEYS[::2]:
            await client.put(key, b"new")
        for key in KEYS:
            assert (await web.ask("DELETE", f"/box/{key}")).status == 204
        assert (await web.ask("GET", "/box/twin")).body == BODY
        assert (await web.ask("DELETE", "/box/twin")).status == 204
        await assert_quiet(client)

    async def delete_bucket(web, client):
        await client.until(lambda _: not store.sql("SELECT 1 FROM gc"))
        assert (await web.ask("DELETE", "/box")).status == 204

    store.play(remove)
    assert store.sql(
        "SELECT total(objects + versions + size_bytes + uploads + part_bytes) FROM shards"
    ) == [(0,)]
    assert store.sql("SELECT 1 FROM parts UNION ALL SELECT 1 FROM inline") == []
    assert check_store(store.directories).is_whole
    store.play(delete_bucket)


@pytest.mark.parametrize(
    ("prepare", "count"),
    [
        (enable_versioning, 1),
        (enable_window, 1),
        pytest.param(enable_versioning, 3, marks=pytest.mark.system),
        pytest.param(enable_window, 3, marks=[pytest.mark.system, pytest.mark.extended]),
    ],
)
def test_damage_that_the_bucket_keeps_stops_alarming_when_it_is_dealt_with(
    make_store, prepare, count
):
    store = make_store(count)
    write_and_damage(store, prepare)
    assert len(check_store(store.directories).unreadable) == len(KEYS)

    async def deal(web, client):
        assert (await client.run())["unrecoverable"] == len(KEYS)
        web.clock.at += 1000
        for key in KEYS[::2]:
            await client.put(key, b"other content")
        for key in KEYS[1::2]:
            assert (await web.ask("DELETE", f"/box/{key}")).status == 204
        web.clock.at += 1000
        await client.replicated(store.directories)
        await assert_quiet(client)
        assert (await client.run())["found"] == 0

    store.play(deal)
    checked = check_store(store.directories)
    assert (checked.is_whole, len(checked.superseded)) == (True, len(KEYS)), list(checked.lines())
    backup = create_backup(store.directories, Request(store.folder / "backups"))
    assert (backup.manifest.is_complete, len(backup.manifest.superseded)) == (True, len(KEYS))
    restored = restore_backup(backup.folder, [store.folder / f"r{n}" for n in range(count)])
    assert (restored.unreadable, restored.warnings, len(restored.superseded)) == ([], [], len(KEYS))
    with closing(CatalogReader(store.directories[0] / "catalog.sqlite")) as reader:
        swept = [reader.references(partition, None, 100)[0] for partition in reader.partitions()]
    assert sum(map(len, swept)) >= 4


@pytest.mark.parametrize("prepare", [enable_versioning, enable_window])
def test_damage_that_is_found_after_an_overwrite_alarms_until_it_is_dismissed(make_store, prepare):
    store = make_store()
    write_and_damage(store, prepare)

    async def alarm(web, client):
        for _ in range(2):
            for key in KEYS:
                await client.put(key, b"other content")
            web.clock.at += 1000
            assert (await client.run())["unrecoverable"] == len(KEYS)
            web.clock.at += 1000
        assert sorted(one["key"] for one in await client.unrecoverable()) == sorted(KEYS)

    async def dismiss(_web, client):
        for key in (*KEYS, "twin"):
            response = await client.call("POST", "scrub/dismiss", {"bucket": "box", "key": key})
            assert ("code" in response) == (key == "twin")
        await assert_quiet(client)

    store.play(alarm)
    assert len(
        create_backup(store.directories, Request(store.folder / "to")).manifest.unreadable
    ) == len(KEYS)
    store.play(dismiss)
    assert check_store(store.directories).is_whole


def test_the_window_releases_damaged_versions(make_store):
    store = make_store()
    write_and_damage(store, enable_window)

    async def story(web, client):
        for key in (*KEYS, "twin"):
            assert (await web.ask("DELETE", f"/box/{key}")).status == 204
        await client.call("PUT", "restore-window", {"bucket": "box", "seconds": 0})
        assert (await web.ask("DELETE", "/box")).status == 204

    store.play(story)
    assert store.sql("SELECT 1 FROM versions UNION ALL SELECT 1 FROM parts") == []


def test_a_damaged_noncurrent_version_alarms_until_its_content_is_uploaded_again(make_store):
    store = make_store()

    async def write(_web, client):
        await client.enable_versioning()
        return await client.put("key", BODY), await client.put("key", b"later")

    old, _ = store.play(write)
    store.damage_shards(("key", old))

    async def find(_web, client):
        for _ in range(2):
            assert (await client.run())["unrecoverable"] == 1

    store.play(find)
    assert check_store(store.directories).unreadable == [f"box/key (version {old})"]
    store.play(lambda _web, client: client.put("key", BODY))
    assert check_store(store.directories).is_whole


@pytest.mark.parametrize("column", ["record", "is_delete_marker"])
def test_damage_does_not_lift_an_object_lock(make_store, column):
    store = make_store()

    async def write(web, _client):
        await web.ask("PUT", "/vault", headers=[("x-amz-bucket-object-lock-enabled", "true")])
        digest = base64.b64encode(hashlib.md5(b"held").digest()).decode()
        headers = [("x-amz-object-lock-legal-hold", "ON"), ("content-md5", digest)]
        return (await web.ask("PUT", "/vault/key", headers=headers, body=b"held")).headers[
            "x-amz-version-id"
        ]

    version_id = store.play(write)
    if column == "record":
        store.damage_record("objects", "key", b"key")
    else:
        store.sql("UPDATE objects SET is_delete_marker=1")

    async def attempt(web, client):
        assert (await client.run())["unrecoverable"] == 1
        bypass = [("x-amz-bypass-governance-retention", "true")]
        response = await web.ask("DELETE", "/vault/key", [("versionId", version_id)], bypass)
        assert (response.status, b"damaged" in response.body) == (403, column == "record")
        web.clock.at += 1000
        await client.put("key", b"new", bucket="vault")
        await assert_quiet(client)

    store.play(attempt)
    assert check_store(store.directories).is_whole
    assert create_backup(store.directories, Request(store.folder / "to")).manifest.is_complete


@pytest.mark.parametrize("change", ["size=size+4096", "etag=CAST(x'ff' AS TEXT)", "owner='x'"])
def test_a_damaged_column_is_found_by_every_command_and_does_not_skew_the_usage(make_store, change):
    store = make_store()
    store.play(lambda _web, client: client.put("key", b"small"))
    store.sql(f"UPDATE objects SET {change}")
    assert check_store(store.directories).unreadable == ["box/key"]
    assert create_backup(store.directories, Request(store.folder / "to")).manifest.unreadable == (
        "box/key",
    )

    async def overwrite(_web, client):
        assert (await client.run())["unrecoverable"] == 1
        await client.put("key", b"new")
        await assert_quiet(client)

    store.play(overwrite)
    assert store.sql("SELECT total(size_bytes) FROM shards") == [(3,)]


def test_deleting_a_row_that_points_at_other_inline_data_spares_that_object(make_store):
    store = make_store()

    async def write(_web, client):
        await client.put("damaged", b"first")
        await client.put("innocent", b"other")

    store.play(write)
    store.sql("UPDATE objects SET inline_id=(SELECT max(id) FROM inline)")
    assert check_store(store.directories).unreadable == ["box/damaged"]

    async def delete(web, client):
        assert (await client.run())["unrecoverable"] == 1
        assert (await web.ask("GET", "/box/damaged")).status == 500
        assert (await web.ask("DELETE", "/box/damaged")).status == 204
        assert (await web.ask("GET", "/box/innocent")).body == b"other"
        await assert_quiet(client)

    store.play(delete)


def test_an_etag_from_another_store_is_not_damage(make_store):
    store = make_store()
    store.play(lambda _web, client: client.put("key", b"small"))
    ((record,),) = store.sql("SELECT record FROM objects")
    version = replace(VERSION_CODEC.decode(record), etag="0" * 32 + "-1")
    store.sql("UPDATE objects SET etag=?, record=?", version.etag, VERSION_CODEC.encode(version))
    assert check_store(store.directories).is_whole


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.system)])
def test_damaged_pieces_of_packed_records_are_repaired_or_can_be_removed(make_store, count):
    """The first object is damaged in every replica, and the next two in one. The last stays intact."""
    store, note = make_store(count), Random(2).randbytes(900).hex()
    keys = ("lost", "garbled", "missing", "intact")

    async def write(web, _client):
        await web.ask("PUT", "/box")
        for key in keys:
            await web.ask("PUT", f"/box/{key}", headers=[("x-amz-meta-note", note)], body=BODY)

    store.play(write)
    piece = 'WHERE "index"=1 AND partition=(SELECT CAST(substr(record,3,16) AS INTEGER) FROM objects WHERE key=?)'
    store.sql(f"UPDATE log SET payload=zeroblob(9) {piece}", b"lost")
    with closing(apsw.Connection(str(store.directories[0] / "catalog.sqlite"))) as connection:
        connection.execute(
            f"UPDATE log SET payload=zeroblob(length(payload)) {piece}", (b"garbled",)
        )
        connection.execute(f"DELETE FROM log {piece}", (b"missing",))
    assert not check_store(store.directories).is_whole
    lost = keys[: 3 if count == 1 else 1]

    async def remove(web, client):
        await client.run()
        assert {one["key"] for one in await client.unrecoverable()} == set(lost)
        for key in lost:
            assert (await web.ask("DELETE", f"/box/{key}")).status == 204
        for key in keys[len(lost) :]:
            assert (await web.ask("HEAD", f"/box/{key}")).headers["x-amz-meta-note"] == note
            await client.put(key, b"short")
        await assert_quiet(client)

    store.play(remove)
    assert store.sql("SELECT 1 FROM log") == []
    assert check_store(store.directories).is_whole
