"""Damage to data that several names or snapshots hold: all of them are reported, and no copy spreads it."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control.propagating_store import PropagatingStore
from objstore.integrity.scrub import service
from objstore.integrity.scrub.nodes import Nodes
from objstore.integrity.store_check import check_store
from objstore.model.errors import DriveUnavailable, Unavailable
from objstore.replication.drive_batches import DriveBatches
from objstore.service.object_data import linking, lost_data
from objstore.storage.format import PREFIX_BYTES
from objstore.storage.posix_drive import PosixDrive
from tests.http.test_damage_remedies import (
    BODY,
    KEYS,
    assert_quiet,
    enable_versioning,
    enable_window,
    make_store,
    nothing,
    write_and_damage,
)
from tests.kit.machines import corruptions as damage
from tests.kit.waiting import until

__all__ = ["make_store"]


async def copy(web, target, source, *headers, query=()):
    headers = [("x-amz-copy-source", source), ("x-amz-metadata-directive", "REPLACE"), *headers]
    return await web.ask("PUT", target, query, headers)


async def rename(web, target, source):
    return await web.ask("PUT", target, [("renameObject", "")], [("x-amz-rename-source", source)])


async def snapshot(client, name):
    return (await client.call("POST", "buckets/box/snapshots", {"name": name}))["id"]


async def listed(client):
    entries = await client.unrecoverable()
    return sorted((f"{one['bucket']}/{one['key']}", *one["snapshots"]) for one in entries)


def flip_all(paths):
    """A second call undoes the first. Each file is changed once, however many names it has."""
    for path in {path.stat().st_ino: path for path in paths}.values():
        content = bytearray(path.read_bytes())
        content[PREFIX_BYTES] ^= 1
        path.write_bytes(content)


def files_of(store, name):
    (row,) = [row for row in damage.catalog_rows(store.directories[0]) if row.name == name]
    return damage.shard_files(store.directories, row.data_id)


async def by_read(web, _client):
    assert (await web.ask("GET", "/box/source")).status == 500


async def by_scrub(_web, client):
    await client.run(bucket="box")


@pytest.mark.parametrize(
    ("find", "count"),
    [(by_read, 1), (by_scrub, 1), pytest.param(by_read, 3, marks=pytest.mark.system)],
)
def test_no_copy_of_unreadable_data_succeeds_until_it_is_readable(make_store, find, count):
    store = make_store(count)

    async def write(web, client):
        await client.put("source", BODY)
        await client.put("target", b"intact")
        await web.ask("PUT", "/other")
        assert (await copy(web, "/other/early", "/box/source")).status == 200
        return await snapshot(client, "first")

    first = store.play(write)
    files = files_of(store, ("source", "null"))
    flip_all(files)

    async def attempt(web, _client):
        upload_id = (await web.ask("POST", "/box/target", [("uploads", "")])).element("UploadId")
        part = [("partNumber", "1"), ("uploadId", upload_id)]
        responses = [
            await copy(web, "/box/target", "/box/source"),
            await copy(web, "/box/target", "/other/early"),
            await copy(web, "/box/source", "/box/source"),
            await copy(web, "/box/target", "/box/source", ("x-tigris-snapshot-version", first)),
            await copy(web, "/box/target", "/box/source", query=part),
            await rename(web, "/box/target", "source"),
        ]
        return [(one.status, b"damaged" in one.body) for one in responses]

    async def fail(web, client):
        assert await attempt(web, client) == [(500, True)] * 6
        assert (await web.ask("GET", "/box/target")).body == b"intact"
        assert await listed(client) == [("box/source", "first"), ("other/early",)]

    async def find_and_fail(web, client):
        await find(web, client)
        await fail(web, client)

    async def succeed(web, client):
        assert await attempt(web, client) == [(200, False)] * 6
        assert (await web.ask("GET", "/box/target")).body == BODY
        await assert_quiet(client)

    store.play(find_and_fail)
    store.play(fail)
    flip_all(files)
    store.play(succeed)


def with_unreadable_source(store):
    store.play(lambda _web, client: client.put("source", BODY))
    flip_all(files_of(store, ("source", "null")))
    return store


def test_a_failed_read_alarms_although_the_control_store_is_slow_and_then_fails(
    make_store, monkeypatch
):
    store, put, attempts = with_unreadable_source(make_store()), PropagatingStore.put, []

    async def unreliable_put(self, key, value, **options):
        if value == lost_data.NEW:
            attempts.append(key)
            if len(attempts) == 1:
                await asyncio.Event().wait()
            if len(attempts) == 2:
                raise Unavailable
        return await put(self, key, value, **options)

    async def story(web, client):
        await by_read(web, client)
        await until(lambda: listed(client))
        assert await listed(client) == [("box/source",)]

    monkeypatch.setattr(PropagatingStore, "put", unreliable_put)
    monkeypatch.setattr(lost_data, "_SAVE_S", 0.01)
    store.play(story)


@pytest.mark.parametrize(
    "call",
    [(PosixDrive, "ping"), (Nodes, "call"), (DriveBatches, "verify")],
    ids=lambda one: one[1],
)
def test_a_search_that_cannot_read_something_is_reported_and_repeated(
    make_store, monkeypatch, call
):
    store = with_unreadable_source(make_store())
    monkeypatch.setattr(service._DamageSearch, "interval_s", 0.01)

    async def fail(*_arguments):
        raise DriveUnavailable("the drive does not respond")

    async def story(web, client):
        with monkeypatch.context() as outage:
            outage.setattr(*call, fail)
            outage.setattr(service, "_SEARCH_WAIT_S", 0.2)
            await by_read(web, client)
            assert (await client.call("GET", "scrub/unrecoverable"))["is_searching"]
        await until(lambda: listed(client))
        assert await listed(client) == [("box/source",)]

    store.play(story)


def test_the_alarm_of_a_snapshot_survives_a_delete_that_a_follower_has_not_applied(
    make_store, monkeypatch
):
    store, survey = with_unreadable_source(make_store(3)), Nodes.survey
    monkeypatch.setattr(service._ScrubStatus, "interval_s", 600.0)

    def applied(found):
        return {d: sum(found.applied(d, p) for p in found.partitions()) for d in found.files}

    async def story(web, client):
        async def survey_and_delete(nodes):
            """All replicas are equally new in the result, and the first is a follower."""
            lag.setattr(Nodes, "survey", survey)
            before = await until(
                lambda: survey(nodes), accept=lambda found: len({*applied(found).values()}) == 1
            )
            for name in ("IDLE_S", "UNREAD_IDLE_S"):
                lag.setattr(f"objstore.metadata.replicas.store.{name}", 0.5)
            await web.ask("DELETE", "/box/source")
            order = sorted(before.files, key=applied(await survey(nodes)).get)
            return before._replace(files={drive: before.files[drive] for drive in order})

        await snapshot(client, "first")
        await by_read(web, client)
        await until(lambda: listed(client))
        with monkeypatch.context() as lag:
            lag.setattr(Nodes, "survey", survey_and_delete)
            assert await listed(client) == [("box/source", "first")]

    store.play(story)


@pytest.mark.parametrize("limit", ["MARKS_MAX", "COPY_SOURCE_BYTES_MAX"])
def test_data_is_read_if_it_is_too_large_to_copy_or_the_marks_are_full(
    make_store, monkeypatch, limit
):
    store = make_store()
    monkeypatch.setattr(lost_data if limit == "MARKS_MAX" else linking, limit, 0)
    store.play(lambda _web, client: client.put("source", BODY))
    files = files_of(store, ("source", "null"))
    flip_all(files)

    async def story(web, client):
        await by_read(web, client)
        assert (await rename(web, "/box/target", "source")).status == 500
        flip_all(files)
        assert (await rename(web, "/box/target", "source")).status == 200

    store.play(story)


@pytest.mark.parametrize("is_multipart", [False, True])
def test_a_link_to_the_same_data_does_not_supersede_a_version(
    make_store, is_multipart, monkeypatch
):
    store = make_store()
    monkeypatch.setattr("objstore.service.objects.linked_copies.MERGED_BYTES_MAX", 0)

    async def write(web, client):
        await client.enable_versioning()
        await (client.upload if is_multipart else client.put)("source", BODY)
        return (await copy(web, "/box/source", "/box/source")).headers["x-amz-version-id"]

    newer = store.play(write)
    flip_all(path for path in (store.directories[0] / "shards").rglob("*") if path.is_file())

    async def story(web, client):
        await by_read(web, client)
        assert await listed(client) == [("box/source",)] * 2
        await web.ask("DELETE", "/box/source", [("versionId", newer)])
        assert await listed(client) == [("box/source",)]

    store.play(story)


@pytest.mark.parametrize(
    ("prepare", "remedy"),
    [
        (nothing, "delete"),
        (nothing, "dismiss"),
        (enable_versioning, "delete"),
        (enable_window, "delete"),
    ],
)
def test_every_kind_of_damage_alarms_while_a_snapshot_holds_it(make_store, prepare, remedy):
    store = make_store()

    async def early_snapshot(web, client):
        await prepare(web, client)
        await snapshot(client, "before")

    write_and_damage(store, early_snapshot)
    expected = sorted((f"box/{key}", "one", "two") for key in KEYS)

    async def replace(web, client):
        await snapshot(client, "one")
        await snapshot(client, "two")
        await client.run()
        assert await listed(client) == expected
        for key in KEYS:
            assert (await copy(web, "/box/twin", f"/box/{key}")).status == 500
        web.clock.at += 1000
        for key in KEYS[::2]:
            await client.put(key, BODY)
        for key in KEYS[1::2]:
            await web.ask("DELETE", f"/box/{key}")
        web.clock.at += 1000
        await snapshot(client, "after")
        assert await listed(client) == expected
        assert (await client.run())["unrecoverable"] == len(KEYS)
        assert await listed(client) == expected
        windows = {one["is_in_window"] for one in await client.unrecoverable()}
        assert windows == {prepare is enable_window}

    async def end(_web, client):
        await client.call("DELETE", "buckets/box/snapshots/two")
        assert await listed(client) == [name[:2] for name in expected]
        if remedy == "delete":
            await client.call("DELETE", "buckets/box/snapshots/one")
        for key in KEYS if remedy == "dismiss" else ():
            await client.call("POST", "scrub/dismiss", {"bucket": "box", "key": key})
        assert await listed(client) == []
        await assert_quiet(client)

    store.play(replace)
    checked = check_store(store.directories)
    assert len(checked.unreadable) == len(KEYS)
    assert "    held by snapshot one, snapshot two" in checked.lines()
    store.play(end)
    assert check_store(store.directories).is_whole
