"""Credentials of root that have a policy get what the policy allows, but none of root's exceptions."""

from __future__ import annotations

import json
import re

import anyio
import pytest

from objstore.api.minio import app
from tests.http.conftest import open_web
from tests.kit.clients.actor import S3, Actor, allow, deny, policy
from tests.kit.clients.minio_admin import SECRET, Admin, cheap_key

QUOTA = b"<QuotaConfiguration><Bytes>1000</Bytes></QuotaConfiguration>"
PAYER = b"<RequestPaymentConfiguration><Payer>Requester</Payer></RequestPaymentConfiguration>"
NEARLY_ALL = policy(allow("*"), deny("s3:*", f"{S3}hidden"))


async def derive(root, kind, text):
    if kind == "session":
        return await root.session(**({"Policy": text} if text else {}))
    limits = {"policy": json.loads(text)} if text else {}
    await Admin(root.web).service_account("service", **limits)
    return Actor(root.web, ("service", SECRET))


async def add_tenant(root):
    key = (await root.do("iam/CreateAccount", AccountName="tenant"))["AccessKey"]
    tenant = Actor(root.web, (key["AccessKeyId"], key["SecretAccessKey"]))
    for name in ("hidden", "paid"):
        assert (await tenant.s3("PUT", f"/{name}")).status == 200
    assert (await tenant.s3("PUT", "/paid", [("requestPayment", "")], body=PAYER)).status == 200
    return tenant


async def exceptions_of(actor, root, tenant):
    """Try each exception, and return whether it was granted."""
    role = await tenant.role("own", allow("*"))
    await root.s3("PUT", "/locked")
    await root.put_bucket_policy(deny("s3:*", f"{S3}locked", Principal="*"), bucket="locked")
    await root.s3("PUT", "/box", [("quota", "")], body=QUOTA)
    assert (await (await tenant.user("nobody")).s3("GET", "/paid")).status == 403

    async def s3(method, path, *query, body=b""):
        return (await actor.s3(method, path, query, body=body)).status < 300

    async def api(method, path, **document):
        return (await actor.api(method, path, document))[0] == 200

    simulated = {
        "PolicySourceArn": await tenant.arn("user/nobody"),
        "ActionNames": ["s3:GetObject"],
    }
    minio_quota = "/minio/admin/v3/set-bucket-quota", ("bucket", "box")
    return {
        "quota": await s3("PUT", "/box", ("quota", ""), body=QUOTA),
        "mc quota": await s3("PUT", *minio_quota, body=b'{"size": 2000}'),
        "window": await api("PUT", "restore-window", bucket="box", seconds=3600),
        "account": await api("POST", "iam/CreateAccountKey", AccountName="tenant"),
        "role": await api("POST", "sts/AssumeRole", RoleArn=role, RoleSessionName="job"),
        "simulation": await api("POST", "iam/SimulatePrincipalPolicy", **simulated),
        "lockout": await s3("DELETE", "/locked", ("policy", "")),
        "foreign policy": await s3("DELETE", "/paid", ("policy", "")),
        "payer": await s3("GET", "/paid"),
        "denials": "nobody" in str(await actor.do("iam/ListRefusedRequests")),
        "listing": b"hidden" in (await actor.s3("GET", "/")).body,
        "admin listing": "hidden" in str(await actor.api("GET", "buckets")),
    }


@pytest.mark.parametrize("text", ["", NEARLY_ALL], ids=["full", "narrow"])
@pytest.mark.parametrize("kind", ["session", "service account"])
def test_only_credentials_without_a_policy_get_the_exceptions(tmp_path, monkeypatch, kind, text):
    monkeypatch.setattr(app, "derive_key", cheap_key)

    async def main():
        async with open_web(tmp_path / "d") as web:
            root = Actor(web)
            tenant, actor = await add_tenant(root), await derive(root, kind, text)
            granted = await exceptions_of(actor, root, tenant)
            assert granted == dict.fromkeys(granted, not text)
            listed = re.findall(r"<Name>(\w+)", (await actor.s3("GET", "/")).body.decode())
            assert {"box", "locked", "paid"} <= set(listed)
            paying = [("x-amz-request-payer", "requester")]
            assert (await actor.s3("PUT", "/paid/key", headers=paying)).status == 200

    anyio.run(main)
