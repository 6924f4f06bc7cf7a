"""Rebuild, rebalance and scrub in an assembled node: they read the catalog's pages, and shards in the order of their writing."""

from __future__ import annotations

from collections import defaultdict
from random import Random

import anyio
import pytest

from objstore.integrity.scrub import service, shard_walk, throttle
from objstore.integrity.scrub.shards import ShardScrub
from objstore.integrity.store_check import check_store
from objstore.jobs.healing import engine as healing
from objstore.jobs.healing import sorted_extents
from objstore.jobs.healing.partition_walk import PartitionWalk
from objstore.jobs.healing.rebuild import marked_for_rebuild
from objstore.metadata.sqlite import reference_scan_by_page as reference_pages
from objstore.replication.drive_batches import DriveBatches
from objstore.storage.posix_drive import PosixDrive
from tests.http.conftest import Clock
from tests.kit.catalogues.hashed_keys import hashed
from tests.kit.clients.restore import HOUR_S, RestoreClient
from tests.kit.clients.scrub import ScrubClient
from tests.kit.machines.files import wipe
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import until
from tests.needs import require

COUNT = 48
BODY = Random(1).randbytes(150_000)


def key(number):
    return hashed(number).decode()


def job_of(web, name):
    return next(job for job in web.node.jobs if job.name == name)


async def aligned(web):
    """Wait until the catalog replicas have moved too, which is independent of the shards."""
    await until(lambda: not web.node.replica_statistics().unaligned)


@pytest.fixture
def store(opener, monkeypatch):
    """Give a function that runs a story on the first directories, and the directories. Four of them hold `COUNT` objects."""
    require("descriptors")
    monkeypatch.setattr(reference_pages, "ROWS_MIN", 1)
    monkeypatch.setattr(sorted_extents, "CHUNK_BYTES", 2_000)
    monkeypatch.setattr(throttle, "pause_after", lambda *_, **__: 0.0)
    monkeypatch.setattr(service._Scrubber, "interval_s", 0.02)
    clock = Clock()

    async def fill(web):
        for number in range(COUNT):
            clock.at += 1
            await ScrubClient(web).put(key(number), BODY)
        await ScrubClient(web).replicated(directories)

    def play(story, count=4):
        async def main():
            async with opener(*directories[:count], clock=clock) as web:
                await story(web)

        anyio.run(main)

    with quick_directory() as folder:
        directories = [folder / f"d{number}" for number in range(5)]
        play(fill)
        yield play, directories


def note_batches(monkeypatch, method, data_id_of):
    """Return the data IDs of each batch of a kind, by directory."""
    batches, call = defaultdict(list), getattr(PosixDrive, method)

    async def noted(drive, items, *more, **named):
        batches[drive.directory].append([data_id_of(item) for item in items])
        return await call(drive, items, *more, **named)

    monkeypatch.setattr(PosixDrive, method, noted)
    return batches


def test_shards_that_are_rebuilt_while_the_drive_syncs_share_its_next_batch(store, monkeypatch):
    play, directories = store
    count = len(list(directories[3].glob("shards/*/*")))
    wipe(directories[3])
    batches = note_batches(monkeypatch, "write_batch", lambda one: one.header.shard_id.data_id)
    rebuilt, write, write_batch = [], DriveBatches.write, PosixDrive.write_batch

    async def counted(self, drive, shard):
        rebuilt.append(shard)
        await write(self, drive, shard)

    async def slow(drive, shards):
        await until(lambda: len(rebuilt) >= count)
        await write_batch(drive, shards)

    monkeypatch.setattr(DriveBatches, "write", counted)
    monkeypatch.setattr(PosixDrive, "write_batch", slow)

    async def story(web):
        control = job_of(web, "rebuilder")._control
        await until(lambda: sum(map(len, batches[directories[3]])) == count)
        await until(lambda: marked_for_rebuild(control), accept=lambda marks: not marks)
        await aligned(web)

    play(story)
    assert len(batches[directories[3]]) <= 2 < count
    assert (result := check_store(directories[:4])).is_whole, list(result.lines())


def test_scrub_reads_each_shard_once_in_order_although_it_is_paused(store, monkeypatch):
    play, directories = store
    monkeypatch.setattr(shard_walk, "_SLICE_BYTES_MAX", COUNT // 4 * len(BODY))
    monkeypatch.setattr(throttle, "_POLL_S", 1e-9)
    batches = note_batches(monkeypatch, "read_batch", lambda one: one.shard_id.data_id)
    scrub, percents = ShardScrub.scrub, []

    async def first_half(web):
        async def pause(self, extents):
            await scrub(self, extents)
            percents.append(self._record.percent)
            if len(percents) == 2:
                await ScrubClient(web).command("pause")

        with monkeypatch.context() as patch:
            patch.setattr(ShardScrub, "scrub", pause)
            await ScrubClient(web).command("start")
            await ScrubClient(web).until(
                lambda s: s["state"] == "paused" and s["current"]["percent"] > 55
            )

    async def second_half(web):
        await ScrubClient(web).command("resume")
        last = (await ScrubClient(web).until(lambda status: status["last"]))["last"]
        assert (last["result"], last["objects"]) == ("complete", COUNT)

    play(first_half)
    play(second_half)
    assert percents[0] < percents[1] < 50
    for directory in directories[:4]:
        read = [data_id for batch in batches[directory] for data_id in batch]
        assert list(dict.fromkeys(read)) == sorted(set(read))
        assert len(set(read)) == len(list(directory.glob("shards/*/*")))
        assert len(read) - len(set(read)) <= COUNT // 4, "only the interrupted slice is repeated"
        assert len(batches[directory]) <= 5


def test_rebalance_follows_objects_that_change_after_they_were_planned(store, monkeypatch):
    """The restore window keeps the replaced and the deleted versions, so their shards must move too."""
    play, directories = store
    heal_plan, planned, changed = healing.HealingJob._heal_plan, [], []

    async def keep_history(web):
        await RestoreClient(web).window(HOUR_S)

    async def after_changes(job, state, plan, **options):
        planned.append(state.total[0])
        await until(lambda: changed)
        return await heal_plan(job, state, plan, **options)

    async def story(web):
        await until(lambda: planned)
        for number in range(0, 24, 2):
            web.clock.at += 1
            await ScrubClient(web).put(key(number), b"new")
            assert (await web.ask("DELETE", f"/box/{key(number + 1)}")).status == 204
        changed.append(True)
        mover = job_of(web, "mover")
        await until(lambda: mover.is_done)
        assert len(planned) == 1
        for partition in PartitionWalk.start().pending:
            references, _ = await mover._catalog.readable(partition, None, limit=1_000)
            urgencies.extend([await mover._urgency(one.extent) for one in references])
        assert (await web.ask("GET", f"/box/{key(30)}")).body == BODY
        await aligned(web)

    urgencies = []
    play(keep_history)
    monkeypatch.setattr(healing.HealingJob, "_heal_plan", after_changes)
    play(story, 5)
    assert urgencies == [0] * COUNT
    assert list(directories[4].glob("shards/*/*"))
    assert (result := check_store(directories)).is_whole, list(result.lines())
