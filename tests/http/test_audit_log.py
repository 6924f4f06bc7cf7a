"""The audit log of a whole node: S3, IAM, STS, the console and the admin API."""

from __future__ import annotations

import base64
import hashlib
import json
from urllib.parse import quote, urlencode

import anyio
import pytest

from objstore.api.minio import app
from objstore.config.settings import LogSettings
from objstore.model.startup import StartupError
from objstore.server.node import open_node
from tests.kit.clients.browser import PAGE, Browser
from tests.kit.clients.iam import Iam
from tests.kit.clients.minio_admin import Admin, cheap_key

ROOT_SECRET = "root-secret-0123456789"


@pytest.fixture
def audited(tmp_path, opener):
    """Run a story, and return the audit lines of the closed node."""

    def run(story):
        file = tmp_path / "audit.log"

        async def main():
            async with opener(tmp_path / "data", log=LogSettings(audit_log=str(file))) as web:
                await story(web)

        anyio.run(main)
        text = file.read_text(encoding="ascii")
        assert ROOT_SECRET not in text
        assert "Signature=" not in text
        return [json.loads(line) for line in text.splitlines()]

    return run


def column(lines, *names):
    return [tuple(line.get(name) for name in names) for line in lines]


def test_a_read_of_a_snapshot_names_it(audited):
    ids = []

    async def story(web):
        await web.ask("PUT", "/box/a", body=b"x")
        taken = await web.ask("PUT", "/box", (), [("x-tigris-snapshot", "true")])
        ids.append(taken.headers["x-tigris-snapshot-version"])
        await web.ask("GET", "/box/a", (), [("x-tigris-snapshot-version", ids[0])])

    assert column(audited(story), "snapshot") == [(None,), (None,), (ids[0],)]


def test_s3_requests_have_their_principal_and_decision(audited):
    ids = []

    async def story(web):
        ann = web.as_user("ann-key", "ann-secret-0123")
        responses = (
            await web.ask("PUT", "/box/a", body=b"x"),
            await ann.ask("GET", "/box/a"),
            await web.ask("HEAD", "/box/b", [("versionId", "null")]),
            await web.ask("GET", "/missing/a"),
            await web.send(web.presigned("GET", "/box/a")),
            await web.as_user("root-key", "wrong").ask("GET", "/box/a"),
            await web.as_user(ROOT_SECRET, "root-key").ask("GET", "/box/a"),
        )
        ids.extend((response.headers["x-amz-request-id"],) for response in responses)

    lines = audited(story)
    assert column(lines, "request_id") == ids
    assert column(lines, "access_key", "action", "decision", "reason", "status") == [
        ("root-key", "s3:PutObject", "allow", "root", 200),
        ("ann-key", "s3:GetObject", "deny", "no Allow in bucket policy or ACL", 403),
        ("root-key", "s3:GetObjectVersion", "allow", "root", 404),
        ("root-key", "s3:GetObject", "none", "failed without an authorization decision", 404),
        ("root-key", "s3:GetObject", "allow", "root", 200),
        ("root-key", "s3:GetObject", "deny", "authentication failed", 403),
        (None, "s3:GetObject", "deny", "authentication failed", 403),
    ]
    assert lines[0]["principal"].startswith("arn:aws:iam::")
    assert lines[0]["time"] == "2025-06-15T15:06:40.000Z"
    assert column(lines[5:], "principal", "resource", "error") == [
        (None, "arn:aws:s3:::box/a", "SignatureDoesNotMatch"),
        (None, "arn:aws:s3:::box/a", "InvalidAccessKeyId"),
    ]


def test_each_deleted_key_and_the_source_of_a_copy_have_a_decision(audited):
    statements = [
        {"Sid": "Open", "Effect": "Allow", "Resource": "arn:aws:s3:::box/*"},
        {"Sid": "Keep", "Effect": "Deny", "Resource": "arn:aws:s3:::box/kept"},
    ]
    common = {"Principal": "*", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"]}
    policy = {"Version": "2012-10-17", "Statement": [one | common for one in statements]}
    body = b"<Delete><Object><Key>a</Key></Object><Object><Key>kept</Key></Object></Delete>"
    digest = base64.b64encode(hashlib.md5(body).digest()).decode()

    async def story(web):
        await web.ask("PUT", "/box/a", body=b"x")
        await web.ask("DELETE", "/box", [("publicAccessBlock", "")])
        await web.ask("PUT", "/box", [("policy", "")], body=json.dumps(policy).encode())
        ann = web.as_user("ann-key", "ann-secret-0123")
        for source in ("a", "kept"):
            await ann.ask("PUT", "/box/b", headers=[("x-amz-copy-source", f"/box/{source}")])
        await ann.ask("POST", "/box", [("delete", "")], [("content-md5", digest)], body)

    lines = audited(story)[3:]
    allowed = "Allow in bucket policy or ACL (box: Open)"
    denied = "explicit Deny in bucket policy or ACL (box: Keep)"
    assert column(lines, "audit", "action", "resource", "decision", "reason") == [
        ("resource", "s3:GetObject", "arn:aws:s3:::box/a", "allow", allowed),
        ("request", "s3:PutObject", "arn:aws:s3:::box/b", "allow", allowed),
        ("resource", "s3:GetObject", "arn:aws:s3:::box/kept", "deny", denied),
        ("request", "s3:PutObject", "arn:aws:s3:::box/b", "deny", denied),
        ("resource", "s3:DeleteObject", "arn:aws:s3:::box/a", "allow", allowed),
        ("resource", "s3:DeleteObject", "arn:aws:s3:::box/kept", "deny", denied),
        ("request", "s3:DeleteObject", "arn:aws:s3:::box", "allow", "authorized"),
    ]
    assert len({line["request_id"] for line in lines[4:]}) == 1


def test_any_key_stays_one_line_of_json(audited):
    key = 'a"}\n{"decision":"allow"}\r\x1b[2J\u2028\\é'

    async def story(web):
        await web.ask("PUT", f"/box/{quote(key)}", body=b"x")
        await web.ask("GET", "/box/%FF%00")

    first, second = audited(story)
    assert first["resource"] == f"arn:aws:s3:::box/{key}"
    assert (second["path"], second["decision"]) == ("/box/%FF%00", "none")


def test_iam_and_sts(audited):
    responses = []

    async def story(web):
        responses.append(await Iam(web).do("CreateUser", UserName="bob"))
        responses.append(made := await Iam(web).do("CreateAccessKey", UserName="bob"))
        bob = made.element("AccessKeyId"), made.element("SecretAccessKey")
        await Iam(web, bob).send("DeleteUser", UserName="bob")
        responses.append(await Iam(web, bob, "sts").do("GetSessionToken"))
        await Iam(web, ("root-key", "wrong")).send("ListUsers")

    lines = audited(story)
    assert column(lines, "api", "action", "decision", "reason") == [
        ("iam", "iam:CreateUser", "allow", "root"),
        ("iam", "iam:CreateAccessKey", "allow", "root"),
        ("iam", "iam:DeleteUser", "deny", "no Allow in identity policy"),
        ("sts", "sts:GetSessionToken", "allow", "authorized"),
        ("iam", "iam:ListUsers", "deny", "authentication failed"),
    ]
    assert lines[2]["principal"] == lines[2]["resource"]
    assert lines[2]["principal"].endswith(":user/bob")
    assert lines[0]["parameters"] == {"UserName": "bob"}
    assert lines[0]["request_id"] == responses[0].headers["x-amzn-requestid"]
    for secret in (responses[1].element("SecretAccessKey"), responses[2].element("SessionToken")):
        assert secret not in json.dumps(lines)


def test_console_and_admin_api(audited):
    async def story(web):
        browser = Browser(web)
        await browser.ask("POST", "/session", body={"access_key": "root-key", "secret_key": "no"})
        await browser.sign_in()
        await browser.ask("PUT", "/s3/box/a", body=b"x")
        await browser.api("POST", "shares", {"bucket": "box", "key": "a", "expires_s": 60})
        await browser.api("POST", "iam/CreateUser", {"UserName": "bob"})
        await web.ask("GET", "/_/api/v1/cluster")
        await web.as_user("ann-key", "ann-secret-0123").ask("GET", "/_/api/v1/cluster")
        await web.ask("GET", "/_/health/ready")

    lines = audited(story)
    assert column(lines, "api", "access_key", "action", "decision", "error") == [
        ("console", "root-key", "console:POST", "deny", "InvalidCredentials"),
        ("console", "root-key", "console:POST", "allow", None),
        ("console", "root-key", "s3:PutObject", "allow", None),
        ("console", "root-key", "objstore:CreateShare", "allow", None),
        ("console", "root-key", "iam:CreateUser", "allow", None),
        ("admin", "root-key", "objstore:GetCluster", "allow", None),
        ("admin", "ann-key", "objstore:GetCluster", "deny", "AccessDenied"),
    ]
    assert [line["principal"] is None for line in lines[:2]] == [True, False]
    assert column(lines[2:4], "resource") == [("arn:aws:s3:::box/a",)] * 2


def test_a_zip_download_logs_each_object(audited):
    async def story(web):
        for key in "ab":
            await web.ask("PUT", f"/box/{key}", body=b"x")
        browser = Browser(web)
        token = (await browser.sign_in())["token"]
        form = urlencode({"token": token, "bucket": "box", "key": ["a", "b"]}, doseq=True)
        headers = (*PAGE, ("content-type", "application/x-www-form-urlencoded"))
        response = await browser.ask("POST", "/zip", headers, form.encode())
        assert response.status == 200, response.body

    lines = audited(story)[3:]
    assert [line["audit"] for line in lines].count("request") == 1
    read = {line["resource"] for line in lines if line["action"] == "s3:GetObject"}
    assert read == {"arn:aws:s3:::box/a", "arn:aws:s3:::box/b"}


def test_minio_admin_api(audited):
    async def story(web):
        await Iam(web).do("CreateUser", UserName="bob")
        for client in (web.as_user("root-key", "wrong"), web):
            await client.ask("DELETE", "/minio/admin/v3/remove-user", [("accessKey", "bob")])

    denied, *checks, allowed = audited(story)[1:]
    assert column([denied, allowed], "audit", "api", "action", "decision") == [
        ("request", "minio-admin", "admin:DeleteUser", "deny"),
        ("request", "minio-admin", "admin:DeleteUser", "allow"),
    ]
    assert allowed["parameters"]["UserName"] == "bob"
    assert ("iam:DeleteUser", allowed["request_id"]) in column(checks, "action", "request_id")


def test_minio_admin_lines_name_the_bucket_and_the_key(audited, monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)
    keys = []

    async def story(web):
        root = Admin(web)
        await root("set-bucket-quota", {"size": 1}, bucket="box")
        keys.append((await root("add-service-account", {}))["credentials"]["accessKey"])
        await root("update-service-account", {"newStatus": "off"}, accessKey=keys[0])
        await root("delete-service-account", accessKey=keys[0])

    lines = [line for line in audited(story) if line["audit"] == "request"]
    assert column(lines, "resource", "parameters") == [
        ("arn:aws:s3:::box", None),
        ("*", {"AccessKeyId": keys[0]}),
        ("*", {"AccessKeyId": keys[0], "Status": "off"}),
        ("*", {"AccessKeyId": keys[0]}),
    ]


def test_an_unwritable_log_stops_the_start_before_formatting(tmp_path, settings_of):
    log = LogSettings(audit_log=str(tmp_path / "missing" / "audit.log"))

    async def start():
        async with open_node(settings_of(tmp_path / "data", log=log), clock=None):
            pass

    with pytest.raises(StartupError, match="cannot open the audit log .*No such file"):
        anyio.run(start)
    assert not (tmp_path / "data").exists()
