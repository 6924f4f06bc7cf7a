"""Routing, error responses, origin checks and body limits of the console and the admin API."""

from __future__ import annotations

import json
from functools import wraps
from urllib.parse import quote

import pytest
import structlog

from objstore.admin.buckets.listing import BucketViews
from objstore.model.errors import Unavailable
from objstore.testing.raw_client import RawCall
from tests.kit.clients.browser import ANN, PAGE, Browser


def error_of(answer):
    """Return the status and the JSON error code."""
    return answer.status, json.loads(answer.body)["code"]


async def signed_in(web):
    """Return a browser with root's session."""
    browser = Browser(web)
    await browser.sign_in()
    return browser


def test_unknown_paths_and_methods_get_json_errors(run):
    """Starlette's defaults would redirect or send plain text."""

    async def story(web):
        browser = await signed_in(web)
        assert (await browser.ask("GET", "/")).status == 200
        for request in (
            *("GET /photos", "GET /index.html", "GET /assets/0/main.js", "GET /%73%33/box"),
            *("GET /api", "GET /api/v1", "GET /api/v2/buckets", "GET /api/v1/nothing"),
            *("GET /api/v1/buckets/", "GET /api/v1/%62uckets", "GET /api/v1/may"),
            *("HEAD /api/v1/may", "DELETE /api/v1/shares/a/b", "POST /api/v1/openapi.json"),
            *("PUT /session/openid/start", "POST /session/openid/callback"),
        ):
            assert error_of(await browser.ask(*request.split())) == (404, "NoSuchPath"), request
        for request in ("POST /", "PUT /photos", "PUT /session", "GET /zip", "PUT /view/box/a"):
            answer = await browser.ask(*request.split())
            assert error_of(answer) == (405, "MethodNotAllowed"), request

    run(story)


def test_head_works_where_get_does(run):
    """Health checks use HEAD, and the page needs the error code of a response without a body."""

    async def story(web):
        browser = await signed_in(web)
        for path in ("/", "//", "/session", "/api/v1/buckets", "/api/v1/openapi.json"):
            assert (await browser.ask("HEAD", path)).status == 200, path
        assert (await browser.ask("HEAD", "/api/v1/buckets", query=(("limit", "0"),))).status == 400
        assert (await web.ask("HEAD", "/_/api/v1/buckets")).status == 200
        expired = await Browser(web).ask("HEAD", "/s3/box/a")
        assert (expired.status, expired.headers["x-objstore-error"]) == (401, "SessionEnded")

    run(story)


def test_authentication_precedes_routing(run):
    """Anonymous clients must not learn which operations exist."""

    async def story(web):
        for path in ("/api/", "/api/v1/nothing", "/api/v1/openapi.json"):
            assert error_of(await Browser(web).ask("GET", path)) == (401, "SessionEnded")
            unsigned = RawCall("GET", f"/_{path}", (), (("host", "store.example"),))
            assert error_of(await web.send(unsigned)) == (403, "AccessDenied")

    run(story)


def test_every_response_has_the_security_headers(run):
    """Pages on the S3 port have the same cookies, so each response must forbid reading and framing itself."""

    async def story(web):
        origin = (("origin", "http://127.0.0.1:9000"),)
        requests = ("GET /", "HEAD /", "OPTIONS /", "GET /nothing", "GET /session", "GET /s3/")
        answers = [await Browser(web).ask(*request.split(), origin) for request in requests]
        answers += [await web.ask("GET", f"/_/api/v1/{name}") for name in ("buckets", "nothing")]
        for answer in answers:
            assert answer.headers["cross-origin-resource-policy"] == "same-origin"
            assert answer.headers["x-content-type-options"] == "nosniff"
            assert answer.headers["referrer-policy"] == "no-referrer"
            assert "frame-ancestors 'none'" in answer.headers["content-security-policy"]
            assert not [name for name in answer.headers if name.startswith("access-control")]

    run(story)


def test_an_s3_client_is_pointed_to_the_s3_port(run):
    """The two ports are easily confused, and clients display only S3 errors."""

    async def story(web):
        browser = Browser(web, "Store.Example:9001")
        for headers, query in (
            ((("authorization", "AWS4-HMAC-SHA256 Credential=a/b"),), ()),
            ((), (("X-Amz-Signature", "abc"),)),
            ((), (("AWSAccessKeyId", "abc"), ("Signature", "x"))),
        ):
            answer = await browser.ask("PUT", "/box/key", headers, query=query)
            assert (answer.status, answer.headers["content-type"]) == (400, "application/xml")
            assert b"S3 is served at http://store.example:9000" in answer.body

    run(story)


def test_a_denial_names_the_missing_action(run):
    """The page displays it, so that the user can ask for exactly that permission."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in(ANN)
        answer = await browser.ask("GET", "/api/v1/cluster")
        assert (answer.status, answer.headers["cache-control"]) == (403, "no-store")
        assert json.loads(answer.body) == {
            "code": "AccessDenied",
            "message": "Access denied: you need the objstore:GetCluster permission.",
            "action": "objstore:GetCluster",
        }

    run(story)


def test_a_server_fault_returns_a_request_id_and_logs_the_cause(run, monkeypatch):
    """Causes name directories and addresses."""

    async def fail(*_):
        raise Unavailable("/mnt/secret does not answer")

    monkeypatch.setattr(BucketViews, "list", wraps(BucketViews.list)(fail))

    async def story(web):
        browser = await signed_in(web)
        with structlog.testing.capture_logs() as events:
            status, body = await browser.api("GET", "buckets")
        assert (status, body["request_id"]) == (503, events[0]["request_id"])
        assert "secret" not in body["message"]
        assert "secret" in events[0]["reason"]

    run(story)


def test_origin_checks(run):
    """Cookies are shared between ports, so a stored page that is opened on the S3 port sends the session."""

    async def story(web):
        browser = Browser(web)
        for headers in (
            {},
            {"origin": "http://127.0.0.1:9001"},
            {"sec-fetch-site": "same-origin", "origin": "https://console.example"},
            {"sec-fetch-site": "none"},
            {"origin": "https://console.example", "x-forwarded-host": "console.example"},
        ):
            assert (
                await browser.ask("DELETE", "/session", (*PAGE, *headers.items()))
            ).status == 204
        forged = (("x-forwarded-host", "evil.example"), ("x-forwarded-host", "console.example"))
        for headers in (
            (("origin", "http://127.0.0.1:9000"),),
            (("origin", "http://evil.example"),),
            (("origin", "http://evil.example"), *forged),
            (("origin", "null"),),
            (("origin", "http://127.0.0.1:9001"), ("sec-fetch-site", "same-site")),
            (("sec-fetch-site", "cross-site"),),
        ):
            answer = await browser.ask("DELETE", "/session", (*PAGE, *headers))
            assert error_of(answer) == (403, "WrongOrigin")
        for headers in ((), (("x-objstore-console", "0"),)):
            assert error_of(await browser.ask("DELETE", "/session", headers)) == (
                403,
                "NotFromPage",
            )

    run(story)


@pytest.mark.parametrize("path", ["/session", "/_/api/v1/may"])
def test_the_body_limit_is_enforced_while_reading(run, path):
    """Both paths read the body before they know the client."""

    async def story(web):
        call = RawCall("POST", path, (), (("host", "store.example"), *PAGE))
        app = web.node.console if path == "/session" else web.node.app
        answer = await web.send(call, pieces=[b" " * 100_000] * 50, app=app)
        assert error_of(answer) == (400, "EntityTooLarge")
        assert web.bodies_asked == 3

    run(story)


def test_parameters_are_validated(run):
    """Ignoring a misspelled parameter would do something other than what the client meant."""

    async def story(web):
        browser = await signed_in(web)
        share = {"bucket": "box", "key": "a"}
        for body, code in (
            (b"{", "MalformedJSON"),
            (b"[1]", "MalformedJSON"),
            (b"", "InvalidParameter"),
            (share | {"expires_s": "2"}, "InvalidParameter"),
            (share | {"expirse_s": 2}, "InvalidParameter"),
        ):
            assert error_of(await browser.ask("POST", "/api/v1/shares", body=body)) == (400, code)
        repeated = (("limit", "0"), ("limit", "1"))
        assert (await browser.ask("GET", "/api/v1/buckets", query=repeated)).status == 200
        _, created = await browser.api("POST", "shares", share | {"expires_s": 2})
        assert await browser.api("DELETE", f"shares/{created['id']}", id="ignored") == (200, {})

    run(story)


def test_keys_reach_s3_unchanged(run):
    """`a//b` is another object than `a/b`, and `photos.localhost` would name a bucket on the S3 port."""
    keys = ("a/b", "a//b", "/a", "../x", "a/./b", "a/", "a%252Fb", "%25", "a%0Ab", "b%0A", "%01")

    async def story(web):
        browser = Browser(web, "photos.localhost:9001")
        await browser.sign_in()
        for key in keys:
            assert (await browser.ask("PUT", f"/s3/box/{key}", body=key.encode())).status == 200
        for key in keys:
            assert (await web.ask("GET", f"/box/{key}")).body == key.encode()
        assert (await browser.ask("GET", "/s3/box%2F..%2Fx")).body == b"../x"
        invalid = await browser.ask("PUT", "/s3/box/%FF", body=b"1")
        direct = await web.ask("PUT", "/box/%FF", body=b"1")
        assert (invalid.status, invalid.code) == (direct.status, direct.code)
        for path in ("/s3", "/s3/", "//s3/"):
            assert (await browser.ask("GET", path)).element("Name") == "box"

    run(story)


def test_an_object_can_be_named_in_the_query(run):
    """Proxies normalize paths but not queries. A malformed name must not become an operation on the bucket."""

    async def story(web):
        browser = await signed_in(web)
        for key in ("a/b", "a//b", "/a", "a/../b", "a+b c", "%2F&x=1", "中\n"):
            named = (("object", f"box/{key}"),)
            await browser.ask("PUT", "/s3/_", body=key.encode(), query=named)
            assert (await web.ask("GET", f"/box/{quote(key)}")).body == key.encode()
            assert (await browser.ask("GET", "/s3/_", (), query=named)).body == key.encode()
            tags = await browser.ask("GET", "/s3/_", query=(("tagging", ""), *named))
            assert b"TagSet" in tags.body
        for names in ((), ("box",), ("box/",), ("/a",), ("box/a", "box/b")):
            answer = await browser.ask("DELETE", "/s3/_", query=[("object", one) for one in names])
            assert error_of(answer) == (400, "InvalidParameter")

    run(story)


def test_a_renewed_cookie_is_added_to_any_response(run):
    """A user whose requests all fail, or all go to S3, is still active."""

    async def story(web):
        browser = await signed_in(web)
        for path in ("/s3/", "/api/v1/buckets", "/api/v1/nothing"):
            assert "set-cookie" not in (await browser.ask("GET", path)).headers
            web.clock.at += 600_000
            assert "HttpOnly" in (await browser.ask("GET", path)).headers["set-cookie"]

    run(story)


def test_the_session_is_found_among_other_cookies(run):
    """A page on another port can plant cookies before or after it, and under names that only resemble its name."""

    async def story(web):
        browser = await signed_in(web)
        ((name, own),) = browser.cookies.items()
        for cookie in (f"{name}={own}; {name}=x", f'a="; {name}={own}; b="', f"é; {name}={own}"):
            assert (await browser.ask("GET", "/s3/", cookie=cookie)).status == 200
        assert (await browser.ask("GET", "/s3/", cookie=f"x{name}={own}")).status == 401

    run(story)
