"""Authentication and authorization of the Iceberg catalog, and the reach of vended credentials."""

from __future__ import annotations

import base64
import hashlib
import json
from unittest import mock
from urllib.parse import parse_qsl

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from objstore.api.minio import app as minio_app
from objstore.config.settings import LogSettings
from objstore.testing.raw_client import RawCall
from tests.kit.clients.iam import HOST, ROOT, Iam, Session
from tests.kit.clients.iceberg import (
    CATALOG_KEY,
    SCHEMA,
    VENDED,
    IcebergClient,
    appending,
    s3_with,
    table_path,
    updating,
    vended_keys,
)
from tests.kit.clients.minio_admin import SECRET, Admin, cheap_key

T = table_path("db.t")
FORBIDDEN, UNAUTHORIZED = (403, "Forbidden"), (401, "NotAuthorized")
HOUR_MS = 3_600_000


def policy(*statements):
    listed = [
        {"Effect": effect, "Action": action, "Resource": f"arn:aws:s3:::box{rest}", **dict(more)}
        for effect, action, rest, *more in statements
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": listed})


async def user(web, name, *statements):
    keys = await Iam(web).make(name)
    document = policy(*statements)
    await Iam(web).do("PutUserPolicy", UserName=name, PolicyName="p", PolicyDocument=document)
    return keys


def test_tokens_need_the_secret_and_end_with_their_key(run):
    async def story(web):
        root = await IcebergClient.of_new_warehouse(web)
        keys = await user(web, "una", ("Allow", "s3:*", "*"))
        client = await root.signed_in(*keys)
        await client.tables()
        for form in ({"client_id": keys[0], "client_secret": "wrong"}, {"client_id": "none"}):
            response = await root.request_token(**form)
            assert (response.status, json.loads(response.body)["error"]) == (401, "invalid_client")
        exchange = {"grant_type": "urn:ietf:params:oauth:grant-type:token-exchange"}
        bearer = ("authorization", f"Bearer {client.token}")
        assert (await root.request_token(bearer, **exchange)).status == 400
        basic = ("authorization", f"Basic {base64.b64encode(':'.join(keys).encode()).decode()}")
        assert (await root.request_token(basic, **exchange)).status == 200
        name, expires, rest = client.token.split("~", 2)
        others = (f"{root.token.split('~')[0]}~{expires}~{rest}", f"{name}~9{expires}~{rest}")
        for token in ("", "x", "_~1~a~", *others):
            assert await IcebergClient(web, token).fails("GET", "namespaces") == UNAUTHORIZED
        assert (await web.send(RawCall("GET", "/_iceberg/v1/box/namespaces"))).status == 401
        vended = vended_keys(await client.create("db.t"))
        await Iam(web).do("UpdateAccessKey", UserName="una", AccessKeyId=keys[0], Status="Inactive")
        assert await client.fails("GET", T) == UNAUTHORIZED
        assert (await s3_with(web, vended, "GET", "/box/x")).code == "InvalidAccessKeyId"
        web.clock.at += HOUR_MS
        assert await root.fails("GET", T) == UNAUTHORIZED

    run(story)


def test_the_audit_log_names_callers_and_denials_without_secrets(run, tmp_path):
    path, tokens = tmp_path / "audit.log", []

    async def story(web):
        root = await IcebergClient.of_new_warehouse(web)
        stranger = await root.signed_in("ann-key", "ann-secret-0123")
        await stranger.send("DELETE", "namespaces/db")
        tokens.extend((root.token, stranger.token, ROOT[1], "ann-secret"))

    run(story, log=LogSettings(audit_log=str(path)))
    last = json.loads(path.read_text().splitlines()[-1])
    expected = {"iceberg", "IcebergDropNamespace", "ann-key", "deny", "arn:aws:s3:::box/db/"}
    assert expected <= set(map(str, last.values()))
    assert not any(token in path.read_text() for token in tokens)


def test_signatures_cover_the_body_and_the_twice_encoded_path(run):
    async def story(web):
        await (await IcebergClient.of_new_warehouse(web)).ok(
            "POST", "namespaces", {"namespace": ["a b"]}
        )
        path, body = "/_iceberg/v1/box/namespaces/a%20b/properties", b'{"updates": {}}'

        async def status(service, sent=body, keys=ROOT):
            request = AWSRequest("POST", f"http://{HOST}{path}", {"Host": HOST}, body)
            with mock.patch("botocore.auth.get_current_datetime", return_value=web.moment):
                SigV4Auth(Credentials(*keys), service, "us-east-1").add_auth(request)
            call = RawCall("POST", path, (), tuple(request.headers.items()), sent)
            return (await web.send(call)).status

        session = Session(web, await Iam(web, service="sts").do("GetSessionToken"))
        assert await status("s3tables") == await status("execute-api") == 200
        assert await status("s3tables", keys=(*session.keys, session.token)) == 200
        assert await status("s3tables", keys=session.keys) == 401
        assert await status("s3tables", b"{}") == await status("iam") == 401

    run(story)


def test_vended_credentials_reach_one_table(run):
    async def story(web):
        client = await IcebergClient.of_new_warehouse(web)
        other = await client.create("db.other")
        await client.ok("POST", "namespaces", {"namespace": ["*"]})
        for name in ("db.t", "*.*", "db.?${aws:username}/", "db.\u8868 ~"):
            loaded = await client.create(name)
            keys, location = vended_keys(loaded), loaded["metadata"]["location"]
            prefix = location.removeprefix("s3://box/")
            assert not set("*?$") & set(location)
            for method, path, query, status in (
                ("GET", loaded["metadata-location"], {}, 200),
                ("PUT", f"{location}/data/1", {}, 200),
                ("DELETE", f"{location}/data/1", {}, 204),
                ("GET", f"{location}/data/1", {}, 404),
                ("GET", "/box", {"prefix": f"{prefix}/"}, 200),
                ("PUT", f"{location}x/1", {}, 403),
                ("GET", other["metadata-location"], {}, 403),
                ("GET", f"/box/{CATALOG_KEY}", {}, 403),
                ("GET", "/box", {"prefix": prefix}, 403),
                ("GET", "/box", {}, 403),
                ("GET", "/box", {"versions": ""}, 403),
                ("DELETE", "/box", {"policy": ""}, 403),
                ("PUT", "/new-bucket", {}, 403),
                ("GET", "/", {}, 403),
                ("GET", "/_/api/v1/warehouses/box", {}, 403),
                ("DELETE", "/_/api/v1/warehouses/box", {}, 403),
            ):
                assert (await s3_with(web, keys, method, path, **query)).status == status, path
        assert (await Iam(web, keys).send("CreateUser", UserName="x")).status == 403
        assert (await Iam(web, keys, "sts").send("AssumeRole")).status == 403
        assert (
            await (await client.signed_in(*keys)).fails("GET", table_path("db.other")) == FORBIDDEN
        )
        assert "storage-credentials" not in await client.ok("GET", T)
        earlier = (await client.load("db.t"))["metadata-location"]
        await client.commit("db.t", updating("set-location", location="s3://box/moved"))
        keys = vended_keys(await client.ok("GET", f"{T}/credentials"))
        web.clock.at += 12 * HOUR_MS - 1
        assert (await s3_with(web, keys, "GET", earlier)).status == 200
        assert (await s3_with(web, keys, "PUT", "/box/moved/1")).status == 200
        web.clock.at += 1
        assert (await s3_with(web, keys, "GET", earlier)).code == "ExpiredToken"

    run(story)


def test_vended_credentials_serve_writers_and_file_systems(run):
    async def story(web):
        client = await IcebergClient.of_new_warehouse(web)
        versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        await web.ask("PUT", "/box", [("versioning", "")], body=versioning)
        await web.ask("PUT", "/other")
        *keys, token = vended_keys(await client.create("db.t", location="s3://box/db/t"))

        async def send(method, target, body=b"", **named):
            path, _, query = target.partition("?")
            headers = [(f"x-amz-{name.replace('_', '-')}", v) for name, v in named.items()]
            headers += [("x-amz-security-token", token), ("content-md5", md5(body))]
            pairs = parse_qsl(query, keep_blank_values=True)
            return await web.as_user(*keys).ask(method, path, pairs, headers, body=body)

        for key, status in (("db/t/a", 200), ("db/t", 403), ("db/t2/a", 403)):
            path = f"/box/{key}"
            await web.ask("PUT", path, body=b"other")
            for method, query, headers in (
                ("PUT", "", {"tagging": "a=b", "acl": "bucket-owner-full-control"}),
                ("PUT", "", {"server_side_encryption": "AES256"}),
                ("POST", "?uploads", {"tagging": "a=b"}),
                ("GET", "?tagging", {}),
                ("GET", "?acl", {}),
                ("GET", "?attributes", {"object_attributes": "ETag"}),
            ):
                assert (await send(method, path + query, **headers)).status == status, (key, query)
            assert (await send("PUT", "/box/db/t/copy", copy_source=path)).status == status
            batch = f"<Delete><Object><Key>{key}</Key></Object></Delete>".encode()
            assert (b"<Deleted>" in (await send("POST", "/box?delete", batch)).body) == (
                status == 200
            )
            await web.ask("DELETE", path)
        for method, target, status in (
            ("HEAD", "/box", 200),
            ("HEAD", "/box/db/t", 404),
            ("HEAD", "/box/db/t2", 403),
            ("HEAD", "/box/db", 403),
            ("HEAD", "/other", 403),
            ("HEAD", "/other/db/t", 403),
            ("GET", "/box/db/t", 403),
            ("GET", "/box?location", 200),
            ("GET", "/box?versioning", 200),
            ("GET", "/box?uploads&prefix=db/t/", 200),
            ("GET", "/box?uploads", 403),
            ("GET", "/box?list-type=2&prefix=db/t&delimiter=/", 403),
            ("GET", "/box?policy", 403),
            ("GET", "/box?acl", 403),
            ("DELETE", "/box?lifecycle", 403),
            ("GET", "/_/api/v1/warehouses/box", 403),
        ):
            assert (await send(method, target)).status == status, target

    run(story)


def test_only_clickhouse_gets_an_endpoint_with_a_slash(run):
    async def story(web):
        client = await IcebergClient.of_new_warehouse(web)
        await client.create("db.t")
        for agent, end in (("ClickHouse/26.11", "/"), ("PyIceberg/0.12.0", "")):
            loaded = await client.ok("GET", T, b"", (*VENDED, ("user-agent", agent)))
            assert loaded["config"]["s3.endpoint"] == f"https://s3.example{end}"

    run(story)


def md5(body):
    return base64.b64encode(hashlib.md5(body).digest()).decode()


def test_vended_credentials_keep_every_limit_of_the_caller(run, monkeypatch):
    monkeypatch.setattr(minio_app, "derive_key", cheap_key)

    async def story(web):
        root = await IcebergClient.of_new_warehouse(web)
        table = await root.create("db.t")
        reading = ("Allow", "s3:GetObject", "/*")
        sts = Iam(web, service="sts")
        session = Session(web, await sts.do("AssumeRole", Policy=policy(reading)))
        await Admin(web).service_account("service", policy=json.loads(policy(reading)))
        for keys in (
            await user(web, "reader", reading),
            await user(web, "denied", ("Allow", "s3:*", "/*"), ("Deny", "s3:PutObject", "/db/*")),
            ("service", SECRET),
            (*session.keys, session.token),
        ):
            client = await root.signed_in(*keys)
            assert await client.fails("POST", T, appending(1)) == FORBIDDEN
            loaded = await client.load("db.t")
            again = await (await root.signed_in(*vended_keys(loaded))).load("db.t")
            for vended in map(vended_keys, (loaded, again)):
                assert (await s3_with(web, vended, "GET", table["metadata-location"])).status == 200
                new = f"{table['metadata']['location']}/new"
                assert (await s3_with(web, vended, "PUT", new)).status == 403
        assert int(again["config"]["s3.session-token-expires-at-ms"]) == web.clock.at + HOUR_MS

    run(story)


def test_a_table_gains_no_location_that_its_writer_may_not_write(run):
    """Otherwise a purge by an administrator would delete the objects in that location."""

    async def story(web):
        root = await IcebergClient.of_new_warehouse(web)
        keys = await user(web, "una", ("Allow", "s3:*Object", "/db/t/*"))
        client, properties = await root.signed_in(*keys), {"write.metadata.path": "s3://box/db/t/a"}
        new = {"name": "t", "schema": SCHEMA, "location": "s3://box/db", "properties": properties}
        for body in (new, new | {"stage-create": True}):
            assert await client.fails("POST", "namespaces/db/tables", body) == FORBIDDEN
        loaded = await client.create("db.t", location="s3://box/db/t/a", properties=properties)
        moving = updating("set-location", location="s3://box/private")
        assert await client.fails("POST", T, moving) == FORBIDDEN
        forged = json.dumps(loaded["metadata"] | {"location": "s3://box/private"}).encode()
        path = loaded["metadata-location"].removeprefix("s3:/")
        assert (await web.as_user(*keys).ask("PUT", path, body=forged)).status == 200
        assert await root.fails("POST", T, appending(1)) == (400, "BadRequest")
        await root.commit("db.t", updating("set-location", location="s3://box/db/t/a"))
        await web.ask("PUT", "/box/private/x")
        await root.ok("DELETE", T, purgeRequested="true")
        assert (await web.ask("HEAD", "/box/private/x")).status == 200

    run(story)


def test_a_namespace_has_the_permissions_of_its_folder(run):
    async def story(web):
        root = await IcebergClient.of_new_warehouse(web)
        secret = await root.create("db.t")
        listing = ("Condition", {"StringLike": {"s3:prefix": "team/*"}})
        keys = await user(
            web,
            "team",
            ("Allow", "s3:*Object", "/team/*"),
            ("Allow", "s3:ListBucket", "", listing),
            ("Deny", "s3:DeleteObject", "/team/*/kept"),
        )
        client = await root.signed_in(*keys)
        await client.ok("POST", "namespaces", {"namespace": ["team"]})
        location = (await client.create("team.t"))["metadata"]["location"]
        await client.commit("team.t", appending(1))
        assert (await client.ok("GET", "namespaces"))["namespaces"] == [["team"]]
        shown = await web.as_user(*keys).ask("GET", "/_/api/v1/warehouses/box")
        assert json.loads(shown.body)["namespaces"] == [
            {"levels": ["team"], "tables": ["t"], "views": []}
        ]
        new, own = {"name": "u", "schema": SCHEMA}, table_path("team.t")
        ours, theirs = ({"namespace": [name], "name": "t"} for name in ("team", "db"))
        register = {"name": "u", "metadata-location": secret["metadata-location"]}
        for request in (
            *((method, T) for method in ("GET", "DELETE")),
            *(("GET", path) for path in (f"{T}/credentials", f"{T}x", "namespaces/db/tables")),
            *((method, "namespaces/db") for method in ("GET", "DELETE")),
            ("POST", T, updating("set-location", location="s3://box/team/stolen")),
            ("POST", own, updating("set-location", location="s3://box/elsewhere")),
            ("POST", "namespaces", {"namespace": ["team2"]}),
            ("POST", "namespaces/db/properties", {}),
            ("POST", "namespaces/db/tables", new | {"location": "s3://box/team/u"}),
            ("POST", "namespaces/team/tables", new | {"location": "s3://box/elsewhere"}),
            ("POST", "namespaces/team/register", register),
            ("POST", "tables/rename", {"source": theirs, "destination": ours | {"name": "u"}}),
            ("POST", "tables/rename", {"source": ours, "destination": theirs | {"name": "u"}}),
        ):
            assert await client.fails(*request) == FORBIDDEN, request
        stranger = await root.signed_in("ann-key", "ann-secret-0123")
        assert await stranger.fails("GET", "namespaces") == FORBIDDEN
        listed = await web.as_user("ann-key", "ann-secret-0123").ask("GET", "/_/api/v1/warehouses")
        assert json.loads(listed.body) == {"buckets": []}

        kept = f"{location}/kept".removeprefix("s3:/")
        await web.ask("PUT", kept)
        assert await client.fails("DELETE", own, purgeRequested="true") == FORBIDDEN
        assert (await web.ask("HEAD", kept)).status == 200
        assert await client.tables("team") == []
        reuse = await root.fails("POST", "namespaces/team/tables", new | {"location": location})
        assert reuse == (400, "BadRequest")
        await root.ok("DELETE", own, purgeRequested="true")
        assert (await web.ask("HEAD", kept)).status == 404
        await root.create("team.u", location=location)

    run(story)


def test_a_key_that_cannot_read_a_table_purges_it_only_if_gc_is_enabled(run):
    async def story(web):
        root = await IcebergClient.of_new_warehouse(web)
        await root.create("db.kept", properties={"gc.enabled": "false"})
        await root.create("db.free")
        keys = await user(web, "una", ("Allow", "s3:*", "*"), ("Deny", "s3:GetObject", "/*"))
        client = await root.signed_in(*keys)
        assert (await client.fails("DELETE", table_path("db.kept"), purgeRequested="true"))[
            0
        ] == 400
        await client.ok("DELETE", table_path("db.free"), purgeRequested="true")
        assert await root.tables() == ["kept"]

    run(story)
