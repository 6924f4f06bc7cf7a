"""The admin API of bucket snapshots, and the job that frees them and runs their schedules."""

from __future__ import annotations

import json
from urllib.parse import quote

import anyio
import pytest

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.jobs.buckets.pitr import RestoreJob
from objstore.jobs.buckets.snapshots import SnapshotJob
from objstore.jobs.job import JobState
from objstore.jobs.pauses import pause_all
from objstore.metadata.state_machine import snapshots as snapshot_commands
from objstore.model.buckets.snapshots import Snapshot
from objstore.service.snapshots import registry
from objstore.service.snapshots.schedules import Schedule
from tests.http.conftest import START_MS
from tests.kit.clients.iam import Iam
from tests.kit.clients.restore import HOUR_S, RestoreClient
from tests.kit.s3_twin.arena import quick_directory

LISTS = ["s3:ListBucket", "s3:ListBucketVersions"]


class Client(RestoreClient):
    token = ""

    async def call(self, method, path, **values):
        is_query = method in {"GET", "DELETE"}
        query, body = (values.items(), b"") if is_query else ((), json.dumps(values).encode())
        headers = [("x-amz-security-token", self.token)] * bool(self.token)
        path = f"/_/api/v1/buckets/box/{quote(path)}"
        return json.loads((await self.web.ask(method, path, query, headers, body)).body)

    async def take(self, name=""):
        return await self.call("POST", "snapshots", name=name)

    async def names(self):
        return [one["name"] for one in (await self.call("GET", "snapshots"))["snapshots"]]

    async def diff(self, name, **query):
        changes, after = [], ""
        while after is not None:
            page = await self.call("GET", f"snapshots/{name}/diff", after=after, **query)
            if "code" in page:
                return page["code"]
            changes += [f"{one['change']} {one['key']}" for one in page["changes"]]
            after = page["next"]
        return changes

    async def schedule(self, name, every_seconds=HOUR_S, keep=2):
        values = {"every_seconds": every_seconds, "keep": keep}
        return await self.call("PUT", f"snapshot-schedules/{name}", **values)

    async def run_job(self, seconds=0):
        """Move the clock, and return the gauges once the job is idle."""
        self.web.clock.at += seconds * 1000
        job = self.job("snapshots")
        while await job.work() is JobState.BUSY:
            continue
        return {one.name.removeprefix("objstore_"): one.read() for one in job.gauges()}

    async def user(self, name, *statements):
        iam = Iam(self.web)
        keys = await iam.make(name)
        document = json.dumps({"Version": "2012-10-17", "Statement": statements})
        await iam.do("PutUserPolicy", UserName=name, PolicyName="p", PolicyDocument=document)
        return Client(self.web.as_user(*keys))

    def using(self, keys):
        client = Client(self.web.as_user(keys["access_key_id"], keys["secret_access_key"]))
        client.token = keys["session_token"]
        return client

    async def read(self, key):
        response = await self.s3("GET", key, b"", {"x-amz-security-token": self.token})
        return response.code or response.body


def allow(*actions, **more):
    return {"Effect": "Allow", "Action": actions, "Resource": "*", **more}


@pytest.fixture
def play(opener, monkeypatch):
    """Run a story on a store that persists between stories. Only the story runs the snapshot job."""
    monkeypatch.setattr(SnapshotJob, "first_delay_s", 3600)
    with quick_directory() as folder:

        def run_story(story):
            async def main():
                async with opener(folder / "data") as web:
                    return await story(Client(web))

            return anyio.run(main)

        run_story.directory = folder / "data"
        yield run_story


def test_create_list_get_and_delete(play):
    async def story(client):
        await client.ok("PUT", "a", b"12345")
        named, unnamed = await client.take("v1 a+b@c=d:e"), await client.take()
        assert (named["objects"], named["bytes"], unnamed["name"]) == (1, 5, "")
        await client.ok("DELETE", "a")
        listed = await client.call("GET", "snapshots")
        assert listed == {
            "snapshots": [named, unnamed | {"retained_bytes": 5}],
            "retained_bytes": 5,
        }
        buckets = json.loads((await client.web.ask("GET", "/_/api/v1/buckets")).body)["buckets"]
        assert (buckets[0]["bytes"], buckets[0]["snapshot_bytes"]) == (0, 5)
        for name in (named["name"], named["id"]):
            assert await client.call("GET", f"snapshots/{name}") == named

        assert (await client.take(named["name"]))["code"] == "SnapshotAlreadyExists"
        for name in ("123", "a/b", "hourly@2030-01-31T09:00Z"):
            assert (await client.take(name))["code"] == "InvalidArgument"
        assert (await client.call("DELETE", "snapshots/none"))["code"] == "NoSuchSnapshot"
        assert (await client.web.ask("GET", "/_/api/v1/buckets/none/snapshots")).status == 404
        assert await client.call("GET", "snapshots") == listed

        for name in (unnamed["id"], named["name"]):
            assert await client.call("DELETE", f"snapshots/{name}") == {}
        assert await client.call("GET", "snapshots") == {"snapshots": [], "retained_bytes": 0}

    play(story)


@pytest.mark.parametrize("is_versioned", [False, True])
def test_diff_in_both_directions_by_prefix_and_in_pages(play, is_versioned):
    async def story(client):
        if is_versioned:
            await client.versioning("Enabled")
        for key in ("a/changed", "a/deleted", "a/metadata", "a/rewritten", "a/same", "later"):
            await client.ok("PUT", key, b"old")
        await client.take("one")
        for key in ("a/changed", "a/new %2B+ü", "a/passing", "empty"):
            await client.ok("PUT", key, b"" if key == "empty" else b"new")
        await client.ok("PUT", "a/metadata", b"old", {"x-amz-meta-color": "blue"})
        await client.ok("PUT", "a/rewritten", b"old")
        for key in ("a/deleted", "a/passing"):
            await client.ok("DELETE", key)
        await client.take("two")
        await client.ok("DELETE", "later")

        inside = [
            "changed a/changed",
            "deleted a/deleted",
            "changed a/metadata",
            "added a/new %2B+ü",
        ]
        assert await client.diff("one", to="two") == [*inside, "added empty"]
        assert await client.diff("one", limit="1") == [*inside, "added empty", "deleted later"]
        assert await client.diff("one", prefix="a/", limit="2") == inside
        assert await client.diff("two", to="one", prefix="a/d") == ["added a/deleted"]
        assert await client.diff("two", to="two") == []
        assert await client.diff("one", to="") == "NoSuchSnapshot"
        page = await client.call("GET", "snapshots/two/diff")
        assert page["changes"] == [
            {"key": "later", "change": "deleted", "size_before": 3, "size_after": None}
        ]

    play(story)


def test_each_operation_needs_its_permissions(play):
    async def story(client):
        await client.take("one")
        await client.ok("PUT", "a/new", b"")
        only_a = {"Condition": {"StringLike": {"s3:prefix": "a/*"}}}
        lister = await client.user("lister", allow(*LISTS, **only_a))
        assert await lister.diff("one", prefix="a/") == ["added a/new"]
        assert await lister.diff("one") == await lister.diff("none") == "AccessDenied"
        for number, action in enumerate(LISTS):
            user = await client.user(f"half{number}", allow(action))
            assert await user.diff("one") == "AccessDenied"
        for method, path, action in (
            ("POST", "snapshots", "s3:CreateBucketSnapshot"),
            ("GET", "snapshots", "s3:ListBucketSnapshots"),
            ("GET", "snapshots/none", "s3:ListBucketSnapshots"),
            ("DELETE", "snapshots/one", "s3:DeleteBucketSnapshot"),
            ("POST", "snapshots/one/credentials", "s3:ListBucketSnapshots"),
            ("GET", "snapshot-schedules", "s3:ListBucketSnapshots"),
            ("DELETE", "snapshot-schedules/hourly", "s3:CreateBucketSnapshot"),
        ):
            assert (await lister.call(method, path))["action"] == action
        creator = await client.user("creator", allow("s3:CreateBucketSnapshot"))
        assert (await creator.take("two"))["objects"] == 1
        assert (await creator.schedule("hourly"))["action"] == "s3:DeleteBucketSnapshot"

    play(story)


def test_pinned_credentials(play):
    async def story(client):
        await client.ok("PUT", "a", b"old")
        await client.take("one")
        await client.ok("PUT", "a", b"new")
        path = "snapshots/one/credentials"
        keys = await client.call("POST", path, duration_seconds=30 * 24 * HOUR_S)
        assert (keys["endpoint"], keys["expires"][:10]) == ("https://s3.example", "2025-07-15")
        pinned = client.using(keys)
        assert await pinned.read("a") == b"old"
        for method, other in (("POST", path), ("POST", "snapshots"), ("DELETE", "snapshots/one")):
            assert (await pinned.call(method, other))["code"] == "AccessDenied"
        assert await pinned.diff("one") == "AccessDenied"
        too_long = await client.call("POST", path, duration_seconds=30 * 24 * HOUR_S + 1)
        assert too_long["code"] == "InvalidParameter"
        assert too_long["message"] == "duration_seconds must be at most 2592000."

        deny = {"Effect": "Deny", "Action": "sts:GetSessionToken", "Resource": "*"}
        denied = await client.user("denied", allow("s3:*"), deny)
        assert "sts:GetSessionToken" in (await denied.call("POST", path))["message"]
        lister = await client.user("lister", allow("s3:ListBucketSnapshots"))
        assert await client.using(await lister.call("POST", path)).read("a") == "AccessDenied"

        brief = client.using(await client.call("POST", path, duration_seconds=60))
        client.web.clock.at += 60_000
        assert (await brief.read("a"), await pinned.read("a")) == ("ExpiredToken", b"old")
        await client.call("DELETE", "snapshots/one")
        assert await pinned.read("a") == "AccessDenied"

    play(story)


def test_the_job_frees_what_a_deletion_left_without_waiting_for_its_next_visit(play, monkeypatch):
    monkeypatch.setattr(snapshot_commands, "DROPPED_ENTRIES_MAX", 2)
    monkeypatch.setattr(registry, "RELEASE_S", -1)

    async def story(client):
        for key in "abcde":
            await client.ok("PUT", key, b"12")
        await client.take("one")
        for key in "abcde":
            await client.ok("DELETE", key)
        gauges = await client.run_job()
        assert (gauges["snapshots"], gauges["snapshot_retained_bytes"]) == (1, 10)
        await client.call("DELETE", "snapshots/one")
        assert await client.call("GET", "snapshots") == {"snapshots": [], "retained_bytes": 6}
        assert set((await client.run_job()).values()) == {0}
        await client.ok("DELETE")
        await client.run_job()
        assert await client.job("snapshots").status() is None

    play(story)


def test_schedules_take_one_snapshot_per_period_and_delete_only_their_own(play):
    async def story(client):
        await client.take("hourly")
        assert (await client.schedule("hourly"))["next_run"] == "2025-06-15T15:06:40.000Z"
        await client.schedule("weekly", 7 * 24 * HOUR_S, 1)
        first, second = (SnapshotJob(client.job("snapshots")._parts) for _ in range(2))
        async with anyio.create_task_group() as coordinators:
            coordinators.start_soon(first.work)
            coordinators.start_soon(second.work)
        assert sorted(await client.names()) == [
            "hourly",
            "hourly@2025-06-15T15:00Z",
            "weekly@2025-06-09T00:00Z",
        ]
        for _ in range(3):
            await client.run_job(HOUR_S)
        kept = ["hourly", "weekly@2025-06-09T00:00Z", "hourly@2025-06-15T17:00Z"]
        assert await client.names() == [*kept, "hourly@2025-06-15T18:00Z"]
        await client.call("DELETE", "snapshots/hourly@2025-06-15T18:00Z")
        assert (await client.schedule("hourly"))["next_run"] == "2025-06-15T19:00:00.000Z"
        await client.run_job(120)
        assert await client.names() == kept

        await client.call("DELETE", "snapshot-schedules/weekly")
        await client.run_job(20 * 24 * HOUR_S)
        assert await client.names() == [*kept, "hourly@2025-07-05T18:00Z"]
        await client.schedule("hourly", keep=1)
        await client.run_job()
        assert await client.names() == [*kept[:2], "hourly@2025-07-05T18:00Z"]

    play(story)


def test_extra_snapshots_of_a_wrong_clock_do_not_displace_the_history():
    schedule, hour_ms = Schedule("h", HOUR_S, 2), HOUR_S * 1000
    times = [START_MS + hours * hour_ms for hours in (-1, 0, -9000, -8999, -8998)]
    taken = [Snapshot(n, schedule.snapshot_name(at), 0, 0, 0) for n, at in enumerate(times)]
    assert schedule.expired(taken, times[-1]) == [taken[2]]
    assert schedule.expired(taken, START_MS) == [taken[2]]
    assert schedule.expired(taken[:2], START_MS + 9000 * hour_ms) == []


def test_bad_schedules_change_nothing(play):
    async def story(client):
        for name, seconds, keep in (("a", 90, 1), ("a", 0, 1), ("a", 60, 0), ("a", 60, 1000)):
            assert (await client.schedule(name, seconds, keep))["code"] == "InvalidParameter"
        uneven = await client.schedule("a", 90, 1)
        assert uneven["message"] == "every_seconds must be a multiple of 60."
        assert (await client.schedule("a@b"))["code"] == "InvalidArgument"
        assert (await client.call("DELETE", "snapshot-schedules/a"))["code"] == "NoSuchSchedule"
        assert await client.call("GET", "snapshot-schedules") == {"schedules": []}
        for number in range(10):
            await client.schedule(f"s{number}", keep=99)
        saved = await client.call("GET", "snapshot-schedules")
        assert "10 schedules" in (await client.schedule("more"))["message"]
        assert "Keep fewer" in (await client.schedule("s0", keep=100))["message"]
        assert await client.call("GET", "snapshot-schedules") == saved

    play(story)


def test_a_failing_schedule_is_reported_and_retried(play, monkeypatch):
    monkeypatch.setattr(snapshot_commands, "SNAPSHOTS_MAX", 1)

    async def story(client):
        await client.take("manual")
        await client.schedule("hourly")
        assert (await client.run_job())["snapshot_schedules_failing"] == 1
        (shown,) = (await client.call("GET", "snapshot-schedules"))["schedules"]
        assert (shown["state"], shown["error"][:16]) == ("failing", "TooManySnapshots")
        assert "schedule hourly" in (await client.job("snapshots").status()).error
        await client.call("DELETE", "snapshots/manual")
        assert (await client.run_job(60))["snapshot_schedules_failing"] == 0
        assert (await client.schedule("hourly"))["state"] == "active"

    play(story)


def test_a_restored_backup_runs_no_schedule_until_lifecycle_jobs_are_resumed(play):
    async def before(client):
        await client.schedule("hourly", keep=1)
        await client.run_job()

    async def pause():
        async with SqliteControlStore.open(play.directory / CONTROL_FILE_NAME) as control:
            await pause_all(control)

    async def after(client):
        await client.run_job(2 * HOUR_S)
        assert await client.names() == ["hourly@2025-06-15T15:00Z"]
        assert (await client.schedule("hourly", keep=1))["state"] == "paused"
        await client.web.ask("POST", "/_/api/v1/resume", body=b'{"kinds": ["lifecycle"]}')
        await client.run_job(60)
        assert await client.names() == ["hourly@2025-06-15T17:00Z"]

    play(before)
    anyio.run(pause)
    play(after)


def test_a_snapshot_outlasts_the_restore_that_uses_it(play, monkeypatch):
    monkeypatch.setattr(RestoreJob, "first_delay_s", 3600)

    async def story(client):
        await client.schedule("hourly", keep=1)
        await client.run_job()
        (old,) = await client.names()
        await client.ok("PUT", "a", b"new")
        run = await client.api("POST", "restores", snapshot=old)
        await client.run_job(HOUR_S)
        for name in (old, run["undo_snapshot"]):
            assert (await client.call("DELETE", f"snapshots/{name}"))["code"] == "RestoreInProgress"
        while await client.job("restore").work() is JobState.BUSY:
            continue
        assert await client.diff(old) == []
        await client.run_job(60)
        assert old not in await client.names()

    play(story)
