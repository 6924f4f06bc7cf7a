"""The checks of a restore: it destroys nothing, copies before it deletes, and its dry run predicts it."""

from __future__ import annotations

import json
from base64 import b64encode
from hashlib import md5
from random import Random

import anyio
import anyio.lowlevel
import pytest
from msgspec.structs import replace

from objstore.encryption.key_service import KeyService
from objstore.jobs.buckets import pitr as restore_job
from objstore.model.errors import MasterKeyUnavailable
from objstore.service.pitr import history
from objstore.service.pitr.writer import RestoreWriter
from objstore.storage.drive import DriveUsage
from objstore.storage.posix_drive import PosixDrive
from tests.http.conftest import Clock
from tests.kit.clients.iam import Iam
from tests.kit.clients.restore import HOUR_S, RestoreClient, counts
from tests.kit.machines.corruptions import catalog_rows, damage_row, damage_shard, shard_files
from tests.kit.machines.files import stat_present
from tests.kit.s3_twin.arena import quick_directory

LARGE = Random(1).randbytes(200_000)
SSE = "x-amz-server-side-encryption"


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


async def predicted(client, at, **options):
    """Restore after a dry run, which must change nothing and report the same."""
    before = await client.versions(), await client.window()
    dry = await client.restore(at, dry_run=True, **options)
    assert (await client.versions(), (await client.window())["versions"]) == (
        before[0],
        before[1]["versions"],
    )
    run = await client.restore(at, **options)
    varying = dict.fromkeys(("id", "dry_run", "started", "ended"))
    assert dry | varying == run | varying
    return run


def failures(run):
    return {failure["key"]: failure["code"] for failure in run["failures"]}


async def configure(client, root, content, **query):
    body = f"<{root}>{content}</{root}>".encode()
    await client.ok(
        "PUT", "", body, {"content-md5": b64encode(md5(body).digest()).decode()}, **query
    )


async def set_rule(client, action):
    rule = f"<Rule><ID>r</ID><Status>Enabled</Status><Filter/>{action}</Rule>"
    await configure(client, "LifecycleConfiguration", rule, lifecycle="")


async def set_default_encryption(client, rule):
    root = "ServerSideEncryptionConfiguration"
    await configure(client, root, f"<Rule>{rule}</Rule>", encryption="")


async def move(client, files):
    """Write files below `z/`, and move them to `a/`, which a restore visits first. Return the time in between."""
    await client.window(HOUR_S)
    for name, body in files.items():
        await client.ok("PUT", f"z/{name}", body)
    at = client.mark()
    for name, body in files.items():
        await client.ok("PUT", f"a/{name}", body)
        await client.ok("DELETE", f"z/{name}")
    return at


@pytest.mark.parametrize("remedy", ["flag", "window", "versioning"])
def test_null_versions_are_destroyed_only_on_request(play, remedy):
    async def story(client):
        await client.versioning("Enabled")
        for key in ("hidden", "replaced", "safe"):
            await client.ok("PUT", key, b"old")
        at = client.mark()
        await client.ok("PUT", "safe", b"new")
        await client.versioning("Suspended")
        for key in ("created", "hidden", "replaced"):
            await client.ok("PUT", key, b"only copy")
        await client.versioning("Enabled")
        await client.ok("PUT", "hidden", b"new")
        await client.versioning("Suspended")

        run = await predicted(client, at, allow_incomplete=True)
        assert failures(run) == dict.fromkeys(("created", "hidden", "replaced"), "WouldDestroyData")
        for key in failures(run):
            assert (await client.ok("GET", key, versionId="null")).body == b"only copy"
        undone = await predicted(client, run["started"], allow_incomplete=True)
        assert counts(undone) == {"restored": 1, "unchanged": 3}

        if remedy == "window":
            await client.window(HOUR_S)
        elif remedy == "versioning":
            await client.versioning("Enabled")
        new = await client.contents()
        run = await predicted(client, at, allow_incomplete=True, allow_data_loss=remedy == "flag")
        assert counts(run) == {"restored": 3, "deleted": 1}
        assert await client.contents() == dict.fromkeys(("hidden", "replaced", "safe"), b"old")
        if remedy != "flag":
            await client.restore(run["started"])
            assert await client.contents() == new

    play(story)


def test_a_null_version_may_be_replaced_by_its_own_copy(play):
    async def story(client):
        await client.ok("PUT", "k", b"old")
        at = client.mark()
        await client.versioning("Enabled")
        for key in ("k", "created"):
            await client.ok("PUT", key, b"new")
        await client.versioning("Suspended")
        run = await predicted(client, at, allow_incomplete=True)
        assert counts(run) == {"restored": 1, "deleted": 1}
        assert await client.contents() == {"k": b"old"}

    play(story)


@pytest.mark.parametrize("is_multipart", [False, True])
def test_versioning_is_checked_again_before_the_commit(play, monkeypatch, is_multipart):
    copy = RestoreWriter.copy

    async def story(client):
        async def suspend_first(*arguments):
            await client.versioning("Suspended")
            await copy(*arguments)

        await client.versioning("Enabled")
        await (client.upload("k", [LARGE]) if is_multipart else client.ok("PUT", "k", LARGE))
        at = client.mark()
        await client.versioning("Suspended")
        await client.ok("PUT", "k", b"only copy")
        await client.versioning("Enabled")
        monkeypatch.setattr(RestoreWriter, "copy", suspend_first)
        assert failures(await client.restore(at)) == {"k": "WouldDestroyData"}
        assert await client.contents() == {"k": b"only copy"}

    play(story)


def test_a_window_that_ends_during_a_restore_protects_nothing_more(play, monkeypatch):
    monkeypatch.setattr(restore_job, "_CONCURRENCY", 1)
    delete = RestoreWriter.delete

    async def story(client):
        async def then_wait(*arguments):
            await delete(*arguments)
            assert (await client.window(0))["code"] == "OperationAborted"
            client.web.clock.at += 61_000

        await client.versioning("Suspended")
        at = client.mark()
        for key in "ab":
            await client.ok("PUT", key, b"only copy")
        await client.window(60)
        monkeypatch.setattr(RestoreWriter, "delete", then_wait)
        run = await client.restore(at, allow_incomplete=True)
        assert (run["deleted"], failures(run)) == (1, {"b": "WouldDestroyData"})

    play(story)


def test_lifecycle_must_not_remove_what_a_restore_displaces_or_writes(play):
    async def story(client):
        await client.versioning("Enabled")
        for key, body in (("full", b"0"), ("full", b"1"), ("short", b"1")):
            await client.ok("PUT", key, body)
        at = client.mark()
        for key in ("full", "short"):
            await client.ok("PUT", key, b"2")
        count = "<NewerNoncurrentVersions>2</NewerNoncurrentVersions>"
        await set_rule(
            client, f"<NoncurrentVersionExpiration>{count}</NoncurrentVersionExpiration>"
        )
        assert failures(await predicted(client, at)) == {"full": "WouldDestroyData"}
        await client.advance(1)
        assert len(await client.versions()) == 6

        async with client.job("lifecycle")._working:
            await set_rule(client, "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>")
            run = await predicted(client, at, allow_data_loss=True)
            assert failures(run) == {"full": "WouldExpire"}

    play(story)


@pytest.mark.parametrize("scope", ["bucket", "account"])
@pytest.mark.parametrize(("unit", "needed"), [("Bytes", 600), ("Objects", 6)])
def test_copies_must_fit_a_quota_before_anything_changes(play, scope, unit, needed):
    files = {name: name.encode() * 100 for name in "123"}

    async def story(client):
        async def limit(amount):
            if scope == "bucket":
                await configure(
                    client, "QuotaConfiguration", f"<{unit}>{amount}</{unit}>", quota=""
                )
            else:
                await Iam(root).do("PutAccountQuota", AccountName="ann", **{unit: str(amount)})

        root = client.web
        if scope == "account":
            await client.ok("DELETE")
            client = RestoreClient(root.as_user("ann-key", "ann-secret-0123"))
            await client.ok("PUT")
        at = await move(client, files)
        moved = await client.contents()
        await limit(needed - 1)
        run = await predicted(client, at)
        assert (run["state"], await client.contents()) == ("failed", moved)
        assert f"quota of the {scope}" in run["error"]
        await limit(needed)
        assert counts(await predicted(client, at)) == {"restored": 3, "deleted": 3}

    play(story)


def test_a_quota_with_room_for_one_upload_is_enough(play):
    async def story(client):
        await client.window(HOUR_S)
        for key in "abcd":
            await client.upload(key, [b"o" * 100])
        at = client.mark()
        for key in "abcd":
            await client.ok("PUT", key, b"n" * 100)
        for limit, state in ((499, "failed"), (500, "done")):
            await configure(client, "QuotaConfiguration", f"<Bytes>{limit}</Bytes>", quota="")
            run = await predicted(client, at)
            assert (run["state"], run["failures"]) == (state, [])
        assert set((await client.contents()).values()) == {b"o" * 100}

    play(story)


def test_a_restore_by_links_needs_no_free_space(play, folder, monkeypatch):
    """The drive is 90% full, and most of that is the deleted folder."""
    size = len(LARGE) * 2

    def usage_of(_root, _reserve):
        used = sum(
            {
                one.st_ino: one.st_size for one in stat_present(shard_files([folder])).values()
            }.values()
        )
        return DriveUsage(size * 10 // 9, size * 10 // 9 - used, 0, 0, 0, 0)

    async def story(client):
        await client.window(HOUR_S)
        await client.ok("PUT", "a/file", LARGE)
        await client.upload("a/parts", [LARGE])
        at = client.mark()
        for key in ("a/file", "a/parts"):
            await client.ok("DELETE", key)
        monkeypatch.setattr("objstore.storage.space_guard.usage_of", usage_of)
        monkeypatch.setattr("objstore.storage.space_guard._AMPLE_S", 0)
        assert counts(await predicted(client, at)) == {"restored": 2}
        assert await client.contents() == {"a/file": LARGE, "a/parts": LARGE}
        assert [path.stat().st_nlink for path in shard_files([folder])] == [2] * 4

    play(story)


def test_a_restore_by_links_fails_first_on_drives_at_their_reserve(play, monkeypatch):
    usage = PosixDrive.usage

    async def full(self):
        return replace(await usage(self), free_bytes=1, reserve_bytes=2)

    async def story(client):
        at = await move(client, {"file": LARGE})
        monkeypatch.setattr(PosixDrive, "usage", full)
        run = await predicted(client, at)
        assert (run["state"], await client.contents()) == ("failed", {"a/file": LARGE})
        assert "reached their reserve" in run["error"]

    play(story)


def test_copies_must_fit_the_drives_with_their_trash(play, monkeypatch):
    """As in an upgraded store whose feature level does not allow links yet."""
    monkeypatch.setattr(
        "objstore.drive_management.directories.mark_new_store",
        lambda _: anyio.lowlevel.checkpoint(),
    )
    usage = PosixDrive.usage

    async def almost_full(self):
        return replace(await usage(self), free_bytes=len(LARGE) // 2, reserve_bytes=0)

    async def story(client):
        at = await move(client, {"file": LARGE})
        monkeypatch.setattr(PosixDrive, "usage", almost_full)
        run = await predicted(client, at)
        assert (run["state"], await client.contents()) == ("failed", {"a/file": LARGE})
        assert "drives have free" in run["error"]
        await client.web.ask("PUT", "/other")
        await client.web.ask("PUT", "/other/junk", body=LARGE)
        await client.web.ask("DELETE", "/other/junk")
        await client.advance(600)
        await client.job("garbage-collector").work()
        assert counts(await predicted(client, at)) == {"restored": 1, "deleted": 1}

    play(story)


@pytest.mark.parametrize("damage", ["payload", "deleted", "record", "data"])
def test_a_damaged_version_fails_its_key_and_withholds_deletions(play, folder, monkeypatch, damage):
    monkeypatch.setattr(history, "PAGE_ROWS", 1)
    monkeypatch.setattr(restore_job, "STEP_S", -1)
    files = {"bad": b"inline" if damage == "data" else LARGE, "good": b"small"}
    at = play(lambda client: move(client, files))
    if damage in {"record", "data"}:
        (row,) = (row for row in catalog_rows(folder) if row.values["key"].endswith(b"z/bad"))
        damage_row(folder, row, Random(1), damage)
    else:
        damage_shard(shard_files([folder])[0], damage, Random(1))

    async def story(client):
        run = await predicted(client, at)
        withheld = dict.fromkeys(("a/bad", "a/good"), "DeletionWithheld")
        assert failures(run) == {"z/bad": "InternalError", **withheld}
        assert "damaged" in run["failures"][0]["message"]
        assert await client.contents() == {
            "a/bad": files["bad"],
            "a/good": b"small",
            "z/good": b"small",
        }
        run = await predicted(client, at, delete_after_failures=True)
        assert counts(run) == {"deleted": 2, "unchanged": 1, "failed": 1}

    play(story)


def test_a_version_without_its_master_key_does_not_replace_a_readable_one(play, monkeypatch):
    async def lost(*_):
        raise MasterKeyUnavailable

    async def story(client):
        await client.window(HOUR_S)
        await client.ok("PUT", "k", b"old", {SSE: "AES256"})
        at = client.mark()
        await client.ok("PUT", "k", b"new")
        monkeypatch.setattr(KeyService, "unwrap", lost)
        assert failures(await predicted(client, at)) == {"k": "KMS.KMSInvalidStateException"}
        assert await client.contents() == {"k": b"new"}

    play(story)


def test_a_dry_run_creates_no_master_key(play):
    async def story(client):
        async def keys():
            return json.loads((await client.web.ask("GET", "/_/api/v1/master-keys")).body)["keys"]

        at = await move(client, {"file": b"plain"})
        default = "ApplyServerSideEncryptionByDefault"
        await set_default_encryption(
            client, f"<{default}><SSEAlgorithm>AES256</SSEAlgorithm></{default}>"
        )
        before = await keys()
        assert counts(await client.restore(at, dry_run=True)) == {"restored": 1, "deleted": 1}
        assert await keys() == before

    play(story)


def test_a_restore_compares_every_attribute(play):
    kms = {SSE: "aws:kms"}
    changes = {
        "class": ({}, {"x-amz-storage-class": "REDUCED_REDUNDANCY"}),
        "checksum": ({"x-amz-checksum-crc32": "rfPzYw=="}, {}),
        "encryption": ({SSE: "AES256"}, {}),
        "context": (kms | {f"{SSE}-context": b64encode(b'{"a":"b"}').decode()}, kms),
        "type": ({"content-type": "text/a"}, {"content-type": "text/b"}),
        "metadata": ({"x-amz-meta-a": "1"}, {}),
        "tags": ({"x-amz-tagging": "a=b"}, {}),
    }

    async def described(client):
        varying = dict.fromkeys(("date", "last-modified", "x-amz-request-id", "x-amz-id-2"))
        mode = {"x-amz-checksum-mode": "ENABLED"}
        return [(await client.ok("GET", key, b"", mode)).headers | varying for key in changes]

    async def story(client):
        await client.window(HOUR_S)
        for key, (old, _) in changes.items():
            await client.ok("PUT", key, b"data", old)
        at, before = client.mark(), await described(client)
        for key, (_, new) in changes.items():
            await client.ok("PUT", key, b"data", new)
        assert counts(await predicted(client, at)) == {"restored": len(changes)}
        assert await described(client) == before
        assert counts(await predicted(client, at)) == {"unchanged": len(changes)}

    play(story)
