"""A warehouse together with the other features of its bucket."""

from __future__ import annotations

import json
from base64 import b64encode
from hashlib import md5

import pytest

from objstore.service.pitr.writer import RestoreWriter
from tests.http.test_snapshots import VERSION, Client, statement
from tests.kit.clients.iam import ROOT
from tests.kit.clients.iceberg import (
    CATALOG_KEY,
    IcebergClient,
    appending,
    s3_with,
    table_path,
    vended_keys,
)
from tests.kit.clients.restore import HOUR_S, counts

WAREHOUSE = "/_/api/v1/warehouses/box"


@pytest.fixture
def play(run):
    def run_story(story, **storage):
        async def main(web):
            client = await IcebergClient.of_new_warehouse(web)
            await client.create("db.t")
            await story(client, Client(web))

        run(main, **storage)

    return run_story


async def send_xml(s3, method, subresource, text):
    digest = b64encode(md5(text.encode()).digest()).decode()
    return await s3.s3(method, "", text.encode(), {"content-md5": digest}, **{subresource: ""})


def lifecycle(action):
    rule = f"<Rule><Status>Enabled</Status><Filter/>{action}</Rule>"
    return f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>"


def test_no_s3_request_changes_the_catalog_object(play):
    async def story(client, s3):
        web = s3.web
        await s3.ok("PUT", "other", b"{}")
        await web.ask("DELETE", WAREHOUSE)
        upload = (await s3.ok("POST", CATALOG_KEY, uploads="")).element("UploadId")
        part = await s3.ok("PUT", CATALOG_KEY, b"{}", uploadId=upload, partNumber="1")
        await web.ask("PUT", WAREHOUSE, body=b"{}")
        listed = f"<Part><PartNumber>1</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
        complete = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
        before = await s3.contents()
        denied = [
            await s3.s3("PUT", CATALOG_KEY, b"{}"),
            await s3.s3("PUT", CATALOG_KEY, b"", {"x-amz-copy-source": "box/other"}),
            await s3.s3("PUT", CATALOG_KEY, b"{}", s3.provenance("null", 10)),
            await s3.s3("PUT", CATALOG_KEY, b"", {"x-amz-rename-source": "other"}, renameObject=""),
            await s3.s3("PUT", "other", b"", {"x-amz-rename-source": CATALOG_KEY}, renameObject=""),
            await s3.s3("POST", CATALOG_KEY, uploads=""),
            await s3.s3("POST", CATALOG_KEY, complete, uploadId=upload),
            await s3.s3("DELETE", CATALOG_KEY),
            await s3.s3("DELETE", CATALOG_KEY, versionId="null"),
            await send_xml(
                s3, "POST", "delete", f"<Delete><Object><Key>{CATALOG_KEY}</Key></Object></Delete>"
            ),
        ]
        assert [response.code for response in denied] == ["AccessDenied"] * len(denied)
        assert all(b"warehouse remove box" in response.body for response in denied)
        assert b"warehouse remove box" in (await s3.s3("DELETE")).body
        assert await s3.contents() == before
        assert await client.tables() == ["t"]
        await s3.ok("DELETE", CATALOG_KEY, uploadId=upload)

        await web.ask("DELETE", WAREHOUSE)
        assert await client.fails("GET", "namespaces") == (404, "NoSuchWarehouse")
        own = json.loads(before[CATALOG_KEY])
        wide = own | {"namespaces": {"db": {"tables": {"t": ["x", ["*"]]}}}}
        for foreign in ([], own | {"bucket": "other"}, own | {"format": 3}, wide):
            await s3.ok("PUT", CATALOG_KEY, json.dumps(foreign).encode())
            assert (await web.ask("PUT", WAREHOUSE, body=b"{}")).status == 409

    play(story)


def test_lifecycle_cannot_expire_the_files_of_tables(play):
    async def story(_, s3):
        expiring = lifecycle("<Expiration><Days>1</Days></Expiration>")
        assert (await send_xml(s3, "PUT", "lifecycle", expiring)).code == "InvalidBucketState"
        old = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
        assert (await send_xml(s3, "PUT", "lifecycle", lifecycle(old))).status == 200
        await s3.web.ask("DELETE", WAREHOUSE)
        assert (await send_xml(s3, "PUT", "lifecycle", expiring)).status == 200
        assert (await s3.web.ask("PUT", WAREHOUSE, body=b"{}")).status == 409

    play(story)


def test_encryption_object_lock_and_quota_apply_to_the_catalogs_writes(play):
    async def story(client, s3):
        await s3.versioning("Enabled")
        retention = "<DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>"
        lock = f"<ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>{retention}</Rule>"
        sse = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
        for subresource, root, inner in (
            ("object-lock", "ObjectLockConfiguration", lock),
            ("encryption", "ServerSideEncryptionConfiguration", f"<Rule>{sse}</Rule>"),
        ):
            response = await send_xml(s3, "PUT", subresource, f"<{root}>{inner}</{root}>")
            assert response.status == 200, response.body
        await s3.ok("PUT", "signed", b"without a checksum, as DuckDB sends it")
        await s3.web.ask("DELETE", WAREHOUSE)
        assert (await s3.s3("PUT", "signed", b"x")).code == "InvalidRequest"
        await s3.web.ask("PUT", WAREHOUSE, body=b"{}")
        await s3.ok("DELETE", "signed")
        await client.commit("db.t", appending(1))
        await client.commit("db.t", appending(2, 1))
        key = (await client.load("db.t"))["metadata-location"].removeprefix("s3://box/")
        for headers in [(await s3.ok("HEAD", one)).headers for one in (key, CATALOG_KEY)]:
            assert headers["x-amz-server-side-encryption"] == "AES256"
            assert headers["x-amz-object-lock-mode"] == "COMPLIANCE"
        quota = "<QuotaConfiguration><Bytes>1</Bytes></QuotaConfiguration>"
        assert (await send_xml(s3, "PUT", "quota", quota)).status == 200
        assert await client.fails("POST", table_path("db.t"), appending(3, 2)) == (403, "Forbidden")
        assert await client.snapshot_ids("db.t") == [1, 2]
        assert await client.fails("POST", "namespaces", {"namespace": ["n"]}) == (403, "Forbidden")
        await client.ok("DELETE", table_path("db.t"), purgeRequested="true")
        assert list(await s3.contents()) == [CATALOG_KEY]

    play(story)


@pytest.fixture(params=["time", "snapshot"])
def mark(request):
    """A function that returns the arguments of a restore to the present state."""

    async def of_time(s3):
        await s3.window(HOUR_S)
        return {"at": s3.mark()}

    async def of_snapshot(s3):
        return {"at": "", "snapshot": await s3.snapshot()}

    return of_time if request.param == "time" else of_snapshot


def test_a_restore_takes_the_catalog_and_the_files_back_together(play, mark):
    async def story(client, s3):
        await client.commit("db.t", appending(1))
        then, before = await mark(s3), await s3.contents()
        await client.commit("db.t", appending(2, 1))
        await client.create("db.later")
        await client.ok("DELETE", table_path("db.t"), purgeRequested="true")
        assert (await s3.restore(**then, prefix="db/"))["code"] == "InvalidBucketState"
        assert counts(await s3.restore(**then)).items() >= {("restored", 3), ("deleted", 1)}
        assert await s3.contents() == before
        assert await client.tables() == ["t"]
        await client.commit("db.t", appending(3, 1))
        assert await client.snapshot_ids("db.t") == [1, 3]

    play(story)


def test_a_restore_moves_the_pointers_only_after_all_files(play, mark):
    async def story(client, s3):
        then = await mark(s3)
        s3.mark()
        await client.ok("DELETE", table_path("db.t"), purgeRequested="true")
        denial = statement("s3:PutObject", "arn:aws:s3:::box/db/*", "Deny")
        limited = await s3.user("una", statement("s3:*"), denial)
        assert counts(await limited.restore(**then)) == {"failed": 2}
        assert await client.tables() == []
        changes = (await s3.restore(**then))["changes"]
        assert [change["key"] == CATALOG_KEY for change in changes] == [False, True]
        assert await client.snapshot_ids("db.t") == []

    play(story)


def test_a_restore_deletes_nothing_if_a_commit_overtakes_it(play, mark, monkeypatch):
    async def story(client, s3):
        then = await mark(s3)
        s3.mark()
        await client.create("db.later")
        copy = RestoreWriter.copy

        async def overtaken(*arguments):
            await client.commit("db.t", appending(1))
            await copy(*arguments)

        monkeypatch.setattr(RestoreWriter, "copy", overtaken)
        run = await s3.restore(**then)
        assert (run["skipped"], run["deleted"]) == (1, 0)
        assert await client.snapshot_ids("db.later") == []

    play(story)


def test_a_restore_to_before_the_catalog_deletes_files_only_after_it(run, mark):
    async def story(web):
        s3 = Client(web)
        then = await mark(s3)
        s3.mark()
        client = await IcebergClient.of_new_warehouse(web)
        await client.create("db.t", location="s3://box/-sorts-first")
        denial = statement("s3:DeleteObject", f"arn:aws:s3:::box/{CATALOG_KEY}", "Deny")
        limited = await s3.user("una", statement("s3:*"), denial)
        assert counts(await limited.restore(**then)) == {"failed": 2}
        assert await client.snapshot_ids("db.t") == []
        assert counts(await s3.restore(**then, dry_run=True)) == {"deleted": 2}
        assert counts(await s3.restore(**then)) == {"deleted": 2}
        assert await s3.contents() == {}

    run(story)


def test_pinned_credentials_read_the_warehouse_as_it_was(play):
    async def story(client, s3):
        await client.commit("db.t", appending(1))
        then, snapshot = await client.load("db.t"), await s3.take()
        await client.commit("db.t", appending(2, 1))
        await client.create("db.later")
        await client.ok("DELETE", table_path("db.t"), purgeRequested="true")
        pinned = await client.signed_in(*(await s3.pinned(snapshot)).keys)
        for _ in range(2):  # Both use the same cache.
            assert (await pinned.tables(), await client.tables()) == (["t"], ["later"])
        loaded = await pinned.load("db.t")
        assert loaded["metadata"] == then["metadata"]
        keys, location = vended_keys(loaded), then["metadata"]["location"]
        assert await (await client.signed_in(*keys)).snapshot_ids("db.t") == [1]
        file = await s3_with(s3.web, keys, "GET", then["metadata-location"])
        assert json.loads(file.body) == then["metadata"]
        assert (await s3_with(s3.web, keys, "PUT", f"{location}/new")).status == 403
        assert (await s3_with(s3.web, keys, "GET", f"/box/{CATALOG_KEY}")).status == 403
        before = await s3.contents()
        for request in (
            ("POST", table_path("db.t"), appending(3, 1)),
            ("DELETE", table_path("db.t")),
            ("POST", "namespaces", {"namespace": ["new"]}),
        ):
            assert await pinned.fails(*request) == (403, "Forbidden")
        assert await s3.contents() == before
        assert (await client.send("GET", "namespaces", b"", [(VERSION, snapshot)])).status == 400
        await s3.web.ask("PUT", "/other")
        await s3.web.ask("PUT", "/_/api/v1/warehouses/other", body=b"{}")
        assert await pinned.fails("GET", "/other/namespaces") == (403, "Forbidden")
        await s3.ok("DELETE", "", b"", {VERSION: snapshot})
        assert await pinned.fails("GET", table_path("db.t")) == (403, "Forbidden")

    play(story)


def test_the_admin_api_describes_a_table(play):
    async def story(client, s3):
        await client.commit("db.t", appending(2**62 + 1, number=1))
        query = [("namespace", "db"), ("name", "t")]
        table = json.loads((await s3.web.ask("GET", f"{WAREHOUSE}/table", query)).body)
        assert [(one["name"], one["type"]) for one in table["columns"]] == [("n", "long")]
        assert [(one["id"], one["refs"]) for one in table["snapshots"]] == [
            (str(2**62 + 1), ["main"])
        ]
        missing = await s3.web.ask("GET", f"{WAREHOUSE}/table", [query[0], ("name", "u")])
        assert (missing.status, json.loads(missing.body)["code"]) == (404, "NoSuchTable")
        await s3.web.ask("PUT", WAREHOUSE, body=b'{"credential_seconds": 900}')
        config = (await (await client.signed_in(*ROOT)).load("db.t"))["config"]
        assert int(config["s3.session-token-expires-at-ms"]) == s3.web.clock.at + 900_000

    play(story)
