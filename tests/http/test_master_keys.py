"""Master keys in the assembled node: rotation, UpdateObjectEncryption, permissions, and missing keys."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import os

import pytest

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.config.settings import KmsSettings, Secret
from objstore.encryption.key_ring import VERSIONS
from objstore.encryption.key_service import KeyService
from objstore.jobs.security import key_monitor, rewrap
from objstore.model.errors import KmsUnavailable
from tests.kit.clients.browser import Browser
from tests.kit.clients.minio_admin import Admin, allow, cheap_key
from tests.kit.fakes.memory_vault import memory_vault
from tests.kit.waiting import until

SSE = "x-amz-server-side-encryption"
S3 = ((SSE, "AES256"),)
CONTEXT = (f"{SSE}-context", base64.b64encode(b'{"team": "a"}').decode())
KMS = ((SSE, "aws:kms"), (f"{SSE}-aws-kms-key-id", "alias/app"), CONTEXT)
HOLD = (("x-amz-object-lock-legal-hold", "ON"),)
ARN = "arn:aws:kms:us-east-1:000000000000:key/app"
BODY = os.urandom(200_000)


@pytest.fixture(autouse=True)
def _quick_jobs(monkeypatch):
    monkeypatch.setattr(rewrap, "PAGE_ITEMS", 2)
    monkeypatch.setattr(rewrap.RewrapJob, "interval_s", 0.01)
    monkeypatch.setattr(key_monitor, "_INTERVAL_S", 0.01)


async def api(web, method, path="", body=None):
    browser = Browser(web)
    await browser.sign_in()
    return (await browser.api(method, f"master-keys{path}", body or b""))[1]


async def rewrapped(web):
    async def ended():
        run = (await api(web, "GET"))["rewrap"]
        return run["ended"] and (run["rewrapped"], run["failed"])

    return await until(ended)


async def put(web, path, headers=(), body=BODY, query=()):
    digest = ("content-md5", base64.b64encode(hashlib.md5(body).digest()).decode())
    return await web.ask("PUT", path, query, (*headers, digest), body)


async def stored(web, path, headers=(), body=BODY, query=()):
    answer = await put(web, path, headers, body, query)
    assert answer.status == 200, answer.body
    return answer.headers


async def reports(web, line):
    async def has_line():
        return f"\n{line}\n".encode() in (await web.ask("GET", "/_/metrics")).body

    await until(has_line)


async def notice(web):
    async def text():
        return web.node.readiness.notices().get("master-keys")

    return await until(text)


async def drop_old_versions(directory):
    """Remove all but the current versions from the ring, which shows whether anything still needs them."""
    async with SqliteControlStore.open(directory / CONTROL_FILE_NAME) as control:
        for key in await KeyService(control).keys():
            for version in key.versions[:-1]:
                assert await control.delete(VERSIONS + version.hex())


async def fill(web):
    """Return the query and body of each version in `locked`, and the ID and part ETag of each upload."""
    versions, uploads = [], []
    assert (await api(web, "POST", body={"name": "app"}))["arn"] == ARN
    await web.ask("PUT", "/locked", headers=[("x-amz-bucket-object-lock-enabled", "true")])
    for headers, body in ((S3, b"inline"), (KMS + HOLD, BODY), ((), b"plain"), (S3, BODY)):
        written = await stored(web, "/locked/key", headers, body)
        versions.append(([("versionId", written["x-amz-version-id"])], body))
    await web.ask("DELETE", "/locked/key")
    await stored(web, "/box/null", S3)
    for headers in (S3, KMS, S3):
        created = await web.ask("POST", "/box/parts", [("uploads", "")], headers)
        upload = ("uploadId", created.element("UploadId"))
        part = await stored(web, "/box/parts", query=[upload, ("partNumber", "1")])
        uploads.append((upload, part["etag"]))
    return versions, uploads


def test_rotation_resumes_and_covers_all_versions_and_uploads(opener, tmp_path, monkeypatch):
    calls = []
    work = KeyService.rewrap

    async def interrupted(*arguments):
        calls.append(arguments)
        if len(calls) > 5:
            raise KmsUnavailable
        return await work(*arguments)

    async def has_stalled():
        return len(calls) > 5

    async def story():
        async with opener(tmp_path) as web:
            versions, uploads = await fill(web)
            shards = sorted(tmp_path.glob("shards/*/*"))
            with monkeypatch.context() as patch:
                patch.setattr(KeyService, "rewrap", interrupted)
                for name in ("app", "objstore-default"):
                    assert (await api(web, "POST", f"/{name}/rotate"))["version"] == 2
                await until(has_stalled)
        async with opener(tmp_path) as web:
            assert (await rewrapped(web))[1] == 0
            assert sorted(tmp_path.glob("shards/*/*")) == shards
            await api(web, "POST", "/rewrap")
            assert await rewrapped(web) == (0, 0)
        await drop_old_versions(tmp_path)
        async with opener(tmp_path) as web:
            for query, body in versions:
                assert (await web.ask("GET", "/locked/key", query)).body == body
            assert (await web.ask("DELETE", "/locked/key", versions[1][0])).status == 403
            assert (await web.ask("GET", "/box/null")).body == BODY
            for upload, etag in uploads:
                part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
                document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
                assert (await web.ask("POST", "/box/parts", [upload], body=document)).status == 200
                assert (await web.ask("GET", "/box/parts")).body == BODY

    asyncio.run(story())


def test_update_object_encryption(run, monkeypatch):
    async def update(web, path, inner=f"<KMSKeyArn>{ARN}</KMSKeyArn>", query=(), kind="SSE-KMS"):
        body = f"<ObjectEncryption><{kind}>{inner}</{kind}></ObjectEncryption>".encode()
        answer = await put(web, path, body=body, query=[("encryption", ""), *query])
        return answer.code or answer.status

    async def story(web):
        await web.ask("PUT", "/locked", headers=[("x-amz-bucket-object-lock-enabled", "true")])
        old = [("versionId", (await stored(web, "/locked/key", S3))["x-amz-version-id"])]
        before = (await web.ask("HEAD", "/locked/key")).headers
        await stored(web, "/locked/key", S3 + HOLD)
        await stored(web, "/box/plain")
        assert await update(web, "/locked/key") == "AccessDenied"
        assert await update(web, "/box/plain") == "InvalidRequest"
        assert await update(web, "/box/none") == "NoSuchKey"
        assert await update(web, "/locked/key", query=old, kind="SSE-S3") == "InvalidRequest"
        for inner, code in (
            ("", "InvalidRequest"),
            ("<KMSKeyArn>app</KMSKeyArn>", "InvalidRequest"),
            (
                f"<KMSKeyArn>{ARN}</KMSKeyArn><BucketKeyEnabled>1</BucketKeyEnabled>",
                "InvalidRequest",
            ),
            (f"<KMSKeyArn>{ARN}</KMSKeyArn><Other/>", "MalformedXML"),
            (f"<KMSKeyArn>{ARN}x</KMSKeyArn>", "KMS.NotFoundException"),
        ):
            assert await update(web, "/locked/key", inner, old) == code
        assert (await web.ask("HEAD", "/locked/key", old)).headers[SSE] == "AES256"
        assert await update(web, "/locked/key", query=old) == 200
        after = await web.ask("GET", "/locked/key", old)
        assert (after.body, after.headers[f"{SSE}-aws-kms-key-id"]) == (BODY, ARN)
        assert all(after.headers[name] == before[name] for name in ("etag", "last-modified"))

        async def overwritten_meanwhile(*arguments):
            monkeypatch.undo()
            await stored(web, "/box/raced", S3, b"second")
            return await KeyService.rewrap(*arguments)

        await stored(web, "/box/raced", S3, b"first")
        monkeypatch.setattr(KeyService, "rewrap", overwritten_meanwhile)
        assert await update(web, "/box/raced") == 200
        raced = await web.ask("GET", "/box/raced")
        assert (raced.body, raced.headers[SSE]) == (b"second", "aws:kms")

    run(story, kms=KmsSettings(kms_keys=("app",)))


def test_each_operation_needs_its_permission(run, monkeypatch):
    monkeypatch.setattr("objstore.api.minio.app.derive_key", cheap_key)
    operations = {
        "ListMasterKeys": [("GET", "")],
        "CreateMasterKey": [("POST", "")],
        "RotateMasterKey": [("POST", path) for path in ("/x/rotate", "/rewrap", "/protect")],
    }

    async def story(web):
        for action in operations:
            user = await Admin(web).user(action, allow(f"objstore:{action}", Resource="*"))
            for needed, requests in operations.items():
                for method, path in requests:
                    answer = await user.web.ask(method, f"/_/api/v1/master-keys{path}")
                    assert (answer.status == 403) == (needed != action), (action, path)

    run(story)


def test_without_its_secret_key_a_node_serves_only_unencrypted_objects(opener, tmp_path):
    right, wrong = (KmsSettings(kms_secret_key=Secret(digit * 64)) for digit in "12")

    async def story():
        async with opener(tmp_path) as web:
            await stored(web, "/box/secret", S3)
            await stored(web, "/box/plain")
            assert (await api(web, "GET"))["is_beside_data"]
        async with opener(tmp_path, kms=right) as web:
            assert (await api(web, "GET"))["needs_protect"]
            assert "master-key protect" in await notice(web)
            state = await api(web, "POST", "/protect")
            assert (state["needs_protect"], state["is_beside_data"]) == (False, False)
            assert await rewrapped(web) == (1, 0)
        for kms in (KmsSettings(), wrong):
            async with opener(tmp_path, kms=kms) as web:
                for answer in (await web.ask("GET", "/box/secret"), await put(web, "/box/new", S3)):
                    assert (answer.status, answer.code) == (400, "KMS.KMSInvalidStateException")
                    assert "kms_secret_key_file" in answer.element("Message")
                assert (await web.ask("GET", "/box/plain")).body == BODY
                await reports(web, "objstore_master_keys_usable 0.0")
                assert web.node.readiness.problems() == {}
                assert "encryption-error" in await Admin(web)("/minio/kms/v1/key/status")
                await api(web, "POST", "/rewrap")
                assert await rewrapped(web) == (0, 1)
                jobs = json.loads((await web.ask("GET", "/_/api/v1/activity")).body)["other_jobs"]
                (job,) = (job for job in jobs if job["name"] == "rewrap")
                assert job["error"].startswith("1 data key could not be rewrapped")
        async with opener(tmp_path, kms=right) as web:
            assert (await web.ask("GET", "/box/secret")).body == BODY
            assert (await web.ask("GET", "/box/new")).status == 404

    asyncio.run(story())


def test_a_sealed_vault_fails_requests_until_it_is_unsealed(run):
    async def story(web):
        await stored(web, "/box/secret", S3)
        assert (await api(web, "POST", "/objstore-default/rotate"))["provider"] == "vault"
        assert await rewrapped(web) == (1, 0)
        assert "/v1/auth/token/renew-self" in dict(vault.requests)
        vault.seal()
        for answer in (await web.ask("GET", "/box/secret"), await put(web, "/box/new", S3)):
            assert (answer.status, answer.code) == (503, "ServiceUnavailable")
        await stored(web, "/box/plain")
        await reports(web, "objstore_vault_up 0.0")
        state = await api(web, "GET")
        assert state["vault"]["error"] == state["keys"][0]["error"]
        assert "sealed" in await notice(web)
        vault.unseal()
        await reports(web, "objstore_vault_up 1.0")
        assert (await web.ask("GET", "/box/secret")).body == BODY

    with memory_vault() as vault:
        run(story, kms=KmsSettings(vault_address=vault.address, vault_token=Secret(vault.token())))
