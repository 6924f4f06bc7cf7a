"""Restores of exactly one key, and their undo."""

from __future__ import annotations

import pytest

from objstore.cluster.feature_level import FeatureGate, OutdatedNode
from objstore.model.errors import UnknownFormat
from objstore.model.versioned import RecordCodec
from objstore.service.pitr import history
from objstore.service.pitr.records import Requester, RestoreRun
from tests.kit.clients.iceberg import CATALOG_KEY, IcebergClient
from tests.kit.clients.restore import HOUR_S, RestoreClient, counts

pytestmark = pytest.mark.usefixtures("small_layout")

LATER = {"a/10": b"new", "a/11": b"new", "a/12": b"new"}


@pytest.mark.parametrize("source", ["window", "versions", "snapshot"])
def test_one_key_is_restored_and_undone_alone(run, monkeypatch, source):
    monkeypatch.setattr(history, "PAGE_ROWS", 2)

    async def story(web):
        client = RestoreClient(web)
        await (client.versioning("Enabled") if source == "versions" else client.window(HOUR_S))
        for key in ("a/1", "a/10"):
            await client.ok("PUT", key, b"old")
        snapshot = await client.snapshot()
        await client.ok("DELETE", "a/1")
        for key, body in LATER.items():
            await client.ok("PUT", key, body)
        (deleted,) = await client.deleted_keys()
        then = {"at": "", "snapshot": snapshot} if source == "snapshot" else {"at": deleted["at"]}

        required, require = [], FeatureGate.require
        with monkeypatch.context() as patch:
            patch.setattr(FeatureGate, "require", lambda g, f: required.append(f) or require(g, f))
            dry_run = await client.restore(key="a/1", dry_run=True, **then)
        assert (counts(dry_run), dry_run["key"], required) == ({"restored": 1}, "a/1", [])
        assert (await client.restore(key="a/", **then))["scanned"] == 0
        for wrong in ({"key": ""}, {"key": "a/1", "prefix": "a"}, {"key": "é" * 513}):
            assert (await client.restore(**wrong, **then))["code"].startswith("Invalid")
        assert await client.contents() == LATER
        done = await client.restore(key="a/1", **then)
        assert (counts(done), done["key"]) == ({"restored": 1}, "a/1")
        assert await client.contents() == LATER | {"a/1": b"old"}

        await client.ok("PUT", "a/13", b"new")
        if source == "snapshot":
            await client.restore("", snapshot=done["undo_snapshot"])
        else:
            await client.restore(done["started"], key="a/1")
        assert await client.contents() == LATER | {"a/13": b"new"}

    run(story)


def test_any_key_of_a_warehouse_but_its_catalog_can_be_restored(run):
    async def story(web):
        client, catalog = RestoreClient(web), await IcebergClient.of_new_warehouse(web)
        await client.ok("PUT", "file", b"old")
        snapshot = await client.snapshot()
        await catalog.create("db.t")
        await client.ok("DELETE", "file")
        assert counts(await client.restore("", snapshot=snapshot, key="file")) == {"restored": 1}
        refused = await client.restore("", snapshot=snapshot, key=CATALOG_KEY)
        assert (refused["code"], await catalog.tables()) == ("InvalidBucketState", ["t"])

    run(story)


def test_no_key_is_restored_while_a_node_is_too_old(run, monkeypatch):
    async def outdated(_gate, _level, target):
        return (OutdatedNode("old", "", 4, is_removed=False),) * (target > 4)

    async def story(web):
        client = RestoreClient(web)
        await client.ok("PUT", "a", b"old")
        snapshot = await client.snapshot()
        monkeypatch.setattr(FeatureGate, "_outdated", outdated)
        for dry_run in (True, False):
            refused = await client.restore("", snapshot=snapshot, key="a", dry_run=dry_run)
            assert refused["code"] == "UpgradeIncomplete"
        assert not (await client.api("GET", "deleted-keys"))["can_restore_key"]
        assert await client.snapshots() == [snapshot]

    run(story)


def new_run(prefix, *keys):
    return RestoreRun("1", "box", b"id", prefix, 1, 2, Requester("", ""), False, True, keys=keys)


def test_an_older_release_rejects_the_record_instead_of_restoring_the_prefix():
    older = RecordCodec(tuple, version=2)
    codec = RecordCodec(RestoreRun, version=2)
    assert older.decode(codec.encode(new_run(b"a")))
    with pytest.raises(UnknownFormat):
        older.decode(codec.encode(new_run(b"a", b"a")))


def test_a_key_conflicts_only_with_restores_that_cover_it():
    key = new_run(b"a1", b"a1")
    for other, overlaps in (
        (key, True),
        (new_run(b"a"), True),
        (new_run(b"a10"), False),
        (new_run(b"a", b"a"), False),
    ):
        assert key.overlaps(other) == other.overlaps(key) == overlaps
