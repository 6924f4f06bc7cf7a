"""The console's session and its way to S3: a whole node, a browser's requests."""

from __future__ import annotations

import json

import anyio
import structlog

from objstore.server.console import mount
from objstore.testing.raw_client import RawCall
from tests.http.conftest import Answer, scope_of
from tests.kit.clients.browser import ANN, PAGE, ROOT, Browser
from tests.kit.clients.iam import Iam

HOUR_MS = 3_600_000


def test_a_session_does_what_a_signature_does(run):
    """One pipeline, one authorisation: what the console may and what a client may can never differ."""

    async def story(web):
        browser = Browser(web)
        told = await browser.sign_in()
        assert told["user"]["is_root"]
        assert "PutObject" in told["server"]["operations"]
        put = await browser.ask("PUT", "/s3/box/a/%E4%B8%AD", body=b"hello")
        assert put.status == 200
        assert (await web.ask("GET", "/box/a/%E4%B8%AD")).body == b"hello"
        listing = await browser.ask("GET", "/s3/box", query=(("list-type", "2"),))
        assert listing.element("KeyCount") == "1"
        assert (await browser.ask("GET", "/s3/none")).code == "NoSuchBucket"
        ann = Browser(web)
        await ann.sign_in(ANN)
        refused = await ann.ask("GET", "/s3/box", query=(("list-type", "2"),))
        assert (refused.status, refused.code) == (403, "AccessDenied")
        assert "cookie" not in str(refused.headers).lower()

    run(story)


def test_the_log_names_the_session_and_no_secret(run):
    """Who did what is asked after something is gone; what somebody typed into the wrong field is nobody's business."""

    async def story(web):
        browser = Browser(web)
        with structlog.testing.capture_logs() as events:
            wrong = {"access_key": "a-secret-in-the-wrong-field", "secret_key": "x"}
            await browser.ask("POST", "/session", body=wrong)
            await browser.sign_in(ANN)
            await browser.ask("DELETE", "/session")
        refused, signed_in, signed_out = events
        assert [one["event"] for one in events] == ["sign_in_refused", "signed_in", "signed_out"]
        assert signed_in["user"].startswith("arn:aws:iam::")
        assert signed_in["session"] == signed_out["session"]
        assert refused["user_is_known"] is False
        assert "secret" not in str(events)

    run(story)


def test_nobody_is_told_nothing(run):
    """The page is public; what the store has is not."""

    async def story(web):
        nobody = Browser(web)
        told = json.loads((await nobody.ask("GET", "/session")).body)
        assert told["signed_in"] is False
        assert set(told["server"]) == {"version", "is_tls", "is_dev", "has_dev_keys"}
        for path in ("/s3/", "/s3/box", "/s3/box/key"):
            answer = await nobody.ask("GET", path)
            assert (answer.status, json.loads(answer.body)["code"]) == (401, "SessionEnded")

    run(story)


def test_what_somebody_stored_does_not_run_with_the_session(run):
    """HTML that is opened at the console's own address could read every object and make itself keys."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        script = b"<script>fetch('/s3/box/secret')</script>"
        kind = (("content-type", "text/html"), ("content-disposition", "inline"))
        await browser.ask("PUT", "/s3/box/a%20%22b%25.html", headers=(*PAGE, *kind), body=script)
        opened = await browser.ask("GET", "/s3/box/a%20%22b%25.html", headers=())
        assert opened.body == script
        shown = opened.headers
        assert shown["content-disposition"] == (
            "attachment; filename=\"a _b%.html\"; filename*=UTF-8''a%20%22b%25.html"
        )
        assert "sandbox" in shown["content-security-policy"]
        assert "script-src" not in shown["content-security-policy"]
        assert shown["x-content-type-options"] == "nosniff"
        assert shown["cross-origin-resource-policy"] == "same-origin"
        asked = await browser.ask("HEAD", "/s3/box/a%20%22b%25.html")
        assert asked.headers["content-disposition"] == "inline"

    run(story)


def test_pages_of_other_origins_can_do_nothing_with_the_session(run):
    """Cookies know no ports: a page that somebody stored and opened on the S3 port sends them along."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        await browser.ask("PUT", "/s3/box/kept", body=b"1")
        elsewhere = (("origin", "http://127.0.0.1:9000"),)
        for method, path in (("DELETE", "/s3/box/kept"), ("PUT", "/s3/box/kept"), ("GET", "/s3/")):
            without = await browser.ask(method, path, headers=())
            assert (without.status, json.loads(without.body)["code"]) == (403, "NotFromPage")
            asked = await browser.ask(method, path, headers=(*PAGE, *elsewhere))
            assert (asked.status, json.loads(asked.body)["code"]) == (403, "WrongOrigin")
        preflight = (*elsewhere, ("access-control-request-method", "DELETE"))
        answer = await browser.ask("OPTIONS", "/s3/box/kept", headers=preflight)
        assert answer.status == 403
        assert "access-control" not in str(answer.headers)
        assert (await web.ask("GET", "/box/kept")).body == b"1"

    run(story)


def test_rules_of_a_bucket_for_other_origins_do_not_open_the_console(run):
    """A bucket that every page may read would else hand out, with the session, what its policy gives to nobody."""

    async def story(web):
        rules = (
            b"<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
            b"</CORSConfiguration>"
        )
        browser = Browser(web)
        await browser.sign_in()
        assert (
            await browser.ask("PUT", "/s3/box", body=rules, query=(("cors", ""),))
        ).status == 200
        own = (("origin", "http://127.0.0.1:9001"),)
        answer = await browser.ask("GET", "/s3/box/key", headers=(*PAGE, *own))
        assert "access-control" not in str(answer.headers)

    run(story)


def test_a_planted_cookie_changes_nothing(run):
    """A page on the S3 port can set a second cookie of the same name that is sent first."""

    async def story(web):
        browser, other = Browser(web), Browser(web)
        await browser.sign_in()
        ((name, own),) = browser.cookies.items()
        for planted in ("x", "", "A" * 60, own[:-2] + "AA"):
            answer = await browser.ask("GET", "/s3/", cookie=f"{name}={planted}; {name}={own}")
            assert answer.status == 200
        await other.sign_in(ANN)
        ((_, second),) = other.cookies.items()
        both = f"{name}={second}; {name}={own}"
        answer = await browser.ask("GET", "/s3/", cookie=both)
        assert (answer.status, json.loads(answer.body)["code"]) == (400, "TwoSessions")
        assert (await browser.ask("DELETE", "/session", cookie=both)).status == 204
        assert (await other.ask("GET", "/s3/")).status == 401

    run(story)


def test_signing_out_ends_the_session_wherever_its_cookie_is(opener, tmp_path):
    """A copy of the cookie, on another gateway or after a restart, must be worth nothing then, and everything before."""

    async def story():
        async with opener(tmp_path / "d") as web:
            browser, copy = Browser(web), Browser(web)
            await browser.sign_in()
            copy.cookies = dict(browser.cookies)
        async with opener(tmp_path / "d") as web:  # another process, with the same store
            browser.web = copy.web = web
            assert (await copy.ask("GET", "/s3/")).status == 200
            answer = await browser.ask("DELETE", "/session")
            assert (answer.status, set(browser.cookies.values())) == (204, {""})
            assert (await copy.ask("GET", "/s3/")).status == 401
        async with opener(tmp_path / "d") as web:
            copy.web = web
            assert (await copy.ask("GET", "/s3/")).status == 401

    anyio.run(story)


def test_a_session_ends_by_itself(run):
    """A browser that somebody left open is closed by the clock, after half a day in any case."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        found = []
        for _ in range(14):
            found.append((await browser.ask("GET", "/s3/")).status)
            web.clock.at += HOUR_MS - 1
        assert found == [200] * 13 + [401]
        await browser.sign_in()
        web.clock.at += HOUR_MS
        assert (await browser.ask("GET", "/s3/")).status == 401

    run(story)


def test_a_session_ends_with_its_key(run):
    """Whoever takes a key away means everything that was opened with it."""

    async def story(web):
        iam = Iam(web)
        access_key, secret_key = await iam.make("eve", "arn:aws:iam::aws:policy/readwrite")
        browser = Browser(web)
        told = await browser.sign_in({"access_key": access_key, "secret_key": secret_key})
        assert told["may"] == ["s3:ListAllMyBuckets", "s3:CreateBucket"]
        assert (await browser.ask("GET", "/s3/box")).status == 200
        key = {"UserName": "eve", "AccessKeyId": access_key}
        await iam.do("UpdateAccessKey", **key, Status="Inactive")
        assert (await browser.ask("GET", "/s3/box")).status == 401
        await iam.do("UpdateAccessKey", **key, Status="Active")
        assert (await browser.ask("GET", "/s3/box")).status == 401
        await browser.sign_in({"access_key": access_key, "secret_key": secret_key})
        assert (await browser.ask("GET", "/s3/box")).status == 200
        await iam.do("DeleteAccessKey", **key)
        assert (await browser.ask("GET", "/s3/box")).status == 401

    run(story)


def test_a_wrong_secret_is_answered_later_each_time_and_a_right_one_at_once(run, monkeypatch):
    """Guessing has to be slow; nobody may be locked out by somebody who guesses."""
    waited = []

    async def sleep(seconds):
        waited.append(seconds)

    monkeypatch.setattr(mount, "sleep", sleep)

    async def story(web):
        browser = Browser(web)
        for keys in (ROOT | {"secret_key": "wrong"}, {"access_key": "who", "secret_key": "x"}) * 6:
            answer = await browser.ask("POST", "/session", body=keys)
            assert (answer.status, json.loads(answer.body)["code"]) == (403, "InvalidCredentials")
        assert waited == [0.25, 0.25, 0.5, 0.5, 1, 1, 2, 2, 4, 4, 4, 4]
        await browser.sign_in()
        assert len(waited) == 12

    run(story)


def test_over_tls_nobody_can_plant_a_cookie(run):
    """Browsers take a name with this prefix only from the host itself, over TLS."""

    async def story(web):
        answer = Answer()
        body = json.dumps(ROOT).encode()
        call = RawCall("POST", "/session", (), (("host", "a.example"), *PAGE), body)

        async def receive():
            return {"type": "http.request", "body": body, "more_body": False}

        async def send(message):
            answer.messages.append(message)

        await web.node.console({**scope_of(call), "scheme": "https"}, receive, send)
        cookie = answer.headers["set-cookie"]
        assert cookie.startswith("__Host-")
        for part in ("Path=/", "HttpOnly", "SameSite=Strict", "Secure"):
            assert part in cookie
        assert "Domain" not in cookie

    run(story)
