"""MinIO's header `x-minio-force-delete` never yields a success that leaves versions behind."""

from __future__ import annotations

from base64 import b64encode
from hashlib import md5

from tests.kit.clients.restore import RestoreClient

FORCE = {"x-minio-force-delete": "true"}


def test_forced_deletions_are_rejected_and_change_nothing(run):
    async def story(web):
        client = RestoreClient(web)
        await client.versioning("Enabled")
        await client.ok("PUT", "folder/key", b"data")
        versions = await client.versions()
        batch = b"<Delete><Object><Key>folder/key</Key></Object></Delete>"
        digest = {"content-md5": b64encode(md5(batch).digest()).decode()}
        for response in (
            await client.s3("DELETE", "folder/key", b"", FORCE),
            await client.s3("DELETE", "folder/", b"", FORCE),
            await client.s3("POST", "", batch, FORCE | digest, delete=""),
            await client.s3("DELETE", "", b"", FORCE),
        ):
            assert (response.status, response.element("Header")) == (501, "x-minio-force-delete")
        assert await client.versions() == versions
        await client.ok("DELETE", "folder/key", b"", {"x-minio-force-delete": "false"})
        assert await client.contents() == {}

    run(story)


def test_a_forced_bucket_deletion_says_what_remains(run):
    async def story(web):
        client = RestoreClient(web)
        await client.window(3600)
        await client.ok("PUT", "key", b"data")
        await client.ok("DELETE", "key")
        cause = (await client.s3("DELETE", "")).element("Message")
        response = await client.s3("DELETE", "", b"", FORCE)
        assert response.status == 501
        assert "window" in cause
        assert response.element("Message").endswith(cause)

    run(story)
