"""Links to objects: they work without the console, and end when somebody says so."""

from __future__ import annotations

import json
from urllib.parse import parse_qsl, urlsplit

from objstore.testing.raw_client import RawCall
from tests.kit.clients.actor import S3, Actor, allow, policy
from tests.kit.clients.browser import Browser

HALF_HOUR_MS = 1_800_000


async def follow(web, url, method="GET"):
    """Open a link as somebody who has nothing but the link."""
    parts = urlsplit(url)
    query = tuple(parse_qsl(parts.query, keep_blank_values=True))
    return await web.send(RawCall(method, parts.path, query, (("host", parts.netloc),)))


async def somebody(root, web, *policies):
    """Return the browser of a new user with these policies."""
    await root.api("POST", "iam/CreateUser", {"UserName": "eve"})
    for arn in policies:
        asked = {"UserName": "eve", "PolicyArn": f"arn:aws:iam::aws:policy/{arn}"}
        await root.api("POST", "iam/AttachUserPolicy", asked)
    key = (await root.api("POST", "iam/CreateAccessKey", {"UserName": "eve"}))[1]["AccessKey"]
    browser = Browser(web)
    await browser.sign_in({"access_key": key["AccessKeyId"], "secret_key": key["SecretAccessKey"]})
    return browser, key["AccessKeyId"]


def test_a_link_reads_its_object_and_nothing_else_until_it_is_revoked(run):
    """Elsewhere a link that was sent to the wrong person works until it expires."""

    async def story(web):
        root = Browser(web)
        await root.sign_in()
        for name, body in {"a%2A%24%7B%3F.txt": b"mine", "aXX.txt": b"other"}.items():
            assert (await root.ask("PUT", f"/s3/box/{name}", body=body)).status == 200
        made = (
            await root.api(
                "POST", "shares", {"bucket": "box", "key": "a*${?.txt", "expires_s": 7200}
            )
        )[1]
        assert made["url"].startswith("https://s3.example/box/a%2A%24%7B%3F.txt?")
        assert (await follow(web, made["url"])).body == b"mine"
        assert (await follow(web, made["url"].replace("a%2A%24%7B%3F", "aXX"))).status == 403
        assert (await follow(web, made["url"], "DELETE")).status == 403
        (shown,) = (await root.api("GET", "shares"))[1]["shares"]
        assert shown == made | {"fetched": 1, "last_fetched": made["created"]}
        web.clock.at += HALF_HOUR_MS
        assert (await follow(web, made["url"])).status == 200
        assert (await root.api("DELETE", f"shares/{made['id']}"))[0] == 200
        assert (await follow(web, made["url"])).status == 403
        assert (await root.api("GET", "shares"))[1]["shares"] == []
        short = (
            await root.api("POST", "shares", {"bucket": "box", "key": "aXX.txt", "expires_s": 60})
        )[1]
        web.clock.at += HALF_HOUR_MS
        assert (await follow(web, short["url"])).status == 403
        assert (await root.api("GET", "shares"))[1]["shares"] == []

    run(story)


def test_a_link_follows_its_owners_permissions_and_ends_with_the_key(run):
    """Links made with a leaked key must stop working when that key is revoked, and stay stopped."""

    async def story(web):
        root = Browser(web)
        await root.sign_in()
        await root.ask("PUT", "/s3/box/a", body=b"1")
        eve, key = await somebody(root, web, "readonly", "readwrite")
        url = (await eve.api("POST", "shares", {"bucket": "box", "key": "a"}))[1]["url"]
        assert (await follow(web, url)).status == 200
        assert len((await root.api("GET", "shares"))[1]["shares"]) == 1
        for name in ("readonly", "readwrite"):
            assert (await follow(web, url)).status == 200
            asked = {"UserName": "eve", "PolicyArn": f"arn:aws:iam::aws:policy/{name}"}
            await root.api("POST", "iam/DetachUserPolicy", asked)
        assert (await follow(web, url)).status == 403
        asked = {"UserName": "eve", "PolicyArn": "arn:aws:iam::aws:policy/readonly"}
        await root.api("POST", "iam/AttachUserPolicy", asked)
        assert (await follow(web, url)).status == 200
        for status in ("Inactive", "Active"):
            changed = {"UserName": "eve", "AccessKeyId": key, "Status": status}
            assert (await root.api("POST", "iam/UpdateAccessKey", changed))[0] == 200
            assert (await follow(web, url)).status == 403
            assert (await root.api("GET", "shares"))[1]["shares"] == []

    run(story)


def test_a_link_of_temporary_credentials_ends_with_them(run):
    """It is limited by the session policy and by the session's lifetime."""

    async def story(web):
        root = Actor(web)
        for key in ("a", "b"):
            await root.s3("PUT", f"/box/{key}", body=b"1")
        role = await root.role("staff", allow("s3:*"))
        only_a = policy(allow("s3:GetObject", f"{S3}box/a"))
        session = await root.session(RoleArn=role, Policy=only_a, DurationSeconds=3600)
        assert (await session.api("POST", "shares", {"bucket": "box", "key": "b"}))[0] == 403
        web.clock.at += 600_000
        _, link = await session.api("POST", "shares", {"bucket": "box", "key": "a"})
        assert (link["id"], "X-Amz-Expires=3000&" in link["url"]) == ("", True)
        assert session.keys[1] not in link["url"]
        web.clock.at += HALF_HOUR_MS
        assert (await follow(web, link["url"])).body == b"1"
        web.clock.at += HALF_HOUR_MS
        assert (await follow(web, link["url"])).status == 403

    run(story)


def test_nobody_shares_what_he_may_not_read(run):
    """Nor sees or revokes what others have shared."""

    async def story(web):
        root = Browser(web)
        await root.sign_in()
        await root.ask("PUT", "/s3/box/a", body=b"1")
        made = (await root.api("POST", "shares", {"bucket": "box", "key": "a"}))[1]
        eve, _ = await somebody(root, web)
        status, answer = await eve.api("POST", "shares", {"bucket": "box", "key": "a"})
        assert (status, answer["action"]) == (403, "s3:GetObject")
        assert (await eve.api("GET", "shares"))[1]["shares"] == []
        assert (await eve.api("DELETE", f"shares/{made['id']}"))[0] == 404
        assert (await follow(web, made["url"])).status == 200
        secret = json.dumps(made)
        assert "secret" not in secret.lower()

    run(story)
