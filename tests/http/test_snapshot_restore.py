"""Restores from a bucket snapshot, and the effect of snapshots on the checks of every restore."""

from __future__ import annotations

import json
from random import Random
from unittest.mock import AsyncMock

import anyio
import pytest

from objstore.admin.protection import restores
from objstore.jobs.buckets import pitr as restore_job
from objstore.model import charges
from objstore.model.errors import DriveUnavailable
from objstore.service.pitr import snapshots
from objstore.service.pitr.records import RestoreRecords
from objstore.service.pitr.writer import RestoreWriter
from tests.http.conftest import Clock
from tests.kit.clients.restore import HOUR_S, RestoreClient, counts
from tests.kit.machines.corruptions import catalog_rows, damage_row
from tests.kit.s3_twin.arena import quick_directory

LARGE = Random(1).randbytes(200_000)
OLD = {"a/deleted": b"old", "a/parts": LARGE, "b/replaced": LARGE[1:], "b/same": b"old"}
NEW = {"a/created": b"new", "a/parts": b"new", "b/replaced": b"new", "b/same": b"old"}


@pytest.fixture
def folder():
    with quick_directory() as path:
        yield path / "data"


@pytest.fixture
def play(opener, folder):
    clock = Clock()

    def run_story(story):
        async def main():
            async with opener(folder, clock=clock) as web:
                return await story(RestoreClient(web))

        return anyio.run(main)

    return run_story


async def change_after_snapshot(client):
    """Store `OLD`, take the snapshot `good`, and change the bucket to `NEW`."""
    for key, body in OLD.items():
        await (client.upload(key, [body]) if "parts" in key else client.ok("PUT", key, body))
    snapshot = await client.snapshot("good")
    await client.ok("DELETE", "a/deleted")
    for key, body in NEW.items() - OLD.items():
        await client.ok("PUT", key, body)
    return snapshot


async def predicted(client, snapshot="good", **options):
    """Restore after a dry run, which must change nothing and report the same."""
    before = await client.versions(), await client.contents(), await client.snapshots()
    dry = await client.restore("", snapshot=snapshot, dry_run=True, **options)
    assert (await client.versions(), await client.contents(), await client.snapshots()) == before
    run = await client.restore("", snapshot=snapshot, **options)
    varying = dict.fromkeys(("id", "dry_run", "started", "ended", "undo_snapshot"))
    assert dry | varying == run | varying
    return run


def failures(run):
    return {failure["key"]: failure["code"] for failure in run["failures"]}


async def set_quota(client, size):
    body = f"<QuotaConfiguration><Bytes>{size}</Bytes></QuotaConfiguration>"
    await client.ok("PUT", "", body.encode(), quota="")


def before_first_copy(monkeypatch, action):
    copy, pending = RestoreWriter.copy, [action]

    async def interfere(*arguments):
        if pending:
            await pending.pop()()
        await copy(*arguments)

    monkeypatch.setattr(RestoreWriter, "copy", interfere)
    monkeypatch.setattr(restore_job, "_CONCURRENCY", 1)
    monkeypatch.setattr(snapshots, "PAGE_KEYS", 1)


@pytest.mark.parametrize("versioning", ["", "Enabled", "Suspended"])
def test_a_restore_visits_only_changed_keys_and_can_be_undone(play, versioning):
    async def story(client):
        if versioning:
            await client.versioning(versioning)
        snapshot = await change_after_snapshot(client)
        run = await predicted(client)
        assert counts(run) == {"restored": 3, "deleted": 1}
        assert (run["snapshot"], run["exact"], await client.contents()) == (snapshot, True, OLD)
        again = await predicted(client, snapshot)
        assert (counts(again), again["undo_snapshot"]) == ({"unchanged": 4}, None)
        assert await client.snapshots() == [snapshot, run["undo_snapshot"]]

        await predicted(client, run["undo_snapshot"], prefix="a/")
        assert await client.contents() == NEW | {"b/replaced": LARGE[1:]}
        for one in await client.snapshots():
            await client.delete_snapshot(one)
        assert await client.contents() == NEW | {"b/replaced": LARGE[1:]}

    play(story)


def test_a_key_with_its_old_date_and_content_gets_its_attributes_back(play):
    async def story(client):
        await client.ok("PUT", "k", b"same", {"x-amz-meta-by": "old"})
        written = client.web.clock.at
        await client.snapshot("good")
        await client.ok("DELETE", "k")
        client.web.clock.at = written - 10
        await client.ok("PUT", "k", b"same")
        assert counts(await predicted(client)) == {"restored": 1}
        assert (await client.ok("GET", "k")).headers["x-amz-meta-by"] == "old"

    play(story)


@pytest.mark.parametrize("allow_data_loss", [False, True])
def test_writes_during_a_restore_are_kept(play, monkeypatch, allow_data_loss):
    async def story(client):
        async def write():
            for key in ("a/created", "a/deleted", "b/replaced", "c/later"):
                await client.ok("PUT", key, b"client")

        await change_after_snapshot(client)
        before_first_copy(monkeypatch, write)
        run = await client.restore("", snapshot="good", allow_data_loss=allow_data_loss)
        written = dict.fromkeys(("a/created", "a/deleted", "b/replaced", "c/later"), b"client")
        assert await client.contents() == OLD | written
        assert failures(run).keys() >= written.keys() - {"c/later"}
        assert (run["restored"], run["deleted"]) == (1, 0)
        assert len(await client.snapshots()) == 2 - allow_data_loss

    play(story)


@pytest.mark.parametrize(("index", "key"), [(0, "a/"), (1, "a/"), (0, "a/parts")])
def test_deleting_either_snapshot_fails_the_restore(play, monkeypatch, index, key):
    async def story(client):
        async def delete():
            found = await client.ok("GET", "", b"", {"x-tigris-snapshot": "box"})
            snapshot = found.body.decode().split("<Name>")[index + 1][:19]
            with pytest.raises(AssertionError, match="RestoreInProgress"):
                await client.delete_snapshot(snapshot)
            # A node that has not seen the restore yet accepts the request.
            monkeypatch.setattr(RestoreRecords, "snapshots_in_use", AsyncMock(return_value={}))
            await client.delete_snapshot(snapshot)

        await change_after_snapshot(client)
        before_first_copy(monkeypatch, delete)
        run = await client.restore("", snapshot="good", prefix=key)
        assert (run["state"], "was deleted" in run["error"]) == ("failed", True)
        assert (await client.contents()).items() >= NEW.items()

    play(story)


def test_a_step_that_is_repeated_counts_its_keys_once(play, monkeypatch):
    save, lost = RestoreRecords.save, set()

    async def lose_first_save(self, run, cursor):
        if cursor not in lost:
            lost.add(cursor)
            raise DriveUnavailable("no drive")
        return await save(self, run, cursor)

    async def story(client):
        await change_after_snapshot(client)
        monkeypatch.setattr(RestoreRecords, "save", lose_first_save)
        monkeypatch.setattr(restore_job, "_RETRY_S_MAX", 0.0)
        run = await client.restore("", snapshot="good")
        assert counts(run) == {"restored": 3, "deleted": 1}
        assert (await client.contents(), len(await client.snapshots())) == (OLD, 2)

    play(story)


def test_a_damaged_record_does_not_look_like_a_missing_key(play, folder):
    play(change_after_snapshot)
    (row,) = (row for row in catalog_rows(folder) if row.values.get("key") == b"\xff\x02b/replaced")
    damage_row(folder, row, Random(1), "record")

    async def story(client):
        run = await predicted(client)
        assert failures(run) == {"b/replaced": "InternalError", "a/created": "DeletionWithheld"}
        assert (run["exact"], (await client.contents())["b/replaced"]) == (False, b"new")

    play(story)


def test_a_copy_that_counts_must_fit_beside_what_the_undo_snapshot_keeps(play, monkeypatch):
    async def story(client):
        await client.ok("PUT", "k", b"o" * 100)
        snapshot = await client.snapshot("good")
        await client.ok("PUT", "k", b"n" * 100)
        await set_quota(client, 299)
        monkeypatch.setattr(charges, "REWRITES_MAX", 0)
        run = await predicted(client)
        assert (run["state"], run["undo_snapshot"]) == ("failed", None)
        assert "quota of the bucket" in run["error"]
        assert counts(await predicted(client, allow_data_loss=True)) == {"restored": 1}
        assert await client.snapshots() == [snapshot]

    play(story)


def test_a_null_version_that_no_snapshot_keeps_is_not_destroyed(play):
    async def story(client):
        await client.versioning("Enabled")
        await client.ok("PUT", "k", b"old")
        await client.snapshot("good")
        for status, body in (("Suspended", b"only copy"), ("Enabled", b"new")):
            await client.versioning(status)
            await client.ok("PUT", "k", body)
        await client.versioning("Suspended")
        assert failures(await predicted(client)) == {"k": "WouldDestroyData"}

    play(story)


def test_a_restore_to_a_time_knows_what_snapshots_keep(play, monkeypatch):
    monkeypatch.setattr(charges, "REWRITES_MAX", 0)  # so that an inline copy counts in full

    async def story(client):
        await client.versioning("Enabled")
        await client.ok("PUT", "k", b"o" * 100)
        at = client.mark()
        await client.versioning("Suspended")
        await client.ok("PUT", "k", b"n" * 100)
        assert failures(await client.restore(at, allow_incomplete=True)) == {
            "k": "WouldDestroyData"
        }
        await client.snapshot()
        await set_quota(client, 299)
        assert "quota" in (await client.restore(at, allow_incomplete=True))["error"]
        await set_quota(client, 300)
        assert counts(await client.restore(at, allow_incomplete=True)) == {"restored": 1}

    play(story)


def test_a_requester_needs_the_permissions_of_reading_a_snapshot(play):
    async def story(client):
        async def allow(*actions):
            statement = {
                "Effect": "Allow",
                "Principal": {"AWS": "*"},
                "Action": [f"s3:{action}" for action in actions],
                "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"],
            }
            policy = {"Version": "2012-10-17", "Statement": [statement]}
            await client.ok("PUT", "", json.dumps(policy).encode(), policy="")

        ann = RestoreClient(client.web.as_user("ann-key", "ann-secret-0123"))
        await change_after_snapshot(client)
        needed = ["ListBucket", "ListBucketVersions", "CreateBucketSnapshot"]
        for missing in needed:
            await allow(*set(needed) - {missing})
            assert (await ann.restore("", snapshot="good"))["code"] == "AccessDenied"
        for read in ("GetObject", "GetObjectVersion"):
            await allow(*needed, read, "PutObject")
            run = await ann.restore("", snapshot="good")
            assert (counts(run), run["undo_snapshot"]) == ({"failed": 4}, None)
        await allow(*needed, "GetObject", "GetObjectVersion", "PutObject", "DeleteObject")
        assert counts(await ann.restore("", snapshot="good")) == {"restored": 3, "deleted": 1}
        assert len(await client.snapshots()) == 2

    play(story)


def test_bad_requests_change_nothing(play, monkeypatch):
    async def story(client):
        await client.window(HOUR_S)
        snapshot = await change_after_snapshot(client)
        assert (await client.restore(client.mark(), snapshot="good"))["code"] == "InvalidParameter"
        for name in ("other", "1", "x" * 2000):
            assert (await client.restore("", snapshot=name))["code"] == "NoSuchSnapshot"
        monkeypatch.setattr(restores, "SNAPSHOTS_MAX", 1)
        assert (await predicted(client))["code"] == "TooManySnapshots"
        assert (await client.contents(), await client.snapshots()) == (NEW, [snapshot])

    play(story)


def test_an_undo_snapshot_restores_only_the_prefix_of_its_restore(play, monkeypatch):
    monkeypatch.setattr("objstore.service.pitr.records._KEPT_PER_BUCKET", 1)

    async def story(client):
        await change_after_snapshot(client)
        first = await client.restore("", snapshot="good", prefix="a/")
        await client.ok("PUT", "b/later", b"work")
        for _ in range(2):
            await client.restore("", snapshot="good", dry_run=True)
        await client.snapshots()
        for name in (f"before-restore-{first['id']}", first["undo_snapshot"]):
            assert (await client.restore("", snapshot=name))["prefix"] == "a/"
            assert await client.contents() == NEW | {"b/later": b"work"}
        await client.delete_snapshot(first["undo_snapshot"])
        await client.restore("", snapshot="good", dry_run=True)
        await client.snapshots()
        assert (await client.api("GET", f"restores/{first['id']}"))["code"] == "NoSuchRestore"

    play(story)
