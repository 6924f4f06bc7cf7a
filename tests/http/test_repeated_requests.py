"""Renames, snapshots and restores that are ambiguous, repeated or interrupted."""

from __future__ import annotations

import asyncio
from functools import partial

import anyio
import pytest

from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import QuorumNotReached, StorageFull
from objstore.service.pitr.records import RestoreRecords
from tests.http.conftest import Clock
from tests.kit.clients.restore import RestoreClient
from tests.kit.s3_twin.arena import quick_directory

SOURCE, TOKEN, VERSION = "x-amz-rename-source", "x-amz-client-token", "x-tigris-snapshot-version"
PAST, FUTURE = "Wed, 01 Jan 2020 00:00:00 GMT", "Wed, 01 Jan 2200 00:00:00 GMT"


@pytest.fixture
def play(opener):
    """Run a story on a server. A second call restarts it."""
    clock = Clock()
    with quick_directory() as path:

        async def main(story):
            async with opener(path / "data", clock=clock) as web:
                await story(RestoreClient(web))

        yield lambda story: anyio.run(main, story)


async def put(client, *keys):
    for key in keys:
        await client.ok("PUT", key, key.encode())


async def rename(client, key, headers):
    return (await client.s3("PUT", key, b"", headers, renameObject="")).status


def test_a_key_that_is_renamed_to_itself_keeps_its_content(play):
    async def story(client):
        await put(client, "a", "a b")
        for key in ("box/a", "/a", "/box/a", "a%20b"):
            await put(client, key)
            before = await client.versions()
            assert await rename(client, key, {SOURCE: key}) == 400
            assert await client.versions() == before
        assert await rename(client, "box/a", {SOURCE: "/box/a"}) == 200
        assert await rename(client, "box/a b", {SOURCE: "box/a%20b"}) == 200

    play(story)


def test_no_condition_of_a_write_is_ignored(play):
    async def story(client):
        await put(client, "a", "b")
        before = await client.versions()
        for prefix in ("", f"{SOURCE}-"):
            for status, conditions in (
                (412, {"modified-since": FUTURE}),
                (412, {"modified-since": FUTURE, "none-match": "other"}),
                (412, {"unmodified-since": PAST, "match": "*"}),
                (400, {"modified-since": "soon"}),
                (400, {"unmodified-since": "1"}),
                (400, {"match": ""}),
                (400, {"none-match": ""}),
            ):
                headers = {f"{prefix}if-{name}": value for name, value in conditions.items()}
                assert await rename(client, "b", {SOURCE: "a"} | headers) == status, headers
        copy = {"x-amz-copy-source": "box/a", "x-amz-copy-source-if-unmodified-since": "1"}
        assert (await client.s3("PUT", "b", b"", copy)).status == 400
        assert await client.versions() == before

    play(story)


def test_a_repeated_rename_succeeds_whatever_has_changed(play):
    request = {SOURCE: "box/a", TOKEN: "t", "if-none-match": "*"}

    async def first(client):
        await put(client, "a")
        assert await asyncio.gather(*(rename(client, "b", request) for _ in range(4))) == [200] * 4

    async def later(client):
        await client.ok("DELETE", "b")
        for key in ("other", "a", "box/a"):  # The source is missing, new and then ambiguous.
            await put(client, key)
            before = await client.versions()
            assert await rename(client, "b", request) == 200
            assert await client.versions() == before

    play(first)
    play(later)


def test_a_locked_source_does_not_raise_the_feature_level(play, monkeypatch):
    async def unmarked(_control):
        """As in a store that an older release has created."""

    async def story(client):
        await client.versioning("Enabled")
        lock = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
        await client.ok("PUT", "", lock, **{"object-lock": ""})
        await put(client, "a")
        hold = b"<LegalHold><Status>ON</Status></LegalHold>"
        await client.ok("PUT", "a", hold, **{"legal-hold": ""})
        gate = FeatureGate(client.job("restore").parts.control)
        before = await gate.level()
        assert await rename(client, "b", {SOURCE: "a", TOKEN: "t"}) == 403
        assert await gate.level() == before < 3

    monkeypatch.setattr("objstore.drive_management.directories.mark_new_store", unmarked)
    play(story)


def test_a_repeated_snapshot_gets_its_first_id(play):
    async def story(client):
        async def take(invocation):
            headers = {"x-tigris-snapshot": "true; name=a", "amz-sdk-invocation-id": invocation}
            return await client.s3("PUT", "", b"", headers)

        first, second = await asyncio.gather(take("one"), take("one"))
        assert first.headers[VERSION] == second.headers[VERSION]
        assert (await take("two")).code == "SnapshotAlreadyExists"
        request = {"name": "b", "client_token": "t"}
        found = [await client.api("POST", "buckets/box/snapshots", **request) for _ in range(2)]
        assert found[0] == found[1]
        both = await client.s3("DELETE", "", b"", {VERSION: found[0]["id"]}, **{VERSION: "1"})
        assert both.status == 400
        assert await client.snapshots() == [first.headers[VERSION], found[0]["id"]]
        take_unnamed = partial(client.api, "POST", "buckets/box/snapshots")
        one, other, again = [await take_unnamed(client_token=token) for token in "tut"]
        assert (one == again != other, one["name"]) == (True, "")

    play(story)


def test_a_repeated_restore_keeps_later_writes(play):
    async def story(client):
        await client.snapshot("empty")
        await put(client, "a")
        request = {"snapshot": "empty", "client_token": "t"}
        first, second = await asyncio.gather(*(client.restore("", **request) for _ in range(2)))
        assert (first, first["deleted"]) == (second, 1)
        await put(client, "b")
        assert await client.restore("", **request) == first
        assert (len(await client.contents()), len(await client.snapshots())) == (1, 2)
        assert (await client.restore("", snapshot="empty", client_token="u"))["deleted"] == 1

    play(story)


@pytest.mark.parametrize("is_recorded", [False, True])
def test_an_undo_snapshot_stays_only_if_its_restore_was_recorded(play, monkeypatch, is_recorded):
    add = RestoreRecords.add

    async def failing(self, run):
        if is_recorded:
            await add(self, run)
        raise QuorumNotReached if is_recorded else StorageFull

    async def story(client):
        await client.snapshot("empty")
        await put(client, "a")
        monkeypatch.setattr(RestoreRecords, "add", failing)
        assert "code" in await client.start("", snapshot="empty")
        assert len(await client.snapshots()) == 1 + is_recorded

    play(story)
