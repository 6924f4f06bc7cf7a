"""The scrub of a whole node: its commands, its schedule, and what it reports."""

from __future__ import annotations

import asyncio
import os
import shutil
from contextlib import closing
from random import Random

import anyio
import pytest
from structlog.testing import capture_logs

from objstore.integrity.scrub import (
    files,
    replacement,
    replicas,
    report,
    rows,
    run,
    service,
    shard_walk,
    throttle,
)
from objstore.integrity.scrub.local import LocalScrub
from objstore.integrity.scrub.state import read_state
from objstore.integrity.store_check import check_store
from objstore.metadata.sqlite.file import FORMAT, open_catalog_writer
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.errors import StorageFull
from objstore.model.objects import Extent, Scheme
from objstore.sqlite.format_versions import extend
from objstore.storage import shard_directory
from objstore.storage.format import CHUNK_BYTES, PREFIX_BYTES
from objstore.storage.posix_drive import PosixDrive
from tests.kit.clients.scrub import ScrubClient
from tests.kit.machines import corruptions as damage
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import until

BODY = Random(1).randbytes(200_000)
CODED = Random(2).randbytes(600_000)
DAY_MS = 86_400_000


@pytest.fixture(autouse=True)
def _unthrottled(monkeypatch):
    monkeypatch.setattr(throttle, "_BUSY_PERCENT", 100)
    monkeypatch.setattr(throttle, "_POLL_S", 0.01)
    monkeypatch.setattr(replacement, "_POLL_S", 0.1)
    monkeypatch.setattr(service._Scrubber, "interval_s", 0.02)


@pytest.fixture
def store(opener):
    """Return a function that runs a story on a store, and the store's directories. The store persists between stories."""
    with quick_directory() as folder:

        def make(count):
            directories = [folder / f"d{number}" for number in range(count)]

            def play(story, **storage):
                async def main():
                    async with opener(*directories, **storage) as web:
                        return await story(web, ScrubClient(web))

                return anyio.run(main)

            return play, directories

        yield make


@pytest.fixture
def on_verify(monkeypatch):
    """Give a list of coroutine functions, of which each batch of shard reads first runs one."""
    hooks, read_batch = [], PosixDrive.read_batch

    async def hooked(self, requests, depth):
        if hooks:
            await hooks.pop(0)()
        return await read_batch(self, requests, depth)

    monkeypatch.setattr(PosixDrive, "read_batch", hooked)
    return hooks


def counts(result):
    return result["result"], result["found"], result["repaired"], result["unrecoverable"]


def row_of(directory, key):
    return next(r for r in damage.catalog_rows(directory) if r.values.get("key") == key.encode())


def test_unrecoverable_objects_are_named_until_they_are_deleted_overwritten_or_healed(store):
    play, directories = store(1)
    keys = ["deleted", "healed", "overwritten"]

    async def write(_web, client):
        for key in keys:
            await client.put(key, BODY)
        await client.put("inline", b"small")
        await client.put("intact", BODY)
        return await client.upload("open", BODY, is_open=True), await client.upload("done", BODY)

    open_upload, _ = play(write)
    intact = row_of(directories[0], "intact").data_id
    (healed,) = damage.shard_files(directories, row_of(directories[0], "healed").data_id)
    for path in damage.shard_files(directories):
        if not path.name.startswith(intact):
            damage.flip(path, PREFIX_BYTES)
    damage.damage_row(directories[0], row_of(directories[0], "inline"), Random(1), "data")

    async def find(web, client):
        assert counts(await client.run()) == ("complete", 6, 0, 6)
        for key in ("deleted", "inline"):
            response = await web.ask("GET", f"/box/{key}")
            assert (response.status, response.code) == (500, "InternalError")
            assert "damaged and cannot be reconstructed" in response.element("Message")

    async def clear(web, client):
        listed = {one["key"]: one for one in await client.unrecoverable()}
        assert sorted(listed) == ["deleted", "done", "healed", "inline", "open", "overwritten"]
        assert (listed["open"]["version_id"], listed["open"]["upload_id"]) == ("", open_upload)
        assert (listed["done"]["bucket"], listed["done"]["version_id"]) == ("box", "null")
        assert "inline data does not match" in listed["inline"]["cause"]
        assert "6 damaged objects" in (await client.call("GET", "cluster"))["problems"]["scrub"]
        assert b"objstore_scrub_unrecoverable_objects 6.0" in web.node.metrics.exposition()[0]
        await web.ask("DELETE", "/box/deleted")
        await web.ask("DELETE", "/box/done")
        await web.ask("DELETE", "/box/open", [("uploadId", open_upload)])
        await client.put("overwritten", BODY)
        await client.put("inline", b"again")
        assert [one["key"] for one in await client.unrecoverable()] == ["healed"]
        damage.flip(healed, PREFIX_BYTES)
        assert counts(await client.run()) == ("complete", 0, 0, 0)
        assert await client.unrecoverable() == []
        assert (await client.call("GET", "cluster"))["problems"] == {}

    play(find)
    play(clear)


def test_the_list_is_bounded_and_a_damaged_page_makes_the_pass_incomplete(store, monkeypatch):
    play, directories = store(1)
    monkeypatch.setattr(report, "FINDINGS_MAX", 2)

    async def overflow(web, client):
        for number in range(3):
            await client.put(str(number), BODY)
        for path in damage.shard_files(directories):
            path.unlink()
        assert counts(await client.run()) == ("incomplete", 3, 0, 3)
        assert len(await client.unrecoverable()) == 2
        for number in range(3):
            await web.ask("DELETE", f"/box/{number}")
        assert await client.unrecoverable() == []
        await client.put("key-on-the-page", b"small")

    async def unreadable(_web, client):
        with capture_logs() as events:
            result = await client.run()
        names = [one["event"] for one in events]
        assert (names.count("scrub_running"), names.count("worker_failed")) == (1, 0)
        assert result["result"] == "incomplete"
        assert "the table objects cannot be read" in result["skipped"][0]
        assert result["skipped"][1].startswith("some shards of partition")
        assert {one["bucket"] for one in await client.unrecoverable()} == {"", "box"}

    async def miscounted(_web, client):
        assert counts(await client.run()) == ("complete", 1, 0, 1)
        assert (
            "has 0 versions, but its counters say 1" in (await client.unrecoverable())[0]["cause"]
        )
        await client.put("key-on-the-page", b"small")

    play(overflow)
    damage.damage_file(directories[0], "row lost", Random(1))
    play(miscounted)
    monkeypatch.setattr(report, "FINDINGS_MAX", 10)
    catalog = directories[0] / "catalog.sqlite"
    damage.flip(catalog, catalog.read_bytes().index(b"key-on-the-page") // 4096 * 4096, bit=7)
    play(unreadable)


def test_shards_are_repaired_and_faults_of_drives_are_not_damage(store, on_verify, monkeypatch):
    play, directories = store(4)

    async def story(web, client):
        await client.put("coded", CODED)
        await client.replicated(directories)
        paths = damage.shard_files(directories)
        before = [path.read_bytes() for path in paths]

        # One missing and one corrupt shard; then a bit flip in a different chunk of every shard.
        paths[0].unlink()
        damage.flip(paths[3], PREFIX_BYTES)
        assert counts(await client.run()) == ("complete", 2, 2, 0)
        for number, path in enumerate(paths):
            damage.flip(path, PREFIX_BYTES + number * CHUNK_BYTES)
        assert counts(await client.run()) == ("complete", 4, 4, 0)
        monkeypatch.setattr(shard_directory, "_SETTLED_S", 0.0)
        shutil.rmtree(directories[0] / "shards")
        assert counts(await client.run()) == ("complete", 1, 1, 0)
        assert [path.read_bytes() for path in paths] == before

        async def full(_self, _shards):
            raise StorageFull("drive is full")

        # A shard that no drive accepts goes to the durable repair queue.
        paths[1].unlink()
        with monkeypatch.context() as patch:
            patch.setattr(PosixDrive, "write", full)
            patch.setattr(PosixDrive, "write_batch", full)
            assert counts(await client.run()) == ("incomplete", 1, 0, 0)
            assert (await client.call("GET", "activity"))["jobs"][0]["left"] == 1
            assert counts(await client.run()) == ("incomplete", 0, 0, 0)
            checked = check_store(directories)
            assert "wait for the repair job: 1" in "".join(checked.lines())
            assert not checked.is_whole

        async def overwrite():
            await client.put("coded", b"small")
            for path in paths:
                path.unlink(missing_ok=True)

        on_verify.append(overwrite)
        assert counts(await client.run()) == ("complete", 0, 0, 0)
        assert not on_verify

        await client.put("coded", CODED)
        await client.replicated(directories)
        complete = (await client.call("GET", "scrub"))["last_complete"]
        web.clock.at += 1000
        directories[0].rename(directories[0].with_name("unmounted"))
        # The catalog replica can go offline before the shards do. Every run must be incomplete.
        skipped = ""
        with anyio.fail_after(20):
            while "were not read" not in skipped:
                result = await client.run()
                assert counts(result) == ("incomplete", 0, 0, 0)
                skipped = str(result["skipped"])
        assert (await client.call("GET", "scrub"))["last_complete"] == complete

    play(story)


def test_pass_that_overlaps_the_replacement_of_a_catalog_file_is_complete(store, monkeypatch):
    play, directories = store(3)
    scrub_slice = replicas.ReplicaScrub.scrub_slice

    async def story(web, client):
        async def lose_file_first(*arguments):
            monkeypatch.setattr(replicas.ReplicaScrub, "scrub_slice", scrub_slice)
            (directories[0] / "catalog.sqlite").unlink()
            await until(lambda: client.call("GET", "cluster"), accept=has_offline_drive)
            return await scrub_slice(*arguments)

        def has_offline_drive(cluster):
            return not all(drive["is_up"] for drive in cluster["drives"])

        await web.ask("PUT", "/box")
        await client.put("copies", BODY)
        await client.replicated(directories)
        monkeypatch.setattr(replicas.ReplicaScrub, "scrub_slice", lose_file_first)
        result = await client.run()
        assert (result["result"], result["skipped"], result["objects"]) == ("complete", [], 1)

    play(story)


@pytest.mark.system
def test_replicas_that_are_all_damaged_repair_each_other(store):
    play, directories = store(3)
    keys = ["a", "b", "c", "lost"]

    async def write(web, client):
        await web.ask("PUT", "/other")
        for key in keys:
            await client.put(key, key.encode() * 100)
        await client.replicated(directories)

    async def by_rows(web, client):
        assert counts(await client.run()) == ("complete", 4, 3, 1)
        assert [one["key"] for one in await client.unrecoverable()] == ["lost"]
        for key in keys[:3]:
            assert (await web.ask("GET", f"/box/{key}")).body == key.encode() * 100
        await web.ask("DELETE", "/box/lost")
        await client.replicated(directories)
        assert await client.unrecoverable() == []

    async def by_files(web, client):
        assert counts(await client.run(bucket="other")) == ("complete", 0, 0, 0)
        assert counts(await client.run(bucket="box")) == ("complete", 2, 2, 0)
        assert counts(await client.run()) == ("complete", 0, 0, 0)
        assert (await web.ask("GET", "/box")).body.count(b"<Key>") == 3

    play(write)
    for directory, key, column in zip(directories, keys, ("data", "record", "size"), strict=False):
        damage.damage_row(directory, row_of(directory, key), Random(1), column)
        damage.damage_row(directory, row_of(directory, "lost"), Random(2), "data")
    play(by_rows)
    for directory in directories[:2]:
        damage.damage_file(directory, "key flipped", Random(directory.name))
    play(by_files)


def test_a_pass_can_be_paused_resumed_after_a_restart_and_cancelled(store, on_verify, monkeypatch):
    play, _ = store(1)
    monkeypatch.setattr(shard_walk, "_SLICE_BYTES_MAX", len(BODY))
    monkeypatch.setattr(run, "_CHECKPOINT_S", 0.0)
    monkeypatch.setattr(throttle, "_POLL_S", 1e-9)
    monkeypatch.setattr(throttle, "pause_after", lambda *_, **__: 0.0)
    verified = []

    async def count():
        verified.append(1)

    async def interrupt(web, client):
        await web.ask("PUT", "/other")
        for number in range(6):
            await client.put(str(number), BODY)
        on_verify.extend([count, count, count, lambda: client.command("pause")])
        await client.command("start")
        await client.until(lambda status: status["state"] == "paused")
        # The pass saves its progress once it has noticed the pause.
        status = await client.until(lambda status: status["current"]["bytes"] > 2 * len(BODY))
        current = status["current"]
        assert (current["objects"], current["bytes"]) == (6, 3 * len(BODY))
        assert 50 < current["percent"] < 60, "the rows are done, and half of the shards"
        assert (await client.command("start", bucket="other"))["code"] == "OperationAborted"

    async def resume(_web, client):
        assert (await client.call("GET", "scrub"))["state"] == "paused"
        on_verify.extend([count] * 6)
        await client.command("resume")
        last = (await client.until(lambda status: status["state"] == "idle"))["last"]
        assert (last["result"], last["objects"], last["bytes"]) == ("complete", 6, 6 * len(BODY))
        assert len(verified) == 6
        on_verify[:] = [lambda: client.command("cancel")]
        assert (await client.run())["result"] == "cancelled"
        assert (await client.run(bucket="other"))["objects"] == 0

    play(interrupt)
    play(resume)


def test_a_pass_continues_a_catalog_file_at_its_offset_after_a_restart(store, monkeypatch):
    play, _ = store(1)
    monkeypatch.setattr(run, "_CHECKPOINT_S", 0.0)
    monkeypatch.setattr(files, "_RANGE_BYTES", 4096)
    monkeypatch.setattr(throttle, "_POLL_S", 1e-9)
    monkeypatch.setattr(throttle, "pause_after", lambda *_, **__: 0.0)
    offsets, hooks, check_file = [], {}, LocalScrub._check_file

    async def counting(self, request):
        offsets.append(request.offset)
        if hook := hooks.pop(len(offsets), None):
            await hook()
        return await check_file(self, request)

    async def interrupt(_web, client):
        hooks[5] = lambda: client.command("pause")
        await client.command("start")
        await client.until(lambda status: status["state"] == "paused")

    async def resume(_web, client):
        await client.command("resume")
        last = (await client.until(lambda status: status["state"] == "idle"))["last"]
        assert last["result"] == "complete"

    monkeypatch.setattr(LocalScrub, "_check_file", counting)
    play(lambda _web, client: client.put("key", b"small"))  # Stopping moves the WAL into the file.
    play(interrupt)
    play(resume)
    assert sorted(set(offsets)) == list(range(0, max(offsets) + 1, 4096))
    assert 5 < len(offsets) <= len(set(offsets)) + 1, "at most the interrupted range is read again"


def test_a_loss_that_another_job_cannot_list_schedules_a_pass(store, monkeypatch):
    """Otherwise the alarm would end with the listed objects, and stay off until the next regular pass."""
    play, _ = store(1)
    monkeypatch.setattr(report, "FINDINGS_MAX", 1)
    scrubs, initialize = [], service.Scrub.__init__
    monkeypatch.setattr(
        service.Scrub,
        "__init__",
        lambda self, parts: scrubs.append(self) or initialize(self, parts),
    )

    async def story(_web, client):
        await client.run()
        (scrub,) = scrubs
        waits_ms = []
        for key in (b"listed", b"unlisted"):
            extent = Extent(bytes(16), 0, 10, 10, Scheme(1, 0), 1)
            await scrub.report_loss(0, Reference(extent, bytes(16), key, "null"), "lost")
            now, state = scrub.parts.clock.now(), await read_state(scrub.parts.control)
            waits_ms.append(scrub.next_pass(state, now) - now)
        assert waits_ms[1] <= DAY_MS < waits_ms[0]

    play(story)


def test_passes_follow_the_schedule_but_not_in_a_short_lived_server(store, monkeypatch):
    play, directories = store(1)

    async def no_pass(_web, client):
        await asyncio.sleep(0.1)
        status = await client.call("GET", "scrub")
        assert (status["state"], status["last"]) == ("idle", None)
        return status["next"]

    async def scheduled(web, client):
        first = await client.until(lambda status: status["last_complete"])
        assert first["next"] == "2025-06-29T15:06:40.000Z"
        web.clock.at += 14 * DAY_MS
        await client.until(lambda status: status["last"]["number"] == 2)

    assert play(no_pass) is not None
    monkeypatch.setattr(service, "_FIRST_PASS_S", 0.0)
    assert play(no_pass, scrub_interval_s=0) is None
    shutil.rmtree(directories[0])
    play(scheduled)


def test_the_comparison_waits_for_a_replica_that_is_behind(store, monkeypatch):
    play, directories = store(3)
    monkeypatch.setattr(replicas, "_CATCH_UP_S", 0.0)
    monkeypatch.setattr(replicas, "_ATTEMPTS_MAX", 6)
    read_slice, reads = rows.read_slice, []

    def lagging(connection, request, ahead):
        found = read_slice(connection, request, ahead)
        if directories[0].name in connection.filename.split("/"):
            reads.append(request)
            found.applied, found.digest = 0, b"older rows"
        return found

    async def story(_web, client):
        await client.put("key", b"small")
        await client.replicated(directories)  # A pass reads only the files that have the partition.
        monkeypatch.setattr(rows, "read_slice", lagging)
        result = await client.run(bucket="box")
        assert counts(result) == ("incomplete", 0, 0, 0)
        assert "is behind the other replicas" in result["skipped"][0]
        assert len(reads) == 6

    play(story)


def test_replicas_in_different_file_formats_agree(store, monkeypatch):
    """A file gets the tables of format 2 only when one of its partitions needs them."""
    play, directories = store(3)
    monkeypatch.setattr(rows, "_ROWS_MAX", 7)

    async def write(_web, client):
        for number in range(20):
            await client.put(str(number), b"small")
        await client.replicated(directories)

    async def scrub(_web, client):
        assert counts(await client.run()) == ("complete", 0, 0, 0)

    play(write)
    with closing(open_catalog_writer(directories[0] / "catalog.sqlite")) as connection, connection:
        extend(connection, FORMAT, FORMAT.version)
    play(scrub)


def test_bad_commands_change_nothing(store):
    async def story(web, client):
        for body, code in (
            ({"action": "start", "bucket": "missing"}, "NoSuchBucket"),
            ({"action": "start", "bucket": "\u00e9/\0"}, "NoSuchBucket"),
            ({"action": "pause", "bucket": "box"}, "InvalidParameter"),
            ({"action": "faster"}, "InvalidParameter"),
            ({}, "InvalidParameter"),
        ):
            assert (await client.call("POST", "scrub", body))["code"] == code
        for query in ({"limit": "0"}, {"after": os.sep}):
            assert "code" in await client.call("GET", "scrub/unrecoverable", **query)
        other = ScrubClient(web.as_user("ann-key", "ann-secret-0123"))
        assert (await other.command("pause"))["code"] == "AccessDenied"
        assert (await other.call("GET", "scrub/unrecoverable"))["code"] == "AccessDenied"
        status = await client.command("cancel")
        assert (status["state"], status["last"]) == ("idle", None)

    store(1)[0](story)
