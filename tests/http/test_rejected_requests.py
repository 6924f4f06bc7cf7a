"""The log behind `access rejected`: what it lists, what it hides, and floods."""

from __future__ import annotations

import json

import anyio
import pytest

from objstore.api.minio import app
from tests.http.test_minio_defaults import PASSWORD, USER, anonymous, query, server
from tests.kit.clients.minio_admin import MC, Admin, allow, cheap_key

pytestmark = pytest.mark.usefixtures("small_layout")

PATH = "/_/api/v1/rejected-requests"
RETENTION = [("retention", "")]


async def listed(web):
    return json.loads((await web.ask("GET", PATH)).body)["requests"]


def test_each_api_is_listed_without_secrets(tmp_path, monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)

    async def main():
        async with server(tmp_path, MINIO_DEFAULT_BUCKETS="box") as web:
            link = web.presigned("GET", "/box/k", RETENTION)
            for call in (link, link, web.signed("GET", "/box/missing")):
                await web.send(call)
            await query(web.as_user(USER, PASSWORD), "sts", Action="AssumeRoleWithCertificate")
            await web.ask("GET", "/minio/admin/v3/log", [("key", "HIDDEN")], MC)
            malformed = [("authorization", "AWS4-HMAC-SHA256 Credential=HIDDEN/x")]
            await anonymous(web, "GET", "/box/k%3FX-Amz-Signature%3DHIDDEN", malformed)
            sse = "x-amz-server-side-encryption-customer-key"
            await web.ask("PUT", "/box/k", headers=[(sse, "HIDDEN")])
            rows = await listed(web)
            assert [(one["status"], one["access_key"], one["count"]) for one in rows] == [
                *((400, USER, 1), (400, "(unknown)", 1)),
                *((501, USER, 1), (501, USER, 1), (400, USER, 2)),
            ]
            assert "AssumeRoleWithCertificate" in rows[3]["message"]
            assert "HIDDEN" not in str(rows)
            assert dict(link.query)["X-Amz-Signature"] not in str(rows)
            for name, status in (("ListRejectedRequests", 200), ("GetMetrics", 403)):
                user = await Admin(web).user(name, allow(f"objstore:{name}", Resource="*"))
                assert (await user.web.ask("GET", PATH)).status == status

    anyio.run(main)


@pytest.mark.parametrize("varied", ["client", "message"])
def test_a_flood_displaces_only_itself(tmp_path, varied):
    async def main():
        async with server(tmp_path, MINIO_DEFAULT_BUCKETS="box") as web:
            await anonymous(web, "GET", "/box/denied")
            await web.ask("GET", "/box/k", RETENTION)
            await web.ask("GET", "/box/k", headers=[("x-minio-extract-all", "1")])
            before = await listed(web)
            for number in range(700):
                name, agent = (0, number) if varied == "client" else (number, 0)
                headers = [(f"x-minio-{name}", "1"), ("user-agent", f"{agent} {'a' * 2000}")]
                await web.ask("GET", "/box/k", headers=headers)
            rows = await listed(web)
            assert 400 <= len(rows) <= 500
            assert len(rows[0]["user_agent"]) == 400
            assert rows[-2:] == before
            assert "box/denied" in str(await Admin(web).iam("ListRefusedRequests"))

    anyio.run(main)
