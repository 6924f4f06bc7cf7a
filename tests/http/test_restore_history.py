"""What a restore takes for the state of a bucket at some time, and how it notices that versions are missing."""

from __future__ import annotations

import json
import os
from contextlib import closing
from random import Random

import anyio
import apsw
import pytest

from objstore.jobs.buckets import pitr as restore_job
from objstore.model.restore_window import RestoreWindow
from objstore.service.pitr import history
from objstore.service.pitr.keys import KeyRestorer
from objstore.service.pitr.window import RestoreWindows
from tests.http.conftest import Clock
from tests.kit.clients.iam import Iam, Session
from tests.kit.clients.restore import HOUR_S, RestoreClient, counts
from tests.kit.s3_twin.arena import quick_directory

YEAR_MS = 365 * 24 * HOUR_S * 1000


@pytest.fixture
def folder():
    with quick_directory() as path:
        yield path / "data"


@pytest.fixture
def play(opener, folder):
    clock = Clock()

    def run_story(story, **storage):
        async def main():
            async with opener(folder, clock=clock, **storage) as web:
                return await story(RestoreClient(web))

        return anyio.run(main)

    return run_story


async def merge(client, random, version_ids, key, body):
    """The date is before the window, among the key's versions, or in the future."""
    version_id, roll = random.choice(version_ids), random.random()
    headers = client.provenance(version_id, random.choice([-(10**9), -500, -50, 300, 10**6]))
    if roll < 0.2 and version_id != "null":
        await client.ok("DELETE", key, b"", headers)
    elif roll < 0.4:
        await client.upload(key, [body], merge=headers)
    else:
        await client.ok("PUT", key, body, headers)


async def check_deleted_keys(client, states):
    """Every key that is gone is listed, with a time that brings back its last content."""
    last = {key: body for state in states for key, body in state.items()}
    listed = await client.deleted_keys()
    assert [one["key"] for one in listed] == sorted(last.keys() - states[-1].keys())
    for one in listed:
        await client.restore(one["at"], prefix=one["key"])
        assert (await client.contents())[one["key"]] == last[one["key"]]


@pytest.mark.parametrize("seed", range(int(os.environ.get("OBJSTORE_RESTORE_HISTORIES", "4"))))
def test_random_histories_match_recorded_contents(play, monkeypatch, seed):  # noqa: C901 - one branch for each kind of change
    """The reference model is a listing of the bucket, taken through S3 after each step."""
    random = Random(seed)
    monkeypatch.setattr(history, "PAGE_ROWS", random.choice([1, 2, 7]))
    monkeypatch.setattr(restore_job, "STEP_S", random.choice([-1, 1]))
    keys, version_ids = ["a", "a/1", "a/2", "b", "b/1"], ["null"]

    async def change(client, step):
        key, roll = random.choice(keys), random.random()
        body = str(random.randrange(4)).encode() * random.choice([0, 1, 1, 1, 150_000])
        if random.random() < 0.3:
            await merge(client, random, version_ids, key, body)
        elif roll < 0.4:
            await client.ok("PUT", key, body)
        elif roll < 0.5:
            await client.upload(key, [body])
        elif roll < 0.7:
            await client.ok("DELETE", key)
        elif roll < 0.9 and (versions := await client.versions()):
            key, version_id = random.choice(versions)
            await client.ok("DELETE", key, versionId=version_id)
        elif seed % 2 and step > 10:
            await client.versioning(random.choice(["Enabled", "Enabled", "Suspended"]))
            version_ids.extend(f"{number:032}" for number in range(6))

    async def story(client):
        for key in keys[:2]:
            await merge(client, random, version_ids, key, b"before the window")
        await client.ok("PUT", keys[0], b"local")
        await client.window(HOUR_S)
        history = [(client.mark(), await client.contents())]
        for step in range(70):
            if step % 7 == 6:
                (at, then), prefix = random.choice(history), random.choice(["", "", "a", "b/"])
                run = await client.restore(at, prefix=prefix)
                assert (run["state"], run["exact"], run["failures"]) == ("done", True, [])
                kept = {k: v for k, v in history[-1][1].items() if not k.startswith(prefix)}
                restored = {k: v for k, v in then.items() if k.startswith(prefix)}
                assert await client.contents() == kept | restored
            else:
                await change(client, step)
            history.append((client.mark(), await client.contents()))
        await check_deleted_keys(client, [contents for _, contents in history])
        last = await client.contents()
        await client.advance(HOUR_S + 1)
        assert (await client.window())["versions"] == 0
        assert await client.contents() == last

    play(story)


@pytest.mark.parametrize("has_window", [True, False])
def test_a_restore_undoes_an_import(play, has_window):
    async def story(client):
        await client.versioning("Enabled")
        await client.window(HOUR_S * has_window)
        await client.ok("PUT", "replaced", b"old", client.provenance("1" * 32, -2 * YEAR_MS))
        at = client.mark()
        for key in ("replaced", "created"):
            await client.ok("PUT", key, b"new", client.provenance("2" * 32, -YEAR_MS))
        await client.ok("PUT", "replaced", b"<Tagging><TagSet/></Tagging>", tagging="")
        run = await client.restore(at)
        assert (counts(run), run["exact"]) == ({"restored": 1, "deleted": 1}, has_window)
        assert await client.contents() == {"replaced": b"old"}
        await client.restore(run["started"])
        assert await client.contents() == {"replaced": b"new", "created": b"new"}

    play(story)


def test_a_damaged_record_fails_its_key_and_makes_the_result_inexact(play, folder):
    async def write(client):
        await client.window(HOUR_S)
        at = client.mark()
        for key in ("damaged", "intact"):
            await client.ok("PUT", key, b"new", client.provenance("null", -YEAR_MS))
        return at

    async def restore(client):
        run = await client.restore(at, delete_after_failures=True)
        assert (counts(run), run["exact"]) == ({"deleted": 1, "failed": 1}, False)

    at = play(write)
    with closing(apsw.Connection(str(folder / "catalog.sqlite"))) as catalog:
        catalog.execute("UPDATE objects SET record = zeroblob(40) WHERE key = ?", (b"damaged",))
    play(restore)


@pytest.mark.parametrize("change", ["off", "shorter", "off and on"])
def test_a_stale_configuration_deletes_nothing(play, monkeypatch, change):
    """The node reads the earlier window from its mirror, while the partitions have already released versions."""

    async def story(client):
        await client.window(HOUR_S)
        await client.ok("PUT", "k", b"old")
        at = client.mark()
        await client.window(1 if change == "shorter" else 0)
        await client.ok("PUT", "k", b"new")
        await client.advance(2)

        async def stale(*_):
            return RestoreWindow(HOUR_S, 0, HOUR_S)

        monkeypatch.setattr(RestoreWindows, "read", stale)
        if change == "off and on":
            await client.window(HOUR_S)
        run = await client.restore(at)
        assert (run["state"], run["scanned"]) == ("failed", 0)
        assert "no longer covers" in run["error"]
        assert await client.contents() == {"k": b"new"}

    play(story)


@pytest.mark.parametrize("page_rows", [1, 500])
def test_versions_that_expire_during_a_restore_cause_no_deletion(play, monkeypatch, page_rows):
    """They expire either before or after the restore has listed them."""
    monkeypatch.setattr(history, "PAGE_ROWS", page_rows)
    monkeypatch.setattr(restore_job, "_CONCURRENCY", 1)
    monkeypatch.setattr(restore_job, "STEP_S", 10 * HOUR_S)
    restore = KeyRestorer.restore

    async def story(client):
        async def then_expire(self, key):
            change = await restore(self, key)
            await client.advance(HOUR_S + 1)
            return change

        await client.window(HOUR_S)
        for key in "abc":
            await client.ok("PUT", key, b"old")
        at = client.mark()
        for key in "abc":
            await client.ok("PUT", key, b"new")
        monkeypatch.setattr(KeyRestorer, "restore", then_expire)
        run = await client.restore(at)
        assert await client.contents() == {"a": b"old", "b": b"new", "c": b"new"}
        assert (run["state"], run["failed"]) == (("failed", 0) if page_rows == 1 else ("done", 2))

    play(story)


def test_a_restore_stops_when_its_session_expires(play, monkeypatch):
    monkeypatch.setattr(restore_job, "_CONCURRENCY", 1)
    restore = KeyRestorer.restore

    async def story(client):
        async def then_expire(self, key):
            change = await restore(self, key)
            client.web.clock.at += 901_000
            return change

        await client.window(HOUR_S)
        at = client.mark()
        for key in "abc":
            await client.ok("PUT", key, b"new")
        granted = await Iam(client.web, service="sts").do("AssumeRole", DurationSeconds="900")
        session, body = Session(client.web, granted), json.dumps({"bucket": "box", "at": at})
        monkeypatch.setattr(KeyRestorer, "restore", then_expire)
        started = await client.web.as_user(*session.keys).ask(
            "POST",
            "/_/api/v1/restores",
            (),
            [("x-amz-security-token", session.token)],
            body.encode(),
        )
        run = await client.finish(json.loads(started.body))
        assert (run["state"], run["deleted"]) == ("failed", 1)
        assert "expired" in run["error"]
        monkeypatch.undo()
        assert counts(await client.restore(at)) == {"deleted": 2, "unchanged": 1}

    play(story)
