"""Catalog behavior that Trino depends on. tests/clients/test_iceberg_trino.py runs Trino itself."""

from __future__ import annotations

import json
from urllib.parse import parse_qsl, urlsplit

import pytest

from tests.http.test_iceberg_catalog import BAD, TABLES, T, named, play
from tests.http.test_iceberg_views import VIEWS, V, view
from tests.kit.clients.iceberg import SCHEMA, appending, s3_with, updating, vended_keys

__all__ = ["play"]


@pytest.mark.parametrize("name", ["orders", "r&d's (old) orders!", "बिक्री"])
def test_a_table_is_staged_in_an_empty_folder_with_its_unescaped_name(play, name):
    async def story(client, _):
        location = (await client.ok("GET", "namespaces/db"))["properties"][
            "location"
        ] + f"/{name}-1"
        keys = vended_keys(
            await client.create(f"db.{name}", location=location, **{"stage-create": True})
        )
        listing = {"list-type": "2", "prefix": location.removeprefix("s3://box/") + "/"}
        listed = await s3_with(client.web, keys, "GET", "/box", **listing)
        assert b"<KeyCount>0</KeyCount>" in listed.body
        assert (await s3_with(client.web, keys, "PUT", f"{location}/data/f")).status == 200
        assert (await s3_with(client.web, keys, "PUT", f"{location}2/data/f")).status == 403

    play(story)


def test_a_namespace_never_reports_a_location_within_a_table(play):
    async def story(client, _):
        async def reported():
            return (await client.ok("GET", "namespaces/db"))["properties"]["location"]

        await client.ok(
            "POST", "namespaces/db/properties", {"updates": {"location": "s3://box/x/"}}
        )
        assert await reported() == "s3://box/x/"
        await client.create("db.t", location="s3://box/x")
        assert await reported() == "s3://box/db"

    play(story)


def test_refreshed_credentials_stay_with_their_table(play):
    async def story(client, _):
        def refresh(loaded):
            url = urlsplit(loaded["config"]["client.refresh-credentials-endpoint"])
            return client.send("GET", url.path.removeprefix("v1"), **dict(parse_qsl(url.query)))

        first = await client.create("db.t")
        await client.ok(
            "POST", "tables/rename", {"source": named("t"), "destination": named("old")}
        )
        staged = await client.create("db.t", **{"stage-create": True})
        second = await client.create("db.t")
        files = [f"{one['metadata']['location']}/f" for one in (first, staged, second)]
        for loaded, own in zip((first, staged, second), files, strict=True):
            keys = vended_keys(json.loads((await refresh(loaded)).body))
            statuses = [(await s3_with(client.web, keys, "PUT", file)).status for file in files]
            assert statuses == [200 if file == own else 403 for file in files]
        await client.ok("DELETE", f"{TABLES}/old")
        assert (await refresh(first)).status == 404

    play(story)


def test_a_location_has_no_character_that_a_policy_or_a_uri_parser_interprets(play):
    async def story(client, _):
        for character in '*?$#%;\\"\n\x85':
            table = {"name": "t", "schema": SCHEMA, "location": f"s3://box/db/a{character}b"}
            assert await client.fails("POST", TABLES, table) == BAD

    play(story)


def test_expiry_removes_statistics_after_their_snapshot(play):
    async def story(client, _):
        await client.create("db.t")
        await client.commit("db.t", appending(1))
        await client.commit("db.t", appending(2, 1))
        sizes = {"file-size-in-bytes": 2, "file-footer-size-in-bytes": 1, "blob-metadata": []}
        statistics = {"snapshot-id": 1, "statistics-path": "s3://box/1.stats", **sizes}
        await client.commit("db.t", updating("set-statistics", statistics=statistics))
        expiry = updating("remove-snapshots", snapshot_ids=[1])
        expiry["updates"] += updating("remove-statistics", snapshot_id=1)["updates"]
        assert not (await client.ok("POST", T, expiry))["metadata"].get("statistics")
        assert await client.snapshot_ids("db.t") == [2]

    play(story)


def test_dropping_a_view_deletes_only_its_metadata_file(play):
    async def story(client, s3):
        await s3.ok("PUT", "db/v/metadata/other", b"")
        before = set(await s3.contents())
        await client.ok("POST", VIEWS, view(location="s3://box/db/v"))
        await client.ok("DELETE", V)
        assert set(await s3.contents()) == before

    play(story)
