"""Views of the Iceberg catalog."""

from __future__ import annotations

import json

from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import UpgradeIncomplete
from objstore.model.features import ICEBERG_VIEWS
from tests.http.test_iceberg_catalog import BAD, CONFLICT, TABLES, named, play
from tests.kit.clients.iceberg import CATALOG_KEY, SCHEMA, VENDED, table_path, updating

__all__ = ["play"]

VIEWS, V = "namespaces/db/views", "namespaces/db/views/v"
TAKEN, MISSING = (409, "AlreadyExists"), (404, "NoSuchView")


def version(sql, dialect="spark"):
    return {
        "version-id": 1,
        "schema-id": 0,
        "timestamp-ms": 1_750_000_000_000,
        "summary": {},
        "default-namespace": ["db"],
        "representations": [{"type": "sql", "sql": sql, "dialect": dialect}],
    }


def view(name="v", **fields):
    return {"name": name, "schema": SCHEMA, "view-version": version("SELECT 1")} | fields


def replacing(sql, dialect="spark"):
    return {
        "updates": [
            {"action": "add-view-version", "view-version": version(sql, dialect)},
            {"action": "set-current-view-version", "view-version-id": -1},
        ]
    }


def test_a_view_is_replaced_renamed_dropped_and_registered(play):
    async def story(client, _):
        body = view(properties={"version.history.num-entries": "3", "gc.enabled": "false"})
        created = await client.ok("POST", VIEWS, body, VENDED)
        assert "storage-credentials" not in created
        for number in range(2, 8):
            change = replacing(f"SELECT {number}")
            change["updates"].append(
                {"action": "set-location", "location": f"s3://box/db/v{number}"}
            )
            await client.ok("POST", V, change)
        assert await client.fails("POST", V, replacing("SELECT 8", "trino")) == BAD
        stale = {"requirements": [{"type": "assert-view-uuid", "uuid": "other"}]}
        assert await client.fails("POST", V, replacing("SELECT 8") | stale) == CONFLICT
        assert await client.fails("POST", V, updating("remove-snapshots", snapshot_ids=[])) == BAD
        loaded = await client.ok("GET", V)
        assert [entry["version-id"] for entry in loaded["metadata"]["version-log"]] == [5, 6, 7]
        assert loaded["metadata"]["versions"][0]["representations"][0]["sql"] == "SELECT 7"
        await client.ok("POST", "views/rename", {"source": named("v"), "destination": named("w")})
        assert await client.fails("GET", V) == MISSING
        assert await client.fails("DELETE", "namespaces/db") == (409, "NamespaceNotEmpty")
        await client.ok("DELETE", f"{VIEWS}/w")
        register = {"name": "v", "metadata-location": loaded["metadata-location"]}
        assert await client.fails("POST", "namespaces/db/register", register) == BAD
        assert await client.ok("POST", "namespaces/db/register-view", register) == loaded

    play(story)


def test_tables_and_views_share_names_and_locations_but_no_operation(play):
    async def story(client, _):
        table = await client.create("db.t")
        location = (await client.ok("POST", VIEWS, view()))["metadata"]["location"]
        assert await client.tables() == ["t"]
        assert (await client.ok("GET", VIEWS))["identifiers"] == [named("v")]
        assert await client.fails("POST", VIEWS, view("t")) == TAKEN
        assert await client.fails("POST", TABLES, {"name": "v", "schema": SCHEMA}) == TAKEN
        for path, source, target in (("views", "v", "t"), ("tables", "t", "v")):
            body = {"source": named(source), "destination": named(target)}
            assert await client.fails("POST", f"{path}/rename", body) == TAKEN
        for method in ("GET", "DELETE"):
            assert await client.fails(method, f"{VIEWS}/t") == MISSING
            assert await client.fails(method, table_path("db.v")) == (404, "NoSuchTable")
        inside = view("u", location=table["metadata"]["location"] + "/u")
        assert await client.fails("POST", VIEWS, inside) == BAD
        moving = updating("set-location", location=location)
        assert await client.fails("POST", table_path("db.t"), moving) == BAD

    play(story)


def test_only_a_catalog_with_views_needs_a_newer_release(play, monkeypatch):
    require = FeatureGate.require

    async def with_an_older_node(gate, feature):
        if feature == ICEBERG_VIEWS:
            raise UpgradeIncomplete("A node is too old.")
        await require(gate, feature)

    async def story(client, s3):
        async def stored_format():
            return json.loads((await s3.ok("GET", CATALOG_KEY)).body)["format"]

        before = await s3.contents()
        with monkeypatch.context() as patch:
            patch.setattr(FeatureGate, "require", with_an_older_node)
            assert await client.fails("POST", VIEWS, view()) == (503, "ServiceUnavailable")
            assert await s3.contents() == before
            await client.create("db.t")
        assert await stored_format() == 1
        await client.ok("POST", VIEWS, view())
        assert await stored_format() == 2
        await client.ok("DELETE", V)
        assert await stored_format() == 1

    play(story)
