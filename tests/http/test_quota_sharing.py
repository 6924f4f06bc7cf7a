"""Quotas count a renamed or restored version together with its source."""

from __future__ import annotations

import json
from functools import partial
from random import Random

import anyio
import pytest

from objstore.model.charges import REWRITES_MAX
from tests.http.conftest import Clock
from tests.kit.clients.restore import HOUR_S, RestoreClient, counts
from tests.kit.machines.corruptions import catalog_rows
from tests.kit.s3_twin.arena import quick_directory

BODIES = {
    key: Random(key).randbytes(size)
    for key, size in (("a/inline", 3000), ("a/linked", 200_000), ("a/parts", 150_000))
}
SIZE = sum(map(len, BODIES.values()))
ROOM = 1000
ENCRYPTED = {"x-amz-server-side-encryption": "AES256"}


class Client(RestoreClient):
    async def fill(self, owner="bucket", headers=()):
        """Store `BODIES` under a quota that leaves `ROOM` bytes."""
        for key, body in BODIES.items():
            upload = self.upload(key, [body], headers) if "parts" in key else None
            await (upload or self.ok("PUT", key, body, headers))
        if owner == "bucket":
            body = f"<QuotaConfiguration><Bytes>{SIZE + ROOM}</Bytes></QuotaConfiguration>"
            await self.ok("PUT", "", body.encode(), quota="")
        else:
            await self.iam("PutAccountQuota", Bytes=SIZE + ROOM)

    async def iam(self, action, **values):
        body = json.dumps({"AccountName": "root", **values}).encode()
        response = await self.web.ask("POST", f"/_/api/v1/iam/{action}", body=body)
        assert response.status == 200, response.body
        return json.loads(response.body)

    async def used(self):
        return int((await self.ok("GET", quota="")).element("UsedBytes"))

    async def delete_all(self):
        for key in await self.contents():
            await self.ok("DELETE", key)

    async def rename(self, source, key):
        return await self.s3("PUT", key, b"", {"x-amz-rename-source": source}, renameObject="")

    async def rename_all(self, old="a/", new="b/"):
        for key in await self.contents():
            response = await self.rename(key, key.replace(old, new))
            assert response.status == 200, response.body

    async def copy(self, source, key, **headers):
        replacing = {"x-amz-copy-source": f"box/{source}", "x-amz-metadata-directive": "REPLACE"}
        return await self.s3("PUT", key, b"", replacing | headers)

    async def predicted(self, at="", **options):
        dry = await self.restore(at, dry_run=True, **options)
        run = await self.restore(at, **options)
        assert (dry["state"], dry["error"]) == (run["state"], run["error"])
        return run

    async def require_counted_once(self):
        assert await self.used() == SIZE
        assert (await self.s3("PUT", "more", bytes(ROOM + 1))).element("Code") == "QuotaExceeded"
        version_id = (await self.ok("PUT", "more", bytes(ROOM))).headers.get("x-amz-version-id")
        await self.ok("DELETE", "more", versionId=version_id or "null")

    async def remove_in_any_order(self, seed):
        """The bytes of an object count until its last version and its last snapshot are gone."""
        steps = [partial(self.delete_snapshot, one) for one in await self.snapshots()]
        steps += [partial(self.ok, "DELETE", k, versionId=v) for k, v in await self.versions()]
        Random(seed).shuffle(steps)
        for remove in steps:
            await remove()
            views = [{"x-tigris-snapshot-version": one} for one in await self.snapshots()]
            listings = [await self.ok("GET", headers=view, versions="") for view in ({}, *views)]
            text = b"".join(listing.body for listing in listings)
            sizes = [size for size in map(len, BODIES.values()) if b"<Size>%d<" % size in text]
            assert await self.used() == sum(sizes)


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
                return await story(Client(web))

        return anyio.run(main)

    return run_story


@pytest.mark.parametrize(
    ("owner", "headers", "versioning"),
    [("bucket", {}, ""), ("account", ENCRYPTED, ""), ("bucket", ENCRYPTED, "Enabled")],
)
def test_a_full_bucket_is_restored_and_the_restore_undone(play, folder, owner, headers, versioning):
    async def story(client):
        if versioning:
            await client.versioning(versioning)
        await client.fill(owner, headers)
        await client.snapshot("good")
        await client.delete_all()
        undo = (await client.predicted(snapshot="good"))["undo_snapshot"]
        await client.require_counted_once()
        assert counts(await client.predicted(snapshot=undo)) == {"deleted": 3}
        assert counts(await client.predicted(snapshot="good")) == {"restored": 3}
        assert await client.contents() == BODIES

    async def after_restart(client):
        await client.require_counted_once()
        await client.remove_in_any_order(owner + versioning)

    play(story)
    play(after_restart)
    assert not catalog_rows(folder)


@pytest.mark.parametrize("keeper", ["snapshot", "Enabled", "Suspended", "window"])
def test_a_full_bucket_is_renamed_changed_and_restored(play, keeper):
    async def story(client):
        if keeper in {"Enabled", "Suspended"}:
            await client.versioning("Enabled")
        await client.fill()
        if keeper == "Suspended":
            await client.versioning(keeper)
        if keeper != "Enabled":
            await client.window(HOUR_S)
        target = {"snapshot": await client.snapshot()} if keeper == "snapshot" else {}
        at = "" if target else client.mark()
        await client.rename_all()
        await client.require_counted_once()
        for key in await client.contents():
            assert (await client.copy(key, key)).status == 200
        assert (await client.copy("b/linked", "other")).element("Code") == "QuotaExceeded"
        await client.require_counted_once()
        run = await client.predicted(at, allow_incomplete=keeper == "Enabled", **target)
        assert (run["restored"], run["deleted"]) == (3, 3), run
        assert await client.contents() == BODIES
        await client.require_counted_once()
        await client.remove_in_any_order(keeper)

    play(story)


def test_a_version_in_the_window_is_counted_only_while_a_snapshot_retains_it(play):
    async def story(client):
        await client.window(HOUR_S)
        await client.fill()
        snapshot, at = await client.snapshot(), client.mark()
        await client.delete_all()
        assert counts(await client.predicted(at)) == {"restored": 3}
        await client.require_counted_once()
        await client.delete_all()
        await client.delete_snapshot(snapshot)
        assert await client.used() == 0
        await client.ok("PUT", "other", bytes(2 * ROOM))
        assert "exceeds the quota" in (await client.predicted(at))["error"]

    play(story)


def test_only_linked_data_can_be_repeated_without_limit(play):
    async def story(client):
        await client.versioning("Enabled")
        await client.fill()
        for key, free in (("a/linked", 2 * REWRITES_MAX), ("a/inline", REWRITES_MAX)):
            statuses = [(await client.copy(key, key)).status for _ in range(2 * REWRITES_MAX)]
            assert statuses.count(200) == free
        assert (await client.rename("a/inline", "b")).element("Code") == "QuotaExceeded"
        assert (await client.copy("a/linked", "a/linked", **ENCRYPTED)).status == 403
        await client.require_counted_once()

    play(story)


def test_replacing_a_version_frees_nothing_while_another_has_its_bytes(play):
    async def story(client):
        await client.fill()
        snapshot = await client.snapshot()
        await client.rename_all()
        await client.predicted(snapshot=snapshot, prefix="a/", allow_data_loss=True)
        await client.delete_snapshot(snapshot)
        assert (await client.s3("PUT", "a/linked", bytes(2 * ROOM))).status == 403
        await client.ok("DELETE", "b/linked")
        await client.ok("PUT", "a/linked", bytes(len(BODIES["a/linked"])))
        await client.require_counted_once()

    play(story)


@pytest.mark.parametrize("owner", ["bucket", "account"])
def test_errors_and_reports_name_what_snapshots_retain(play, owner):
    async def story(client):
        await client.fill(owner)
        await client.snapshot()
        await client.rename_all()
        # The first write is rejected before its body is read, and the second at its commit.
        for key in ("new", "b/linked"):
            message = (await client.s3("PUT", key, bytes(2 * ROOM))).element("Message")
            assert f"Snapshots retain {SIZE:,} bytes" in message
        quota, account = await client.ok("GET", quota=""), await client.iam("GetAccountQuota")
        for name in ("UsedBytes", "SnapshotBytes", "SharedBytes"):
            assert int(quota.element(name)) == account[name] == SIZE
        (row,) = json.loads((await client.web.ask("GET", "/_/api/v1/buckets")).body)["buckets"]
        assert row["used_bytes"] == row["snapshot_bytes"] == row["shared_bytes"] == SIZE

    play(story)
