"""A complete scrub covers data that is renamed, copied, promoted or retired while it runs."""

from __future__ import annotations

import os
from random import Random

import anyio
import pytest

from objstore.integrity.scrub import rows, run, service, shard_walk, state, throttle
from objstore.integrity.scrub.shards import ShardScrub
from objstore.integrity.store_check import check_store
from objstore.jobs.healing import partition_walk
from objstore.service.object_data import lost_data
from objstore.storage.format import PREFIX_BYTES
from tests.http.conftest import Clock
from tests.kit.clients.restore import HOUR_S, RestoreClient
from tests.kit.clients.scrub import ScrubClient
from tests.kit.machines import corruptions as damage
from tests.kit.s3_twin.arena import quick_directory

BODY = Random(1).randbytes(200_000)
SEEDS = range(int(os.environ.get("OBJSTORE_SCRUB_MOVES", "2")))


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch):
    monkeypatch.setattr(throttle, "pause_after", lambda *_, **__: 0.0)
    monkeypatch.setattr(throttle, "_POLL_S", 1e-9)
    monkeypatch.setattr(service._Scrubber, "interval_s", 0.02)
    monkeypatch.setattr(shard_walk, "_SLICE_BYTES_MAX", len(BODY))
    monkeypatch.setattr(partition_walk, "SLICE_ROWS", 4)
    monkeypatch.setattr(lost_data, "_SKEW_MS", 0)


@pytest.fixture
def store(opener):
    """Give a function that runs a story on the first directories of a store, and the directories."""
    clock = Clock()
    with quick_directory() as folder:
        directories = [folder / "d0", folder / "d1"]

        def play(story, count=2):
            async def main():
                clock.at += 1000
                async with opener(*directories[:count], clock=clock) as web:
                    return await story(web, ScrubClient(web))

            return anyio.run(main)

        yield play, directories


@pytest.fixture
def after_slice(monkeypatch):
    """Give a list of coroutine functions. All of them run when a slice has been read, before its shards are verified."""
    hooks, scrub = [], ShardScrub.scrub

    async def hooked(self, extents):
        for hook in hooks:
            await hook(self._record)
        await scrub(self, extents)

    monkeypatch.setattr(ShardScrub, "scrub", hooked)
    return hooks


def rot(directory):
    for path in damage.shard_files([directory]):
        damage.flip(path, PREFIX_BYTES)


async def rename(web, source, target):
    return await web.ask("PUT", target, [("renameObject", "")], [("x-amz-rename-source", source)])


class Mover:
    """Moves objects at random, and never loses one."""

    def __init__(self, random, paths):
        self.random, self.paths = random, paths

    async def move(self, web):
        random = self.random
        source = self.paths.pop(random.randrange(len(self.paths)))
        how = random.choice(["rename", "rename", "copy", "part"])
        bucket = source.split("/")[1] if how == "rename" else random.choice(["aaa", "box", "zzz"])
        target, origin = f"/{bucket}/{random.getrandbits(32):08x}", [("x-amz-copy-source", source)]
        await web.ask("PUT", f"/{bucket}")
        if how == "rename":
            response = await rename(web, source, target)
        elif how == "copy":
            response = await web.ask("PUT", target, (), origin)
        else:
            created = await web.ask("POST", target, [("uploads", "")])
            query = [("uploadId", created.element("UploadId"))]
            part = await web.ask("PUT", target, [("partNumber", "1"), *query], origin)
            listed = f"<Part><PartNumber>1</PartNumber><ETag>{part.element('ETag')}</ETag></Part>"
            body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
            response = await web.ask("POST", target, query, body=body)
        assert response.status == 200, response.body
        await web.ask("DELETE", source)
        self.paths.append(target)


@pytest.mark.parametrize("seed", SEEDS)
def test_pass_repairs_data_that_keeps_moving_and_continues_after_restarts(store, after_slice, seed):
    play, directories = store
    random = Random(seed)
    mover = Mover(random, [f"/box/{random.getrandbits(32):08x}" for _ in range(16)])
    slices_left = [random.randint(8, 16)]

    async def write(web, _client):
        for path in mover.paths:
            await web.ask("PUT", path, body=BODY)

    async def scrub(web, client):
        async def move(_record):
            for _ in range(3):
                await mover.move(web)
            slices_left[0] -= 1
            if not slices_left[0]:
                slices_left[0] = 12
                await client.command("pause")

        async def has_stopped(*arguments):
            await run_pass(*arguments)
            stopped.set()

        stopped, run_pass, after_slice[:] = anyio.Event(), run.ScrubPass.run, [move]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(run.ScrubPass, "run", has_stopped)
            await client.command("start")
            await stopped.wait()
        return (await client.call("GET", "scrub"))["last"]

    play(write)
    rot(directories[seed % 2])
    while (last := play(scrub)) is None:
        continue
    assert (last["result"], last["skipped"], last["unrecoverable"]) == ("complete", [], 0)
    checked = check_store(directories)
    assert checked.is_whole, list(checked.lines())


@pytest.mark.parametrize("quick_bytes", [0, len(BODY)])
def test_renames_cannot_keep_damage_behind_every_walk(store, after_slice, monkeypatch, quick_bytes):
    play, directories = store
    monkeypatch.setattr(run, "_QUICK_BYTES", quick_bytes)
    monkeypatch.setattr(run, "_LINK_S", 0.0)
    run_walk = shard_walk.ShardWalk.run

    async def write(_web, client):
        await client.put("z", BODY)
        await client.replicated(directories[:1])
        rot(directories[1])
        for key in "bcdefghi":
            await client.put(key, BODY)

    async def story(web, client):
        moves = [("z", "a"), ("a", "y"), ("y", "0")]

        async def move(count):
            if len(moves) == count:
                source, target = moves.pop(0)
                assert (await rename(web, f"/box/{source}", f"/box/{target}")).status == 200

        async def move_between_walks(self, walk):
            await move(2)
            return await run_walk(self, walk)

        monkeypatch.setattr(shard_walk.ShardWalk, "run", move_between_walks)
        after_slice.append(lambda record: move(1 if record.cursor.walk == state.Walk.LINKS else 3))
        assert ((await client.run())["result"], moves) == ("complete", [])

    play(write)
    play(story)
    assert check_store(directories).is_whole


@pytest.mark.parametrize("ahead_ms", [0, 600_000])
def test_unreadable_data_is_listed_under_its_new_name_and_moves_no_further(
    store, after_slice, ahead_ms
):
    """The data is written while the clock is ahead."""
    play, directories = store

    async def write(web, client):
        web.node.clock.at += ahead_ms
        await client.put("z", BODY)
        web.node.clock.at -= ahead_ms
        rot(directories[0])
        await client.put("m", BODY)

    async def story(web, client):
        async def move(_record):
            after_slice.clear()
            assert (await rename(web, "/box/z", "/box/b")).status == 200

        after_slice.append(move)
        result = await client.run()
        assert (result["result"], result["found"], result["unrecoverable"]) == ("complete", 1, 1)
        assert [one["key"] for one in await client.unrecoverable()] == ["b"]
        assert (await rename(web, "/box/b", "/box/a")).status == 500

    play(write, 1)
    play(story, 1)


@pytest.mark.parametrize("body", [BODY, b"inline"], ids=["extent", "inline"])
def test_version_that_becomes_current_is_verified(store, monkeypatch, body):
    play, directories = store
    scrub_slice = run.ScrubPass._scrub_slice
    monkeypatch.setattr(rows, "_ROWS_MAX", 3)

    async def write(web, client):
        await client.enable_versioning()
        await client.put("a", body)
        for key in "bcdef":
            await client.put(key, b"intact")
        return (await web.ask("DELETE", "/box/a")).headers["x-amz-version-id"]

    async def story(web, client):
        async def promote(self, partition):
            await scrub_slice(self, partition)
            monkeypatch.setattr(run.ScrubPass, "_scrub_slice", scrub_slice)
            assert (await web.ask("DELETE", "/box/a", [("versionId", marker)])).status == 204

        monkeypatch.setattr(run.ScrubPass, "_scrub_slice", promote)
        result = await client.run()
        assert (result["result"], result["found"], result["unrecoverable"]) == ("complete", 1, 1)
        assert [one["key"] for one in await client.unrecoverable()] == ["a"]

    marker = play(write, 1)
    rot(directories[0])
    if body != BODY:
        (row,) = (
            r
            for r in damage.catalog_rows(directories[0])
            if r.values["key"] == b"a" and r.values["size"]
        )
        damage.damage_row(directories[0], row, Random(1), "data")
    play(story, 1)


@pytest.mark.parametrize("keeper", ["window", "snapshot"])
@pytest.mark.parametrize("method", ["DELETE", "PUT"])
def test_version_that_is_retired_after_its_slice_was_read_is_repaired(
    store, after_slice, monkeypatch, keeper, method
):
    play, directories = store
    monkeypatch.setattr(shard_walk, "_SLICE_BYTES_MAX", 2 * len(BODY))

    async def story(web, client):
        async def retire(_record):
            after_slice.clear()
            await web.ask(method, "/box/key")

        await client.put("key", BODY)
        history = RestoreClient(web)
        await (history.window(HOUR_S) if keeper == "window" else history.snapshot())
        await client.replicated(directories[:1])
        rot(directories[0])
        after_slice.append(retire)
        result = await client.run()
        assert (result["result"], result["found"], result["repaired"]) == ("complete", 1, 1)

    play(story)
    assert check_store(directories).is_whole


def test_shards_are_verified_although_release_0_5_has_ended_its_own_walk(store):
    """That release expects the row scan to have verified the shards of unversioned buckets."""
    play, directories = store

    async def story(web, client):
        await client.put("key", BODY)
        await client.replicated(directories[:1])
        (job,) = (job for job in web.node.jobs if job.name == "scrubber")
        rot(directories[0])
        record = state.PassRecord(1, web.clock.now(), phase=state.Phase.DONE)
        record.cursor = state.Cursor(state.Walk.LINKS)
        record.skipped = [state._NO_SHARD_WALK, state._NO_CATCH_UP]
        saved = state._CODEC.encode(state.ScrubState(current=record))
        await job._scrub.parts.control.put("scrub/state", saved)
        result = (await client.until(lambda status: status["last"]))["last"]
        assert (result["result"], result["repaired"]) == ("complete", 1)

    play(story)


def test_older_coordinator_would_end_a_pass_as_incomplete(store):
    async def story(web, client):
        await client.command("start")
        assert (await client.command("pause"))["current"]["skipped"] == []
        (job,) = (job for job in web.node.jobs if job.name == "scrubber")
        item = await job._scrub.parts.control.get("scrub/state")
        assert state._CODEC.decode(item.value).current.skipped

    store[0](story, 1)
