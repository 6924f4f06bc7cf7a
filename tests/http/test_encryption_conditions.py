"""Policy conditions see the encryption that an object will really get, and SSE-KMS data needs a signed request."""

from __future__ import annotations

import pytest

from objstore.testing.raw_client import RawCall
from tests.http.conftest import HOST
from tests.http.test_write_path import LONG_AGO, configure, entry, identity, md5, merge
from tests.kit.clients.actor import S3, Actor, allow, deny

SSE = "x-amz-server-side-encryption"
KEY_ID = f"{SSE}-aws-kms-key-id"
ARN = "arn:aws:kms:us-east-1:000000000000:key/"


def kms(key_id):
    return {SSE: "aws:kms", KEY_ID: key_id}


async def with_keys(web, default=None):
    root = Actor(web)
    for name in ("invoices", "other"):
        assert (await root.api("POST", "master-keys", {"name": name}))[0] < 300
    await root.s3("PUT", "/box/source")
    if default:
        choice = f"<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>{default}</KMSMasterKeyID>"
        rule = f"<ApplyServerSideEncryptionByDefault>{choice}</ApplyServerSideEncryptionByDefault>"
        name = "ServerSideEncryptionConfiguration"
        await configure(root, "encryption", f"<{name}><Rule>{rule}</Rule></{name}>")
    return root


async def deny_if(root, condition, action="s3:PutObject"):
    await root.put_bucket_policy(deny(action, f"{S3}box/*", Principal="*", Condition=condition))


async def outcomes(actor, headers):
    """Write through every entry point, and return the distinct error codes."""
    pairs = list(headers.items())
    created = await actor.s3("POST", "/box/k", [("uploads", "")], pairs)
    codes = {
        created.code,
        (await actor.s3("PUT", "/box/k", (), pairs)).code,
        (await actor.s3("PUT", "/box/k", (), [*pairs, ("x-amz-copy-source", "box/source")])).code,
        *await merge(actor, entry("object", identity("null", LONG_AGO) | headers)),
    }
    if not created.code:
        query = [("uploadId", created.element("UploadId")), ("partNumber", "1")]
        codes.add((await actor.s3("PUT", "/box/k", query)).code)
    return codes


@pytest.mark.parametrize(
    "condition",
    [
        {"ArnNotEqualsIfExists": {f"s3:{KEY_ID}": f"{ARN}invoices"}},
        {"StringNotEquals": {f"s3:{KEY_ID}": "alias/invoices"}},
        {"StringNotEquals": {f"s3:{KEY_ID}": "arn:aws:kms:eu-west-1:111122223333:key/invoices"}},
        {"ForAnyValue:StringNotLike": {f"s3:{KEY_ID}": "arn:aws:kms:*:*:key/inv*"}},
        {"StringEquals": {f"s3:{KEY_ID}": f"{ARN}other"}},
    ],
)
def test_a_policy_compares_keys_whatever_their_ids(run, condition):
    async def story(web):
        root = await with_keys(web, default="invoices")
        await deny_if(root, condition)
        assert await outcomes(root, {}) == {""}
        for prefix in ("", "alias/", ARN, "arn:aws:kms:"):
            assert await outcomes(root, kms(f"{prefix}invoices")) == {""}
            assert await outcomes(root, kms(f"{prefix}other")) == {"AccessDenied"}

    run(story)


@pytest.mark.parametrize(
    "condition",
    [{"StringEquals": {f"s3:{KEY_ID}": f"{ARN}other"}}, {"StringEquals": {f"s3:{SSE}": "aws:kms"}}],
)
def test_a_default_cannot_apply_an_encryption_that_the_policy_denies(run, condition):
    async def story(web):
        root = await with_keys(web, default="alias/other")
        await deny_if(root, condition)
        assert await outcomes(root, {}) == {"AccessDenied"}
        assert await outcomes(root, {SSE: "AES256"}) == {""}

    run(story)


def test_a_part_cannot_claim_another_key_than_its_upload_has(run):
    async def story(web):
        root = await with_keys(web)
        created = await root.s3("POST", "/box/k", [("uploads", "")])
        await deny_if(root, {"StringNotEquals": {f"s3:{KEY_ID}": f"{ARN}invoices"}})
        query = [("uploadId", created.element("UploadId")), ("partNumber", "1")]
        assert (await root.s3("PUT", "/box/k", query, [(KEY_ID, f"{ARN}invoices")])).status == 403

    run(story)


def test_a_key_change_is_evaluated_with_its_new_key(run):
    async def story(web):
        root = await with_keys(web, default="other")
        await root.s3("PUT", "/box/k")
        condition = {"StringNotEquals": {f"s3:{KEY_ID}": f"{ARN}invoices"}}
        await deny_if(root, condition, "s3:UpdateObjectEncryption")
        for name, status in (("other", 403), ("invoices", 200)):
            choice = f"<SSE-KMS><KMSKeyArn>{ARN}{name}</KMSKeyArn></SSE-KMS>"
            body = f"<ObjectEncryption>{choice}</ObjectEncryption>".encode()
            answer = await root.s3("PUT", "/box/k", [("encryption", "")], [md5(body)], body)
            assert answer.status == status, answer.body

    run(story)


def test_the_console_offers_an_upload_that_the_default_encryption_permits(run):
    async def story(web):
        root = await with_keys(web, default="invoices")
        questions = [{"action": "s3:PutObject", "bucket": "box", "prefix": ""}]
        for name, is_allowed in (("invoices", True), ("other", False)):
            await deny_if(root, {"StringNotEquals": {f"s3:{KEY_ID}": f"{ARN}{name}"}})
            assert await root.api("POST", "may", {"questions": questions}) == (
                200,
                {"answers": [is_allowed]},
            )

    run(story)


def test_anonymous_requests_neither_read_nor_write_kms_data(run):
    async def story(web):
        root = await with_keys(web, default="invoices")
        await root.put_bucket_policy(allow("s3:*Object*", f"{S3}box/*", Principal="*"))
        await root.s3("PUT", "/box/kms", body=b"secret")
        await root.s3("PUT", "/box/s3", (), [(SSE, "AES256")], b"public")

        async def status(method, path, *headers, query=()):
            sent = (("host", HOST), ("content-length", "0"), *headers)
            return (await web.send(RawCall(method, path, query, sent))).status

        wanted = ("x-amz-object-attributes", "ObjectSize")
        for key, expected in (("kms", 400), ("s3", 200)):
            copy = (("x-amz-copy-source", f"box/{key}"), (SSE, "AES256"))
            assert await status("GET", f"/box/{key}") == expected
            assert await status("HEAD", f"/box/{key}") == expected
            assert (
                await status("GET", f"/box/{key}", wanted, query=(("attributes", ""),)) == expected
            )
            assert await status("PUT", "/box/copy", *copy) == expected
        assert await status("PUT", "/box/new") == 400
        assert await status("PUT", "/box/new", (SSE, "AES256")) == 200
        assert (await web.send(web.presigned("GET", "/box/kms"))).body == b"secret"

    run(story)
