"""The Iceberg REST protocol: namespaces, tables, commits and bad input."""

from __future__ import annotations

import asyncio
import gzip
import json
import uuid

import pytest

from objstore.iceberg import state as catalog_state
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.store import CatalogStore
from objstore.model.errors import QuorumNotReached
from tests.kit.clients.iceberg import (
    CATALOG_KEY,
    SCHEMA,
    IcebergClient,
    appending,
    error_of,
    table_path,
    updating,
)
from tests.kit.clients.restore import RestoreClient

TABLES, T = "namespaces/db/tables", table_path("db.t")
BAD, CONFLICT = (400, "BadRequest"), (409, "CommitFailed")


@pytest.fixture
def play(run):
    def run_story(story, **storage):
        async def main(web):
            await story(await IcebergClient.of_new_warehouse(web), RestoreClient(web))

        run(main, **storage)

    return run_story


def named(name):
    return {"namespace": ["db"], "name": name}


def test_namespaces(play):
    async def story(client, _):
        config = await client.ok("GET", "/config", warehouse="s3://box/")
        assert config["overrides"] == {"prefix": "box"}
        assert config["defaults"]["s3.endpoint"] == "https://s3.example"
        assert "POST /v1/{prefix}/transactions/commit" in config["endpoints"]
        body = {"namespace": ["a", "b c"], "properties": {"x": "1", "y": "2"}}
        assert await client.ok("POST", "namespaces", body) == body
        assert await client.fails("POST", "namespaces", body) == (409, "AlreadyExists")
        assert (await client.ok("GET", "namespaces", parent="a"))["namespaces"] == [["a", "b c"]]
        first = await client.ok("GET", "namespaces", pageToken="", pageSize="1")
        last = await client.ok("GET", "namespaces", pageToken=first["next-page-token"])
        assert (first["namespaces"], last) == (
            [["a"]],
            {"namespaces": [["db"]], "next-page-token": None},
        )
        path = "namespaces/a%1Fb+c"
        change = {"removals": ["x", "z"], "updates": {"y": "3"}}
        result = await client.ok("POST", f"{path}/properties", change)
        assert result == {"updated": ["y"], "removed": ["x"], "missing": ["z"]}
        assert (await client.ok("GET", path))["properties"] == {
            "y": "3",
            "location": "s3://box/a/b~20c",
        }
        both = {"removals": ["y"], "updates": {"y": "4"}}
        assert (await client.fails("POST", f"{path}/properties", both))[0] == 422
        assert await client.fails("DELETE", "namespaces/a") == (409, "NamespaceNotEmpty")
        await client.ok("HEAD", path)
        await client.ok("DELETE", path)
        assert await client.fails("GET", path) == (404, "NoSuchNamespace")
        assert await client.fails("GET", "namespaces", parent="b") == (404, "NoSuchNamespace")

    play(story)


def test_a_parent_that_is_encoded_twice_is_found_unless_the_literal_name_exists(play):
    async def story(client, _):
        for name in ("a b", "表" * 85, "x%41", "xA"):
            await client.ok("POST", "namespaces", {"namespace": [name, "child"]})
        for parent, name in (
            ("a%20b", "a b"),
            ("%E8%A1%A8" * 85, "表" * 85),
            ("x%41", "x%41"),
            ("x%2541", "x%41"),
        ):
            listed = await client.ok("GET", "namespaces", parent=parent)
            assert listed["namespaces"] == [[name, "child"]]
        assert await client.fails("GET", "namespaces", parent="%FF") == (404, "NoSuchNamespace")

    play(story)


def test_a_purge_needs_metadata_that_allows_it(play):
    async def story(client, s3):
        created = await client.create("db.t", properties={"gc.enabled": "False"})
        before = await s3.contents()
        assert await client.fails("DELETE", T, purgeRequested="true") == BAD
        assert await s3.contents() == before
        key = created["metadata-location"].removeprefix("s3://box/")
        await s3.ok("PUT", key, b"damaged")
        assert await client.fails("DELETE", T, purgeRequested="true") == BAD
        await s3.ok("DELETE", key)
        assert await client.fails("DELETE", T, purgeRequested="true") == BAD
        await client.ok("DELETE", T)

    play(story)


def test_tables_are_renamed_registered_and_purged(play):
    async def story(client, s3):
        location = (await client.create("db.t"))["metadata"]["location"]
        await client.commit("db.t", appending(1))
        await client.create("db.other")
        taken = {"source": named("t"), "destination": named("other")}
        assert await client.fails("POST", "tables/rename", taken) == (409, "AlreadyExists")
        await client.ok("POST", "tables/rename", taken | {"destination": named("u")})
        assert await client.fails("GET", T) == (404, "NoSuchTable")
        assert (await client.create("db.t"))["metadata"]["location"] != location
        loaded = await client.load("db.u")
        register = {"name": "v", "metadata-location": loaded["metadata-location"]}
        assert await client.fails("POST", "namespaces/db/register", register) == BAD
        await client.ok("DELETE", table_path("db.u"))
        await client.ok("POST", "namespaces/db/register", register)
        await client.commit("db.v", appending(2, 1))
        again = await client.fails("POST", "namespaces/db/register", register)
        assert again == (409, "AlreadyExists")
        prefix = location.removeprefix("s3://box/")
        packed = gzip.compress(json.dumps(loaded["metadata"]).encode())
        await s3.ok("PUT", f"{prefix}/v7.gz.metadata.json", packed)
        register = register | {"metadata-location": f"{location}/v7.gz.metadata.json"}
        await client.ok("POST", "namespaces/db/register", register | {"overwrite": True})
        assert await client.snapshot_ids("db.v") == [1]
        await client.ok("POST", f"{table_path('db.v')}/metrics", {})
        await s3.ok("PUT", f"{prefix}-neighbor", b"kept")
        await client.ok("DELETE", table_path("db.v"), purgeRequested="True")
        left = [key for key in await s3.contents() if key.startswith(prefix)]
        assert left == [f"{prefix}-neighbor"]
        assert await client.tables() == ["other", "t"]

    play(story, directories=4)


def test_a_staged_table_exists_only_after_its_commit(play):
    async def story(client, s3):
        before = await s3.contents()
        staged = await client.create("db.t", **{"stage-create": True})
        assert "metadata-location" not in staged
        assert await s3.contents() == before
        table = staged["metadata"]
        updates = [
            {"action": "assign-uuid", "uuid": table["table-uuid"]},
            {"action": "add-schema", "schema": SCHEMA},
            {"action": "set-current-schema", "schema-id": -1},
            {"action": "add-spec", "spec": {"fields": []}},
            {"action": "set-default-spec", "spec-id": -1},
            {"action": "add-sort-order", "sort-order": {"order-id": 0, "fields": []}},
            {"action": "set-default-sort-order", "sort-order-id": -1},
            {"action": "set-location", "location": table["location"]},
            {"action": "set-properties", "updates": table["properties"]},
        ]
        commit = {"requirements": [{"type": "assert-create"}], "updates": updates}
        created = await client.commit("db.t", commit)
        assert created | {"last-updated-ms": 0} == table | {"last-updated-ms": 0}
        assert await client.fails("POST", T, commit) == CONFLICT

    play(story)


def test_updates_have_the_effect_that_java_clients_expect(play):
    async def story(client, s3):
        old = {"write.metadata.delete-after-commit.enabled": "true", "format-version": "1"}
        await client.create("db.t", properties=old | {"write.metadata.previous-versions-max": "1"})
        before = await s3.contents()
        for change in (
            updating("remove-properties", removals=[]),
            updating("remove-snapshots", snapshot_ids=[9]),
            updating("remove-statistics", snapshot_id=9),
            updating("add-schema", schema=SCHEMA | {"schema-id": 5}),
        ):
            await client.commit("db.t", change)
        assert await s3.contents() == before
        wider = {"id": 2, "name": "s", "type": "string", "required": False}
        evolve = updating("add-schema", schema=SCHEMA | {"fields": [*SCHEMA["fields"], wider]})
        evolve["updates"].append({"action": "set-current-schema", "schema-id": -1})
        table = await client.commit("db.t", evolve)
        assert (table["current-schema-id"], table["schema"]) == (1, table["schemas"][1])
        await client.commit("db.t", updating("upgrade-format-version", format_version=2))
        await client.commit("db.t", appending(1, branch="audit"))
        for snapshot_id, parent in ((2, None), (3, 2), (4, 3)):
            await client.commit("db.t", appending(snapshot_id, parent))
        assert await client.fails("POST", T, appending(5, 1, "audit", number=4)) == CONFLICT
        table = await client.commit("db.t", updating("remove-snapshots", snapshot_ids=[3]))
        assert [entry["snapshot-id"] for entry in table["snapshot-log"]] == [4]
        assert sum(key.endswith(".metadata.json") for key in await s3.contents()) == 2

    play(story)


def test_a_transaction_changes_all_tables_or_none(play):
    async def story(client, s3):
        for name in ("db.a", "db.b"):
            await client.create(name)

        def transaction(**changes):
            listed = [change | {"identifier": named(name)} for name, change in changes.items()]
            return {"table-changes": listed}

        before = await s3.contents()
        stale = transaction(a=appending(1), b=appending(2, 1))
        assert await client.fails("POST", "transactions/commit", stale) == CONFLICT
        move = updating("set-location", location="s3://box/same")
        assert await client.fails("POST", "transactions/commit", transaction(a=move, b=move)) == BAD
        assert await s3.contents() == before
        await client.ok("POST", "transactions/commit", transaction(a=appending(1), b=appending(2)))
        assert [await client.snapshot_ids(name) for name in ("db.a", "db.b")] == [[1], [2]]

    play(story)


def test_racing_commits_are_neither_lost_nor_applied_twice(play, monkeypatch):
    change = CatalogStore.change
    # Each change gets the lock and the cache of another process.
    monkeypatch.setattr(CatalogStore, "change", lambda _, *rest: change(CatalogStore(), *rest))

    async def story(client, s3):
        await client.create("db.t")
        appends = [client.send("POST", T, appending(number)) for number in range(1, 9)]
        statuses = [response.status for response in await asyncio.gather(*appends)]
        assert sorted(statuses) == [200] + [409] * 7
        winner = statuses.index(200) + 1
        await client.commit("db.t", appending(20, winner))
        await client.commit("db.t", appending(winner))  # A proxy repeats the request.
        assert await client.snapshot_ids("db.t") == [winner, 20]
        await asyncio.gather(
            *(client.commit("db.t", updating("set-properties", updates={n: n})) for n in "abcd"),
            *(client.create(f"db.{name}") for name in "abcd"),
        )
        assert sorted((await client.load("db.t"))["metadata"]["properties"])[:-1] == list("abcd")
        assert await client.tables() == list("abcdt")
        assert sum(key.startswith("db/t/") for key in await s3.contents()) == 7
        same = [client.send("POST", TABLES, {"name": "x", "schema": SCHEMA}) for _ in range(3)]
        assert sorted(one.status for one in await asyncio.gather(*same)) == [200, 409, 409]

    play(story)


@pytest.mark.parametrize("is_applied", [True, False])
def test_an_unconfirmed_commit_is_unknown_and_keeps_its_file(play, monkeypatch, is_applied):
    write = BucketFiles.write_catalog

    async def unconfirmed(*arguments):
        if is_applied:
            await write(*arguments)
        raise QuorumNotReached

    async def story(client, s3):
        await client.create("db.t")
        with monkeypatch.context() as patch:
            patch.setattr(BucketFiles, "write_catalog", unconfirmed)
            assert await client.fails("POST", T, appending(1)) == (500, "CommitStateUnknown")
        assert await client.snapshot_ids("db.t") == [1] * is_applied
        assert sum(key.startswith("db/t/") for key in await s3.contents()) == 2
        await client.commit("db.t", appending(1))
        assert await client.snapshot_ids("db.t") == [1]

    play(story)


def nested(depth):
    kind = "long"
    for number in range(depth):
        field = {"id": number + 1, "name": "f", "type": kind, "required": False}
        kind = {"type": "struct", "fields": [field]}
    return kind


def test_bad_input_changes_nothing(play, monkeypatch):
    async def story(client, s3):
        location = (await client.create("db.t"))["metadata"]["location"]
        await client.create("db.deep", schema=nested(30))
        await s3.ok("PUT", "loose/1.metadata.json", b'{"location": "x"}, "config": {}')
        before = await s3.contents()
        new = {"name": "u", "schema": SCHEMA}
        locations = (
            *("s3://other/t", "s3://box", "s3://box/", "s3://box2/t", "file:/tmp/t", "t"),
            *("s3://box/a*", "s3://box/a?", "s3://box/${aws:userid}", "s3://box/a/../b"),
            *("s3://box/a//b", "s3://box/.objstore", f"s3://box/{'x' * 513}", "s3://box/db"),
        )
        spec = {"fields": [{"source-id": 1, "name": "d", "transform": "day"}]}
        requests = [
            *((TABLES, new | {"location": one}) for one in (*locations, location, f"{location}/x")),
            *((T, updating("set-location", location=one)) for one in locations),
            *((TABLES, new | {"name": one}) for one in ("", ".", "..", "a\x1fb", "x" * 256, 1)),
            (TABLES, new | {"schema": nested(40)}),
            (TABLES, new | {"schema": {"type": "struct", "fields": [{"id": 1}]}}),
            (TABLES, new | {"partition-spec": spec}),
            (TABLES, new | {"properties": {"format-version": "4"}}),
            (TABLES, new | {"properties": {"write.data.path": "s3://box/elsewhere"}}),
            *((TABLES, body) for body in (b"", b"[]", b"\xff", b'"\\ud800"', b"[" * 100_000)),
            (TABLES, json.dumps(new).encode() + b" " * 4 * 1024 * 1024),
            (T, updating("enable-magic")),
            (T, {"update": []}),
            (T, updating("set-properties", updates={"k" * 50_001: ""})),
            (T, updating("upgrade-format-version", format_version=4)),
            (T, updating("set-current-schema", schema_id=7)),
            (T, updating("assign-uuid", uuid=str(uuid.uuid4()))),
            (T, {"requirements": [{"type": "assert-magic"}], "updates": []}),
            ("transactions/commit", {"table-changes": [appending(1)]}),
            *(("namespaces", {"namespace": one}) for one in ([], ["."], ["db", ".."])),
            ("namespaces", {"namespace": ["n" * 250] * 3}),
            ("namespaces", {"namespace": ["n"], "properties": {"p": "x" * 20_000}}),
            *(
                ("namespaces/db/register", {"name": "u", "metadata-location": uri})
                for uri in ("s3://box/loose/1.metadata.json", f"s3://box/{CATALOG_KEY}")
            ),
        ]
        for path, body in requests:
            assert error_of(await client.send("POST", path, body)) == BAD, str(body)[:200]
        assert await client.fails("POST", T, appending(2, 1)) == CONFLICT
        assert await client.fails("POST", f"{TABLES}/u", appending(1)) == (404, "NoSuchTable")
        assert await client.fails("POST", "namespaces/no/tables", new) == (404, "NoSuchNamespace")
        assert await client.fails("DELETE", T, purgeRequested="yes") == BAD
        assert await client.fails("GET", TABLES, pageSize="0") == BAD
        assert await client.fails("GET", TABLES, pageToken="?") == BAD
        assert await client.fails("GET", "namespaces/%FF") == BAD
        assert await client.fails("GET", "/config") == BAD
        assert await client.fails("GET", "/config", warehouse="no") == (404, "NoSuchWarehouse")
        assert await client.fails("PUT", T) == (405, "MethodNotAllowed")
        assert await client.fails("GET", "namespaces/db/functions") == (406, "UnsupportedOperation")
        assert await client.fails("GET", "namespaces/db/views/v") == (404, "NoSuchView")
        assert error_of(await client.web.ask("GET", "/_iceberg")) == (404, "NotFound")
        assert await client.fails("GET", "/nothing") == (404, "NotFound")
        for limit, value in (("TABLES_MAX", 2), ("NAMESPACES_MAX", 1), ("STATE_BYTES_MAX", 400)):
            with monkeypatch.context() as patch:
                patch.setattr(catalog_state, limit, value)
                path, body = ("namespaces", {"namespace": ["n"]}) if value == 1 else (TABLES, new)
                assert await client.fails("POST", path, body) == BAD
        assert await s3.contents() == before

    play(story)
