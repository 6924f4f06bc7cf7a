"""Oversized and malformed input to IAM, STS, the admin API and the console is the client's error."""

from __future__ import annotations

import json
from urllib.parse import quote

import pytest

from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from tests.http.test_iam_listings import DOCUMENT, TRUST, Client
from tests.kit.clients.browser import Browser
from tests.kit.clients.iam import Iam

ODD_TEXTS = ("", "a\x00b", "\ud800", "\x1b", "jürgen", "١٢", "²", "9" * 5000, "-1", "x" * 100_000)


def tags(*pairs):
    return [{"Key": key, "Value": value} for key, value in pairs]


def test_aws_limits_on_tags_names_and_descriptions(run):
    """Every node keeps all IAM records in memory, so one client must not be able to inflate them."""

    async def story(web):
        iam = Client(web)
        longest = tags(("k" * 128, "ü" * 256))
        await iam.do("CreateUser", UserName="u" * 64, Path=f"/{'p' * 510}/", Tags=longest)
        user, role = {"UserName": "new"}, {"RoleName": "new", "AssumeRolePolicyDocument": TRUST}
        for action, parameters in (
            ("CreateUser", {"UserName": "u" * 65}),
            ("UpdateUser", {"UserName": "u" * 64, "NewUserName": "u" * 65}),
            ("CreateUser", user | {"Path": f"/{'p' * 511}/"}),
            ("CreateUser", user | {"Tags": tags(("k" * 129, ""))}),
            ("CreateUser", user | {"Tags": tags(("k", "v" * 257))}),
            ("CreateUser", user | {"Tags": tags(("", "v"))}),
            ("CreateUser", user | {"Tags": tags(("k", "line\nbreak"))}),
            ("CreateUser", user | {"Tags": tags(("AWS:team", ""))}),
            ("CreateUser", user | {"Tags": tags(("team", "a"), ("Team", "b"))}),
            ("CreateRole", role | {"RoleName": "r" * 65}),
            ("CreateRole", role | {"Description": "d" * 1001}),
            ("CreateRole", role | {"Description": "\x1b[2J"}),
            ("CreateAccessKey", {"UserName": ""}),
        ):
            assert (await iam.send(action, **parameters))[0] == 400, parameters
        assert len(await iam.rows("ListUsers")) == 1
        assert await iam.rows("ListRoles") == []

    run(story)


def test_tag_keys_of_a_user_ignore_case(run):
    """A condition on `aws:PrincipalTag/team` must have exactly one value to compare."""

    async def story(web):
        iam = Client(web)
        await iam.do("CreateUser", UserName="ann", Tags=tags(("Team", "old")))
        await iam.do("TagUser", UserName="ann", Tags=tags(("team", "new")))
        assert await iam.rows("ListUserTags", UserName="ann") == tags(("team", "new"))
        await iam.do("UntagUser", UserName="ann", TagKeys=["TEAM"])
        assert await iam.rows("ListUserTags", UserName="ann") == []

    run(story)


def test_whitespace_in_policies_cannot_overflow_a_record(run):
    """Whitespace does not count toward the policy size limit, but it is stored."""

    async def story(web):
        iam = Client(web)
        await iam.do("CreateUser", UserName="ann")
        padded = {"UserName": "ann", "PolicyDocument": DOCUMENT + " " * 130_000}
        answers = [await iam.send("PutUserPolicy", PolicyName=f"p{n}", **padded) for n in range(9)]
        assert answers[-1][1]["code"] == "LimitExceeded"

    run(story)


def test_complex_json_is_rejected(run):
    """Anonymous clients reach the sign-in route, and each of these once failed or stalled the server."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        for body in (
            b"[" * 100_000,
            b'{"a":' * 900 + b"1" + b"}" * 900,
            b'{"a":' + b"9" * 5000 + b"}",
            b'{"access_key": "\\ud800", "secret_key": "x"}',
            b'{"\\udc00": 1}',
            b"\xff\xfe\xfd",
            json.dumps({"n" * 100_000: [0] * 3000}).encode(),
            json.dumps({"Tags": [0] * 50_000}).encode(),
            b" " * 300_000,
        ):
            for path in ("/session", "/api/v1/iam/ListUsers", "/api/v1/may"):
                assert (await browser.ask("POST", path, body=body)).status == 400, body[:20]
        arn = (await Iam(web).do("CreateUser", UserName="ann")).element("Arn")
        many = {"ActionNames": ["s3:GetObject"] * 400, "ResourceArns": ["*"] * 400}
        simulated = await Client(web).send("SimulatePrincipalPolicy", PolicySourceArn=arn, **many)
        assert simulated[0] == 400

    run(story)


def test_no_iam_parameter_causes_a_server_error(run):
    """Names, numbers and ARNs reach the control store, `int()` and XML encoders."""

    async def story(web):
        iam = Client(web)
        await iam.do("CreateUser", UserName="ann")
        role = await iam.do("CreateRole", RoleName="ann", AssumeRolePolicyDocument=TRUST)
        session = {"RoleArn": role["Role"]["Arn"], "RoleSessionName": "session"}
        for service, action, valid, names in (
            ("iam", "ListUsers", {}, "MaxItems Marker PathPrefix"),
            ("iam", "GetUser", {}, "UserName"),
            ("iam", "GetPolicy", {}, "PolicyArn"),
            ("iam", "GetOpenIDConnectProvider", {}, "OpenIDConnectProviderArn"),
            ("iam", "UpdateRole", {"RoleName": "ann"}, "Description MaxSessionDuration"),
            ("iam", "PutUserPolicy", {"UserName": "ann", "PolicyName": "p"}, "PolicyDocument"),
            ("iam", "PutAccountQuota", {"AccountName": "ann"}, "AccountName Bytes"),
            ("sts", "AssumeRole", session, "RoleArn RoleSessionName DurationSeconds Policy"),
        ):
            for parameters in (valid | {n: text} for n in names.split() for text in ODD_TEXTS):
                status, _ = await iam.browser.api("POST", f"{service}/{action}", parameters)
                encoded = {n: text.encode(errors="surrogatepass") for n, text in parameters.items()}
                form = await Iam(web, service=service).send(action, **encoded)
                assert max(status, form.status) < 500, (action, ascii(parameters)[:200])

    run(story)


def test_no_admin_api_parameter_causes_a_server_error(run):
    """The OpenAPI description lists every parameter, so new routes are covered too."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        await web.ask("PUT", "/box/k", body=b"x")
        _, api = await browser.api("GET", "openapi.json")
        for path, methods in api["paths"].items():
            parameters = methods.get("get", {}).get("parameters", [])
            valid = {
                one["name"]: {"bucket": "box"}.get(one["name"], "k")
                for one in parameters
                if one["required"]
            }
            for one, text in ((one, text) for one in parameters for text in ODD_TEXTS):
                query = valid | {one["name"]: text.encode(errors="replace").decode()}
                assert (await browser.api("GET", path[1:], **query))[0] < 500, (path, one)
        for text in (*ODD_TEXTS, 10**30, float("inf"), None):
            for name in ("bucket", "key", "version_id", "expires_s"):
                share = {"bucket": "box", "key": "k", name: text}
                assert (await browser.api("POST", "shares", share))[0] < 500, name
            for name in ("action", "bucket", "key"):
                question = {"action": "s3:GetObject", "bucket": "box", name: text}
                assert (await browser.api("POST", "may", {"questions": [question]}))[0] < 500
            name = quote(str(text), errors="replace")
            assert (await browser.api("DELETE", f"shares/{name}"))[0] < 500

    run(story)


def test_a_non_ascii_form_token_or_cookie_is_denied(run):
    """`hmac.compare_digest` raises for non-ASCII strings."""

    async def story(web):
        browser = Browser(web)
        await browser.sign_in()
        form = (("content-type", "application/x-www-form-urlencoded"), ("origin", "null"))
        assert (await browser.ask("POST", "/zip", headers=form, body=b"token=%C3%BC")).status == 403
        browser.cookies = {name: f"{text[:-1]}ü" for name, text in browser.cookies.items()}
        assert (await browser.api("GET", "buckets"))[0] == 401

    run(story)


def test_a_block_size_that_the_scheme_cannot_store_is_rejected_at_the_start(run):
    async def story(web):
        assert (await web.ask("PUT", "/box/large", body=bytes(16 * MIB + 1))).status == 200

    with pytest.raises(StartupError, match="32 MiB is too large") as raised:
        run(story, block_bytes=32 * MIB)
    assert "16MiB or less" in raised.value.next_step
    run(story, block_bytes=16 * MIB)
