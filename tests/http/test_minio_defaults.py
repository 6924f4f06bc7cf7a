"""The behavior that `objstore-node server` turns on, in a node in this process."""

from __future__ import annotations

import json
import re
from contextlib import asynccontextmanager
from urllib.parse import urlencode

import anyio

from objstore.api.minio import app
from objstore.minio_takeover.stand_in import open_translated
from objstore.minio_takeover.translation import translate
from objstore.model.errors import QuorumNotReached
from objstore.observability.readiness import Readiness
from objstore.service.buckets.operations import BucketService
from objstore.service.buckets.policy import BucketAccessService
from objstore.testing.raw_client import RawCall, RawClient
from tests.http.conftest import Clock, Web
from tests.kit.clients.minio_admin import Admin, allow, cheap_key, deny, policy
from tests.kit.waiting import until

USER, PASSWORD = "admin@example.com", "password"
PUBLIC = [("x-amz-acl", "public-read")]
ORIGIN = ("origin", "https://app.example")
PREFLIGHT = (ORIGIN, ("access-control-request-method", "PUT"))


@asynccontextmanager
async def server(directory, **environ):
    environ |= {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD}
    translation, clock = translate([str(directory)], {}, environ), Clock()
    async with open_translated(translation, translation.settings, Readiness(), clock=clock) as node:
        yield Web(node, clock, USER, PASSWORD)


async def anonymous(web, method, path, headers=(), query=()):
    return await web.send(RawCall(method, path, query, (("host", "store.example"), *headers)))


async def query(web, service, **parameters):
    form = [("content-type", "application/x-www-form-urlencoded")]

    class ServiceClient(RawClient):
        def _scope(self, moment):
            return super()._scope(moment).replace("/s3/", f"/{service}/")

    web.client = ServiceClient("store.example", 80, USER, PASSWORD)
    return await web.ask("POST", "/", (), form, urlencode(parameters).encode())


def test_cors_acls_and_default_buckets(tmp_path):
    async def main():
        async with server(tmp_path, MINIO_DEFAULT_BUCKETS="box,open:download") as web:
            for answer in (
                await anonymous(web, "OPTIONS", "/box/k", PREFLIGHT),
                await anonymous(web, "OPTIONS", "/missing", PREFLIGHT),
                await web.ask("PUT", "/box/k", headers=[ORIGIN, *PUBLIC], body=b"v"),
                await web.ask("PUT", "/new", headers=[ORIGIN, *PUBLIC]),
            ):
                assert answer.status == 200
                assert answer.headers["access-control-allow-origin"] == ORIGIN[1]
            assert (await anonymous(web, "GET", "/box/k")).status == 403
            assert (await web.ask("PUT", "/box/k", [("acl", "")], PUBLIC)).status == 400

            await web.ask("PUT", "/open/k", body=b"v")
            assert (await anonymous(web, "GET", "/open/k")).body == b"v"
            assert (await anonymous(web, "DELETE", "/open/k")).status == 403

            await web.ask("PUT", "/acls", headers=[("x-amz-object-ownership", "ObjectWriter")])
            await web.ask("PUT", "/acls/k", headers=PUBLIC, body=b"v")
            assert (await anonymous(web, "GET", "/acls/k")).status == 200
        async with server(tmp_path, MINIO_API_CORS_ALLOW_ORIGIN="https://*.other") as web:
            assert (await anonymous(web, "OPTIONS", "/box/k", PREFLIGHT)).status == 403

    anyio.run(main)


def test_health_routes_leave_the_bucket_minio_reachable(tmp_path):
    async def main():
        async with server(tmp_path, MINIO_DEFAULT_BUCKETS="minio", MINIO_UPDATE="off") as web:
            assert "IGNORED       MINIO_UPDATE" in web.node.notices
            assert "Status:         1 Online, 0 Offline." in web.node.notices
            await web.ask("PUT", "/minio/health/live", body=b"object")
            assert (await web.ask("GET", "/minio/health/live")).body == b"object"
            assert (await web.send(web.presigned("GET", "/minio/health/live"))).body == b"object"
            maintenance = (("maintenance", "true"),)
            assert (
                await anonymous(web, "GET", "/minio/health/cluster", (), maintenance)
            ).status > 400

            async def statuses():
                paths = [f"/minio/health/{n}" for n in ("live", "ready", "cluster", "cluster/read")]
                return [(await anonymous(web, "HEAD", path)).status for path in paths]

            assert await statuses() == [200, 200, 200, 200]
            web.node.readiness.announce_drain()
            assert await statuses() == [200, 503, 503, 503]

    anyio.run(main)


def test_a_made_up_role_is_ignored_only_while_there_are_no_roles(tmp_path):
    role = {"RoleArn": "arn:aws:iam::123456789012:role/unused", "RoleSessionName": "test"}
    trust = {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"}
    document = json.dumps({"Version": "2012-10-17", "Statement": [trust]})

    async def main():
        async with server(tmp_path) as web:
            assert (await query(web, "sts", Action="AssumeRole", **role)).element("SessionToken")
            created = await query(
                web, "iam", Action="CreateRole", RoleName="real", AssumeRolePolicyDocument=document
            )
            assert created.status == 200
            assert (await query(web, "sts", Action="AssumeRole", **role)).code == "AccessDenied"

    anyio.run(main)


def test_empty_directories_become_buckets(tmp_path):
    (tmp_path / "before" / "prefix").mkdir(parents=True)
    (tmp_path / "tracked").mkdir()
    for folder in (tmp_path, tmp_path / "tracked"):
        (folder / ".gitkeep").touch()

    async def main():
        async with server(tmp_path) as web:

            async def exists():
                return (await web.ask("HEAD", "/during")).status == 200

            async def is_removed():
                return not await anyio.Path(tmp_path, "before").exists()

            assert (await web.ask("DELETE", "/before")).status == 204
            (tmp_path / "during").mkdir()
            await until(exists)
            await until(is_removed)
        for name in ("later", "files", "Not_Valid", "minio-import"):
            (tmp_path / name).mkdir()
        (tmp_path / "minio-import" / "journal").write_text("of a store that was set aside")
        (tmp_path / "files" / "a.txt").write_text("kept")
        async with server(tmp_path) as web:
            names = ("later", "tracked", "before", "files")
            assert [(await web.ask("HEAD", f"/{n}")).status for n in names] == [200, 200, 404, 404]
            assert sum(line.startswith("NOT SERVED") for line in web.node.notices) == 2

    anyio.run(main)
    assert (tmp_path / "files" / "a.txt").read_text() == "kept"


def test_limited_users_list_the_buckets_that_they_can_access(tmp_path, monkeypatch, run):
    monkeypatch.setattr(app, "derive_key", cheap_key)
    listing = allow("s3:ListBucket", Resource="arn:aws:s3:::box")

    async def names(client, **parameters):
        answer = await client.web.ask("GET", "/", parameters.items())
        token = re.findall("<ContinuationToken>(.*?)<", answer.body.decode())
        found = re.findall("<Name>(.*?)<", answer.body.decode())
        return (found, *token) if answer.status == 200 else answer.status

    async def main():
        async with server(tmp_path / "server", MINIO_DEFAULT_BUCKETS="abc,box,cup,dog,elk") as web:
            root = Admin(web)
            location = allow("s3:GetBucketLocation", Resource="arn:aws:s3:::dog")
            bob = await root.user("bob", listing, location)
            assert await names(bob) == (["box", "dog"],)
            assert await names(bob, prefix="c") == ([],)
            first, token = await names(bob, **{"max-buckets": "1"})
            rest = await names(bob, **{"max-buckets": "1", "continuation-token": token})
            assert (first, rest) == (["box"], (["dog"],))
            assert await names(await root.service_account("app", policy=policy(listing))) == (
                ["box"],
            )
            denial = deny("s3:ListAllMyBuckets", Resource="*")
            assert await names(await root.user("cat", listing, denial)) == 403
            assert await names(await root.user("dan")) == 403
            assert (await anonymous(web, "GET", "/")).status == 403

    async def under_serve(web):
        assert await names(await Admin(web).user("bob", listing)) == 403

    anyio.run(main)
    run(under_serve)


def test_default_buckets_are_created_after_a_temporary_loss_of_quorum(tmp_path, monkeypatch):
    def fail_once(service, name):
        method, errors = getattr(service, name), [QuorumNotReached("no leader")]

        async def failing(*arguments):
            if errors:
                raise errors.pop()
            return await method(*arguments)

        monkeypatch.setattr(service, name, failing)

    fail_once(BucketService, "create_bucket")
    fail_once(BucketAccessService, "put_bucket_policy")
    monkeypatch.setattr("objstore.server.initial_buckets.RETRY_S", 0.0)

    async def main():
        async with server(tmp_path, MINIO_DEFAULT_BUCKETS="open:download") as web:
            assert (await anonymous(web, "GET", "/open")).status == 200

    anyio.run(main)
