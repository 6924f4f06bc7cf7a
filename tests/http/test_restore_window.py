"""Retired versions: their expiry, and the jobs that maintain what a restore window or only a snapshot keeps."""

from __future__ import annotations

import json
import re
import shutil
from functools import partial
from random import Random

import anyio
import pytest

from objstore.integrity.scrub import service, throttle
from objstore.integrity.store_check import check_store
from objstore.jobs.healing.rebalance import Rebalancer
from objstore.jobs.job import JobState
from objstore.jobs.lifecycle.due_actions import LifecycleJob
from objstore.jobs.security import rewrap
from objstore.metadata.state_machine import lifecycle_walk, retired
from objstore.model.restore_window import TOTALS_KEY
from objstore.service.buckets.operations import BucketService
from objstore.service.pitr import window
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall
from tests.http.conftest import Clock
from tests.kit.clients.restore import HOUR_S, RestoreClient, counts
from tests.kit.clients.scrub import ScrubClient
from tests.kit.machines.corruptions import catalog_rows, shard_files
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import until

LARGE = Random(1).randbytes(600_000)
OLD = {"inline": b"small", "extent": LARGE, "parts": LARGE[1:], "empty": b""}


@pytest.fixture
def store(opener):
    """Give a function that runs a story on the first directories of a store, and the directories."""
    clock = Clock()
    with quick_directory() as folder:
        directories = [folder / f"d{number}" for number in range(4)]

        def play(story, count=1, **storage):
            async def main():
                async with opener(*directories[:count], clock=clock, **storage) as web:
                    return await story(RestoreClient(web))

            return anyio.run(main)

        yield play, directories


each_keeper = pytest.mark.parametrize("keeper", ["window", "snapshot"])


async def write_old(client, headers=(), keeper="window"):
    """Return the time or the ID of the snapshot to which `restore_to` can return."""
    if keeper == "window":
        await client.window(HOUR_S)
    for key, body in OLD.items():
        await (
            client.upload(key, [body], headers)
            if key == "parts"
            else client.ok("PUT", key, body, headers)
        )
    return client.mark() if keeper == "window" else await client.snapshot()


def restore_to(client, point):
    return client.restore("", snapshot=point) if point.isdigit() else client.restore(point)


async def retire_old(client, headers=(), keeper="window"):
    at = await write_old(client, headers, keeper)
    for key in OLD:
        await client.ok("DELETE", key)
    return at


async def held(client):
    status = await client.window()
    return status["versions"], status["bytes"]


async def collect_garbage(client):
    client.web.clock.at += 1000
    while await client.job("garbage-collector").work() is JobState.BUSY:
        continue


@pytest.mark.parametrize("end", ["time", "shorter", "off", "bucket"])
def test_retired_data_is_released(store, monkeypatch, end):
    monkeypatch.setattr(lifecycle_walk, "WALK_ROWS", 2)
    play, directories = store

    async def story(client):
        await retire_old(client)
        await client.advance(HOUR_S - 60)
        await collect_garbage(client)
        size = sum(map(len, OLD.values()))
        assert await held(client) == (4, size)
        gauges = client.job("restore-window")
        await gauges.work()
        assert [gauge.read() for gauge in gauges.gauges()] == [4, size]
        assert len(shard_files(directories[:1])) == 2
        rejected = await client.s3("DELETE")
        assert rejected.code == "BucketNotEmpty"
        assert "restore window" in rejected.element("Message")
        if end == "time":
            await client.window(2 * HOUR_S)
            await client.advance(120)
            assert await held(client) == (4, size)
            await client.advance(HOUR_S)
        else:
            await client.window(60 if end == "shorter" else 0)
        if end == "bucket":
            await client.ok("DELETE")
        else:
            await client.advance(0)
            assert await held(client) == (0, 0)
        await client.advance(HOUR_S)
        await collect_garbage(client)
        assert not shard_files(directories[:1])

    play(story)
    keys = [row.values["key"] for row in catalog_rows(directories[0])]
    assert keys == [TOTALS_KEY] * (end in {"time", "shorter"})


@pytest.mark.parametrize("spread", [1, 32])
@pytest.mark.parametrize("seconds", [0, 60])
def test_a_request_releases_what_it_discards(store, monkeypatch, seconds, spread):
    """The lifecycle job is held back, as on a stopped store."""
    monkeypatch.setattr(window, "_PAGE_ROWS", 3)

    async def story(client):
        await client.ok("DELETE")
        monkeypatch.setattr(BucketService, "_spread", property(lambda _: spread), raising=False)
        await client.ok("PUT")
        await retire_old(client)
        for _ in range(8):
            await client.ok("PUT", "busy", b"early")
        await client.advance(120)
        await client.ok("DELETE", "busy")
        async with client.job("lifecycle")._working:
            assert (await client.window(seconds))["versions"] == (1 if seconds else 0)
            assert (await client.window(HOUR_S))["versions"] == (1 if seconds else 0)

    store[0](story)


@pytest.mark.parametrize("seconds", [0, 60])
def test_discarded_versions_never_return(store, monkeypatch, seconds):
    """The request runs out of time after one version, and the server restarts before it has deleted the rest."""
    monkeypatch.setattr(window, "_PAGE_ROWS", 1)
    monkeypatch.setattr(window, "RELEASE_S", 0)
    monkeypatch.setattr(retired, "_RELEASED_MAX", 1)

    async def idle(_):
        return JobState.IDLE

    async def discard(client):
        at = await retire_old(client)
        await client.advance(120)
        assert (await client.window(seconds))["versions"] == 3
        return at

    async def extend(client):
        assert "still being deleted" in str(await client.window(HOUR_S))
        if not seconds:
            assert "wait until" in (await client.s3("DELETE")).element("Message")
            await client.versioning("Enabled")
            assert counts(await client.restore(at)) == {}
        monkeypatch.undo()
        await client.advance(0)
        assert (await client.window(HOUR_S))["versions"] == 0

    monkeypatch.setattr(LifecycleJob, "work", idle)
    at = store[0](discard)
    store[0](extend)


def test_s3_requests_cannot_see_retired_versions(store):
    async def story(client):
        await retire_old(client)
        await client.versioning("Enabled")
        assert await client.versions() == []
        call = client.web.signed("GET", "/box")
        for target in (
            {"query_string": b"versions&prefix=%FF%01"},
            {"raw_path": b"/box/%FF%01inline"},
        ):

            def app(scope, *rest, target=target):
                return client.web.node.app(scope | target, *rest)

            assert (await client.web.send(call, app=app)).code == "InvalidURI"
        assert (await client.s3("GET", "inline", versionId="null")).status == 404

    store[0](story)


@each_keeper
def test_sweep_scrub_and_check_keep_retired_data(store, monkeypatch, keeper):
    monkeypatch.setattr(throttle, "_BUSY_PERCENT", 100)
    monkeypatch.setattr(service._Scrubber, "interval_s", 0.02)
    play, directories = store
    at = play(partial(retire_old, keeper=keeper))
    assert check_store(directories[:1]).is_whole

    async def story(client):
        await client.advance(600)
        await client.job("sweeper").sweep()
        result = await ScrubClient(client.web).run()
        assert (result["result"], result["found"]) == ("complete", 0)
        assert counts(await restore_to(client, at)) == {"restored": 4}
        assert await client.contents() == OLD

    play(story, sweep_age_s=60.0)


@pytest.mark.parametrize("when", ["before", "during"])
@each_keeper
def test_a_rebalance_moves_retired_data(store, monkeypatch, when, keeper):
    """A second directory makes the rebalancer rewrite every extent. `during` retires a version that it has already listed."""
    play, directories = store
    at = play(partial(retire_old if when == "before" else write_old, keeper=keeper))
    clients, move = [], Rebalancer._try

    async def retire_first(self, *arguments):
        await until(lambda: clients)
        for key in OLD:
            await clients[0].ok("DELETE", key)
        return await move(self, *arguments)

    async def rebalance(client):
        clients.append(client)
        await until(lambda: client.job("mover").is_done)
        await client.advance(600)
        await collect_garbage(client)
        assert len(shard_files(directories[1:2])) == 2

    async def restore(client):
        assert counts(await restore_to(client, at)) == {"restored": 4}
        assert await client.contents() == OLD

    monkeypatch.setattr(Rebalancer, "_try", retire_first)
    play(rebalance, 2)
    for path in shard_files(directories[:1]):
        path.unlink()
    play(restore, 2)


@pytest.mark.system(long=True)
@pytest.mark.extended
def test_retired_data_survives_the_replacement_of_every_drive(store):
    """Each empty directory gets its replica from an image, and its shards from a rebuild."""
    play, directories = store

    async def is_settled(client):
        metrics = (await client.web.ask("GET", "/_/metrics")).body
        is_rebuilt = all(len(shard_files([one])) == 2 for one in directories[:3])
        return is_rebuilt and re.search(rb"(?m)^objstore_data_in_place 1", metrics)

    async def settle(client):
        await until(lambda: is_settled(client), every_s=0.05)
        await ScrubClient(client.web).replicated(directories[:3])

    async def write(client):
        at = await retire_old(client)
        await settle(client)
        return at

    async def restore(client):
        assert await held(client) == (4, sum(map(len, OLD.values())))
        assert counts(await client.restore(at)) == {"restored": 4}
        assert await client.contents() == OLD
        await client.advance(HOUR_S + 1)
        assert await held(client) == (0, 0)

    at = play(write, 3)
    for number, old in enumerate(directories[:3]):
        shutil.rmtree(old)
        directories[number] = old.with_name(f"new{number}")
        play(settle, 3)
    play(restore, 3)


@each_keeper
def test_key_rotation_rewraps_retired_versions(store, monkeypatch, keeper):
    monkeypatch.setattr(rewrap, "PAGE_ITEMS", 3)
    monkeypatch.setattr(rewrap.RewrapJob, "interval_s", 0.01)

    async def story(client):
        at = await retire_old(client, {"x-amz-server-side-encryption": "AES256"}, keeper)
        path = "/_/api/v1/master-keys"
        assert (await client.web.ask("POST", f"{path}/objstore-default/rotate")).status == 200

        async def rewrap():
            return json.loads((await client.web.ask("GET", path)).body)["rewrap"]

        run = await until(rewrap, accept=lambda run: run["ended"])
        assert (run["rewrapped"], run["failed"]) == (4, 0)
        await restore_to(client, at)
        assert await client.contents() == OLD

    store[0](story)


@each_keeper
@pytest.mark.parametrize("event", ["restore", "retire"])
def test_no_version_moves_behind_the_rewrap(store, monkeypatch, keeper, event):
    """The job has listed the bucket's live versions when they are restored, or move to a new window or snapshot."""
    monkeypatch.setattr(rewrap.RewrapJob, "interval_s", 0.01)
    process, encrypted = rewrap.RewrapJob._process, {"x-amz-server-side-encryption": "AES256"}

    async def story(client):
        path = "/_/api/v1/master-keys"

        async def move_first(job, run, bucket, entries):
            if (run.position.in_versions and run.position.key) or run.position.is_bucket_done:
                monkeypatch.setattr(rewrap.RewrapJob, "_process", process)
                if event == "restore":
                    await restore_to(client, at)
                else:
                    await (client.window(HOUR_S) if keeper == "window" else client.snapshot())
                    await client.ok("DELETE", "live")
            return await process(job, run, bucket, entries)

        async def count_after(action):
            async def status():
                return json.loads((await client.web.ask("GET", path)).body)["rewrap"]

            assert (await client.web.ask("POST", f"{path}/{action}")).status < 300
            return (await until(status, accept=lambda run: run["ended"]))["rewrapped"]

        at = await retire_old(client, encrypted, keeper) if event == "restore" else None
        await client.ok("PUT", "live", b"data", encrypted)
        monkeypatch.setattr(rewrap.RewrapJob, "_process", move_first)
        assert await count_after("objstore-default/rotate") == (5 if event == "restore" else 1)
        assert await count_after("rewrap") == 0

    store[0](story)


def test_the_test_kit_removes_a_bucket_with_a_window(server, s3):
    with server.bucket() as name, OwnClient(server) as client:
        body = json.dumps({"bucket": name, "seconds": HOUR_S}).encode()
        client.ask(RawCall("PUT", "/_/api/v1/restore-window", body=body))
        s3.put_object(Bucket=name, Key="k", Body=b"data")
    assert name not in {bucket["Name"] for bucket in s3.list_buckets()["Buckets"]}
