"""Rollback of one Iceberg table to a bucket snapshot."""

from __future__ import annotations

import asyncio
import json

import pytest

from objstore.service.pitr.writer import RestoreWriter
from tests.http.test_iceberg_access import user
from tests.http.test_iceberg_buckets import send_xml
from tests.http.test_iceberg_views import VIEWS, V, replacing, view
from tests.kit.clients.iceberg import CATALOG_KEY, IcebergClient, appending, table_path
from tests.kit.clients.manifests import manifest, manifest_list
from tests.kit.clients.restore import RestoreClient

pytestmark = pytest.mark.usefixtures("small_layout")

T = table_path("db.t")


class Scene(RestoreClient):
    """The snapshot `good` has the tables `db.t`, with a commit and the file `t/data`, and `db.other`."""

    async def prepare(self):
        self.client = client = await IcebergClient.of_new_warehouse(self.web)
        await client.create("db.t", location="s3://box/t")
        await client.create("db.other")
        await client.commit("db.t", appending(1))
        await self.ok("PUT", "t/data", b"good")
        for number in (1, 2, 3):
            await self.ok("PUT", f"snap-{number}.avro", manifest_list())
        await self.snapshot("good")
        return self

    async def step(self, name="t", keys=(), **values):
        body = json.dumps({"namespace": "db", "name": name, "snapshot": "good"} | values).encode()
        web = self.web.as_user(*keys) if keys else self.web
        response = await web.ask("POST", "/_/api/v1/warehouses/box/rollback", body=body)
        return json.loads(response.body)

    async def roll_back(self, *arguments, **values):
        while (found := await self.step(*arguments, **values)).get("state") == "running":
            values["id"] = found["id"]
        return found

    async def outcome(self, *arguments, **values):
        found = await self.roll_back(*arguments, **values)
        return found.get("state") or found["code"]

    async def rename(self, source, target):
        names = {"source": source, "destination": target}
        body = {key: {"namespace": ["db"], "name": name} for key, name in names.items()}
        await self.client.ok("POST", "tables/rename", body)


@pytest.fixture
def play(run):
    async def main(web, story):
        scene = await Scene(web).prepare()
        await story(scene, scene.client)

    return lambda story: run(lambda web: main(web, story))


def test_one_table_goes_back_and_nothing_is_destroyed(play):
    async def story(scene, client):
        await client.commit("db.t", appending(2, 1))
        await client.commit("db.other", appending(7))
        await scene.ok("PUT", "t/data", b"bad")
        await scene.ok("PUT", "t/newer", b"new")
        before = await scene.contents(), await scene.snapshots()
        hint = await scene.restore("", snapshot="good", prefix="t/")
        assert "warehouse rollback box" in hint["message"]
        dry = await scene.roll_back(dry_run=True)
        assert (await scene.contents(), await scene.snapshots()) == before
        done = await scene.roll_back()
        for found in (dry, done):
            assert found["state"] == "done"
            assert [one["key"] for one in found["restores"][0]["changes"]] == ["t/data"]
        after = await scene.contents()
        assert after == before[0] | {"t/data": b"good", CATALOG_KEY: after[CATALOG_KEY]}
        assert [await client.snapshot_ids(name) for name in ("db.t", "db.other")] == [[1], [7]]

        assert await scene.outcome(id=done["id"]) == "done"
        assert (await scene.roll_back())["undo_snapshot"] is None
        assert await scene.snapshots() == [*before[1], done["undo_snapshot"]]
        assert await scene.contents() == after
        await client.commit("db.t", appending(3, 1))
        assert await scene.outcome(snapshot=done["undo_snapshot"]) == "done"
        assert await client.snapshot_ids("db.t") == [1, 2]
        assert (await scene.contents())["t/data"] == b"bad"

    play(story)


def test_renamed_moved_and_purged_tables_return(play):
    async def story(scene, client):
        await scene.rename("t", "new")
        move = {"action": "set-location", "location": "s3://box/moved"}
        await client.commit("db.new", {"requirements": [], "updates": [move]})
        undo = (await scene.roll_back("new"))["undo_snapshot"]
        assert (await client.load("db.new"))["metadata"]["location"] == "s3://box/t"
        assert len((await scene.roll_back("new", snapshot=undo))["restores"]) == 2
        assert (await scene.roll_back())["previous_name"] == ["db", "new"]
        assert await client.tables() == ["other", "t"]
        for path in (T, table_path("db.other")):
            await client.ok("DELETE", path, purgeRequested="true")
        await client.ok("DELETE", "namespaces/db")
        assert [key for key in await scene.contents() if "snap-" not in key] == [CATALOG_KEY]
        assert await scene.outcome() == "done"
        assert (await client.tables(), await client.snapshot_ids("db.t")) == (["t"], [1])
        assert (await scene.contents())["t/data"] == b"good"

    play(story)


def test_a_view_is_listed_and_goes_back_like_a_table(play):
    async def story(scene, client):
        created = await client.ok("POST", VIEWS, view())
        (listed,) = (await scene.api("GET", "warehouses/box"))["namespaces"]
        assert (listed["tables"], listed["views"]) == (["other", "t"], ["v"])
        snapshot, change = await scene.snapshot(), replacing("SELECT 2")
        change["updates"].append({"action": "set-location", "location": "s3://box/moved"})
        for request in (("POST", V, change), ("DELETE", V)):
            await client.ok(*request)
            assert await scene.outcome("v", snapshot=snapshot) == "done"
            assert (await client.ok("GET", V))["metadata"] == created["metadata"]
        await client.ok("DELETE", V)
        await client.create("db.v")
        assert await scene.outcome("v", snapshot=snapshot) == "AlreadyExists"

    play(story)


def test_another_tables_name_or_location_is_not_taken(play):
    async def story(scene, client):
        await client.ok("DELETE", T, purgeRequested="true")
        for name, location, code in (
            ("t", "elsewhere", "AlreadyExists"),
            ("t", "t", "AlreadyExists"),
            ("u", "t", "AlreadyExists"),
            ("u", "t/inner", "BadRequest"),
        ):
            await client.create(f"db.{name}", location=f"s3://box/{location}")
            before = await scene.contents(), await scene.snapshots()
            assert await scene.outcome() == code
            assert (await scene.contents(), await scene.snapshots()) == before
            await client.ok("DELETE", table_path(f"db.{name}"), purgeRequested="true")
        assert await scene.outcome("missing") == "NoSuchTable"
        assert await scene.outcome(snapshot="missing") == "NoSuchSnapshot"

    play(story)


def test_denies_and_quotas_leave_the_table_at_its_commit(play):
    async def story(scene, client):
        await client.commit("db.t", appending(2, 1))
        await scene.ok("DELETE", "t/data")
        for number, (action, where, outcome) in enumerate(
            (
                ("s3:PutObject", "/t/metadata/*", "AccessDenied"),
                ("s3:GetObject*", "/t/*", "AccessDenied"),
                ("s3:CreateBucketSnapshot", "", "AccessDenied"),
                ("s3:PutObject", "/t/data", "failed"),
            )
        ):
            statements = ("Allow", "s3:*", "*"), ("Deny", action, where)
            keys = await user(scene.web, f"u{number}", *statements)
            for dry_run in (True, False):
                assert await scene.outcome("t", keys, dry_run=dry_run) == outcome
        assert len(await scene.snapshots()) == 1
        quota = "<QuotaConfiguration><Bytes>1</Bytes></QuotaConfiguration>"
        await send_xml(scene, "PUT", "quota", quota)
        assert await scene.outcome() == "failed"
        assert await client.snapshot_ids("db.t") == [1, 2]

    play(story)


@pytest.mark.parametrize(("written", "outcome"), [("db.other", "done"), ("db.t", "failed")])
def test_an_interrupted_rollback_continues_and_never_drops_a_commit(
    play, monkeypatch, written, outcome
):
    async def story(scene, client):
        gate, copy = asyncio.Event(), RestoreWriter.copy

        async def held(*arguments):
            await gate.wait()
            await copy(*arguments)

        monkeypatch.setattr(RestoreWriter, "copy", held)
        monkeypatch.setattr("objstore.iceberg.rollback._POLLS", 1)
        await client.commit("db.t", appending(2, 1))
        await scene.ok("DELETE", "t/data")
        first, again = await scene.step(), await scene.step()
        assert (again["state"], again["id"]) == ("running", first["id"])
        assert await client.snapshot_ids("db.t") == [1, 2]
        await client.commit(written, appending(3, branch="side"))
        gate.set()
        assert await scene.outcome(id=first["id"]) == outcome
        assert 3 in await client.snapshot_ids(written)
        assert await scene.outcome() == "done"
        assert await client.snapshot_ids("db.t") == [1]

    play(story)


OUTSIDE = [f"landing/{number}" for number in range(5)]


async def add_files(scene, *uris):
    """Make these the files of `db.t` in the new snapshot `added`, and then overwrite the table."""
    await scene.ok("PUT", "t/m2.avro", manifest(*uris, deleted=("s3://box/gone",)))
    await scene.ok("PUT", "snap-2.avro", manifest_list("s3://box/t/m2.avro"))
    await scene.client.commit("db.t", appending(2, 1))
    await scene.snapshot("added")
    await scene.client.commit("db.t", appending(3, 2))


@pytest.mark.parametrize("poll_s", [0, 0.02])
def test_files_outside_the_location_return_and_their_neighbors_stay(play, monkeypatch, poll_s):
    async def story(scene, client):
        for key in (*OUTSIDE, "landing/00", "landing/other"):
            await scene.ok("PUT", key, b"good")
        await scene.ok("DELETE", "snap-1.avro")  # Only the table's history needs it.
        await add_files(scene, *(f"s3a://box/{key}" for key in OUTSIDE))
        await client.create("db.later")
        for key in (*OUTSIDE, "snap-2.avro", "t/m2.avro", "landing/other"):
            await scene.ok("DELETE", key)
        await scene.ok("PUT", "landing/00", b"bad")
        monkeypatch.setattr("objstore.iceberg.rollback._POLL_S", poll_s)
        monkeypatch.setattr("objstore.iceberg.rollback._KEYS_PER_RESTORE", 4)
        for dry_run in (True, False):
            found = await scene.roll_back(snapshot="added", dry_run=dry_run)
            changed = [one["key"] for run in found["restores"] for one in run["changes"]]
            assert (found["state"], sorted(changed)) == (
                "done",
                [*OUTSIDE, "snap-2.avro", "t/m2.avro"],
            )
        landed = {key: body for key, body in (await scene.contents()).items() if "landing" in key}
        assert landed == dict.fromkeys(OUTSIDE, b"good") | {"landing/00": b"bad"}
        assert (await client.snapshot_ids("db.t"), "later" in await client.tables()) == (
            [1, 2],
            True,
        )

    play(story)


@pytest.mark.parametrize(
    "uri",
    [
        "s3://box/t/lost",
        "s3://box/lost",
        "s3://other/lost",
        "hdfs://host/file",
        f"s3://box/{CATALOG_KEY}",
    ],
)
def test_a_missing_file_is_named_and_the_pointer_stays(play, uri):
    async def story(scene, client):
        await add_files(scene, "s3://box/t/data", uri)
        before = await scene.contents(), await scene.snapshots()
        for dry_run in (True, False):
            found = await scene.roll_back(snapshot="added", dry_run=dry_run)
            assert (found["state"], uri in found["error"]) == ("failed", True)
        assert (await scene.contents(), await scene.snapshots()) == before
        assert await scene.outcome(snapshot="added", allow_incomplete=True) == "done"
        assert await client.snapshot_ids("db.t") == [1, 2]

    play(story)


@pytest.mark.parametrize("is_history", [False, True])
def test_an_overwritten_file_outside_the_location_keeps_its_new_content(play, is_history):
    async def story(scene, client):
        await scene.ok("PUT", "shared", b"old")
        await add_files(scene, "s3://box/shared")
        await scene.ok("PUT", "snap-3.avro", manifest_list())
        await scene.snapshot("later")
        await client.commit("db.t", appending(4, 3))
        await scene.ok("PUT", "shared", b"of another table")
        found = await scene.roll_back(snapshot="later" if is_history else "added")
        assert found["state"] == ("done" if is_history else "failed")
        assert ("s3://box/shared. It was overwritten" in found["error"]) != is_history
        assert (await scene.contents())["shared"] == b"of another table"

    play(story)


def test_a_file_that_the_snapshot_lacks_must_have_the_size_in_the_manifest(play):
    async def story(scene, client):
        await add_files(scene, "s3://box/late")
        for body, state in ((b"", "failed"), (b"rows", "done")):
            await scene.ok("PUT", "late", body)
            assert await scene.outcome(snapshot="added") == state

    play(story)


def test_a_file_that_cannot_be_checked_stops_the_rollback(play):
    async def story(scene, client):
        await scene.ok("PUT", "private", b"rows")
        await add_files(scene, "s3://box/private")
        keys = await user(scene.web, "una", ("Allow", "s3:*", "*"), ("Deny", "s3:Get*", "/private"))
        assert "s3://box/private" in (await scene.roll_back("t", keys, snapshot="added"))["error"]
        await scene.ok("PUT", "snap-3.avro", b"damaged")
        await scene.snapshot("damaged")
        assert "snap-3.avro" in (await scene.roll_back(snapshot="damaged"))["error"]
        assert await client.snapshot_ids("db.t") == [1, 2, 3]

    play(story)
