"""The setting `strip_leading_slashes` in requests, signatures and policy checks."""

from __future__ import annotations

import re
from base64 import b64encode
from dataclasses import replace
from hashlib import md5

import anyio
import msgspec
import pytest

from objstore.api.minio import app
from objstore.cluster.control.keys import STRIP_SLASHES_KEY
from tests.http.test_minio_defaults import server
from tests.kit.clients.minio_admin import Admin, allow, cheap_key, deny

ON = {"OBJSTORE_STRIP_LEADING_SLASHES": "true"}
OFF = {"OBJSTORE_STRIP_LEADING_SLASHES": "false"}


def run_with(directory, story, environ):
    async def main():
        async with server(directory, MINIO_DEFAULT_BUCKETS="box", **environ) as web:
            await story(web)

    anyio.run(main)


async def keys(web, prefix=""):
    answer = await web.ask("GET", "/box", [("prefix", prefix)])
    return re.findall("<Key>(.*?)<", answer.body.decode())


def post(web, subresource, body):
    digest = [("content-md5", b64encode(md5(body).digest()).decode())]
    return web.ask("POST", "/box", [(subresource, "")], digest, body)


def delete(web, key):
    return post(web, "delete", f"<Delete><Object><Key>{key}</Key></Object></Delete>".encode())


def copy(web, source):
    return web.ask("PUT", "/box//copy", headers=[("x-amz-copy-source", source)])


@pytest.mark.parametrize(
    ("is_imported", "environ", "key"),
    [(False, {}, "/a"), (False, ON, "a"), (True, {}, "a"), (True, OFF, "/a")],
)
def test_the_default_follows_the_store(tmp_path, is_imported, environ, key):
    async def story(web):
        await web.ask("PUT", "/box//a")
        assert await keys(web) == [key]

    if is_imported:
        run_with(tmp_path, lambda web: web.node.control.put(STRIP_SLASHES_KEY, b""), {})
    run_with(tmp_path, story, environ)


def test_every_spelling_reaches_the_object_and_its_policy(tmp_path, monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)

    async def story(web):
        secret = deny("s3:*", Resource="arn:aws:s3:::box/a/b/*")
        bob = (await Admin(web).user("bob", allow("s3:*", Resource="*"), secret)).web
        for key in ("/a/b/k", "//a/b/k", "/a//b/k", "%2fa%2F/b/k"):
            path, plain = f"/box/{key}", re.sub("%2.", "/", key)
            assert (await web.ask("PUT", path, body=b"v")).status == 200
            assert (await web.send(web.presigned("GET", path))).body == b"v"
            denied = [await bob.ask(method, path) for method in ("GET", "PUT", "DELETE")]
            denied += [await copy(bob, path), await delete(bob, plain)]
            assert {answer.code for answer in denied} == {"AccessDenied"}
            assert (await copy(web, path)).status == 200
            assert (await keys(web), await keys(web, "/")) == (["a/b/k", "copy"], [])
            await delete(web, plain)
            assert await keys(web) == ["copy"]
        other_spelling = replace(web.presigned("GET", "/box/copy"), path="/box//copy")
        assert (await web.send(other_spelling)).code == "SignatureDoesNotMatch"

    run_with(tmp_path, story, ON)


def test_keys_that_cannot_be_rewritten_are_rejected(tmp_path):
    async def story(web):
        assert (await web.ask("DELETE", "/box//")).code == "InvalidArgument"
        merge = {"x-amz-merge-version-id": "null", "x-amz-merge-mtime": "1"}
        assert (await web.ask("PUT", "/box//a", headers=merge.items())).code == "InvalidArgument"
        batch = msgspec.msgpack.encode([("object", key, merge) for key in ("/a", "b")])
        outcomes = msgspec.msgpack.decode((await post(web, "merge-versions", batch)).body)
        assert [outcome[0] for outcome in outcomes] == [400, 200]
        assert await keys(web) == ["b"]

    run_with(tmp_path, story, ON)
