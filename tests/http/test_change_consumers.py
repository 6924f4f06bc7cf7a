"""Consumers of the change log in an assembled node: order, retries, gaps, cursors and bucket deletion."""

from __future__ import annotations

from collections import defaultdict

import anyio
import apsw
import pytest
from msgspec.structs import replace

from objstore.jobs.events.change_consumer import ChangeConsumer, ChangeHandler
from objstore.jobs.events.change_log import ChangeLogJob
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import DriveUnavailable
from tests.http.test_change_feed import api, send
from tests.kit.waiting import until


class Recorder(ChangeConsumer, ChangeHandler):
    """Keeps the keys that each cursor was given."""

    kind = "test"
    batch_size = 3
    backoff_s_max = 0.02

    def __init__(self):
        self.registry = None
        self.keys = defaultdict(list)
        self.gaps = []
        self.states = []
        self.rejected = set()
        """Pairs of a cursor name and a key."""

    async def deliver(self, batch):
        self.states.append(batch.state)
        for change in batch.changes:
            if (batch.consumer, change.key.decode()) in self.rejected:
                raise DriveUnavailable("the target is down")
            self.keys[batch.consumer].append(change.key.decode())
            batch.acknowledge(change)
            batch.state = change.key

    async def on_gap(self, gap):
        self.gaps.append(gap.lost)

    async def subscribe(self, web, *names):
        registry = self.registry

        def revised(record):
            revision = record.settings_revision + 1
            return replace(record, settings_revision=revision, settings_applied=revision)

        bucket = await registry.change(await registry.find("box"), revised)
        settings = BucketSettings(bucket.settings_revision, consumers=names)
        await registry.apply_settings(bucket, settings, web.clock.now())


@pytest.fixture
def recorder(monkeypatch):
    consumer = Recorder()

    def job(parts, _consumers):
        consumer.registry = parts.registry
        return ChangeLogJob(parts, [consumer])

    monkeypatch.setattr("objstore.server.jobs.ChangeLogJob", job)
    monkeypatch.setattr("objstore.jobs.events.change_log._SAVE_S", 0.02)
    monkeypatch.setattr("objstore.jobs.events.change_consumer._BACKOFF_S_FIRST", 0.01)
    # Only a commit can wake a consumer in time.
    monkeypatch.setattr("objstore.jobs.events.change_log._IDLE_POLL_S", 600)
    monkeypatch.setattr("objstore.jobs.events.change_log._ACTIVE_POLL_S", 600)
    return consumer


async def put(web, keys):
    for key in keys:
        await send(web, "PUT", f"/box/{key}")


async def status_is(web, name, **wanted):
    async def matches():
        consumers = (await api(web, "GET", "change-feed"))["consumers"]
        return any(wanted.items() <= one.items() for one in consumers if one["name"] == name)

    await until(matches)


@pytest.mark.parametrize("directories", [1, 3])
def test_failing_consumer_delays_no_other_and_loses_nothing(run, recorder, directories):
    async def story(web):
        await put(web, "z")
        await recorder.subscribe(web, "test:down", "test:up")
        recorder.rejected = {("test:down", "c")}
        await put(web, "abcdefgh")
        await status_is(web, "test:up", backlog=0, error="")
        web.clock.at += 5000
        await status_is(web, "test:down", backlog=6, error="the target is down", lag_seconds=5)
        (job,) = (job for job in web.node.jobs if job.name == "changes")
        gauges = {gauge.name: gauge.read() for gauge in job.gauges()}
        assert gauges["objstore_change_backlog"]["test"] == 6
        assert gauges["objstore_change_lag_seconds"]["test"] == 5
        assert (await job.status()).error == "the target is down"
        recorder.rejected = set()
        await status_is(web, "test:down", backlog=0, error="", lost=0)
        assert recorder.keys == {"test:down": list("abcdefgh"), "test:up": list("abcdefgh")}
        assert (await api(web, "GET", "change-feed"))["size_bytes"] == 0

    run(story, directories=directories)


def test_overtaken_consumer_is_told_of_the_gap(run, recorder, monkeypatch):
    monkeypatch.setattr("objstore.jobs.events.change_log._ACTIVE_POLL_S", 0.05)

    async def story(web):
        await recorder.subscribe(web, "test:a")
        recorder.rejected = {("test:a", "old")}
        await put(web, ["old"] * 5)
        web.clock.at += 61_000
        await put(web, ["new"])
        await status_is(web, "test:a", backlog=0, lost=5, error="")
        assert (recorder.gaps, recorder.keys["test:a"]) == ([5], ["new"])

    run(story, change_log_age_s=60)


def test_restart_resumes_at_the_cursor_and_skips_a_damaged_change(tmp_path, opener, recorder):
    async def story():
        async with opener(tmp_path / "d") as web:
            await recorder.subscribe(web, "test:a")
            recorder.rejected = {("test:a", "b")}
            await put(web, "abcd")
            await status_is(web, "test:a", backlog=3)
        (path,) = (tmp_path / "d").rglob("catalog.sqlite")
        connection = apsw.Connection(str(path))
        assert connection.pragma("user_version") == 3
        connection.execute("UPDATE changes SET record=zeroblob(40) WHERE number=3")
        connection.close()
        recorder.rejected, recorder.states = set(), []
        async with opener(tmp_path / "d") as web:
            await status_is(web, "test:a", backlog=0, lost=1)
        assert (recorder.keys["test:a"], recorder.states[0]) == (list("abd"), b"a")

    anyio.run(story)


def test_bucket_with_undelivered_changes_is_not_deleted(run, recorder):
    async def story(web):
        await recorder.subscribe(web, "test:a")
        recorder.rejected = {("test:a", "a")}
        await put(web, "a")
        await send(web, "DELETE", "/box/a")
        refused = await web.ask("DELETE", "/box")
        assert (refused.code, "test:a" in refused.element("Message")) == ("BucketNotEmpty", True)
        await recorder.subscribe(web)
        await send(web, "DELETE", "/box")

    run(story)
