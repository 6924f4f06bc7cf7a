"""Signing in to the console with an account that somebody else keeps; the issuer runs here, on loopback."""

from __future__ import annotations

import http.client
import json
from urllib.parse import parse_qsl, urlsplit

import pytest

from tests.kit.clients.browser import Browser
from tests.kit.clients.iam import Iam
from tests.kit.clients.issuer import running_issuer

PAGE = "http://127.0.0.1:9001/"
READS = {"Effect": "Allow", "Action": "s3:List*", "Resource": "*"}


@pytest.fixture
def issuer():
    with running_issuer() as one:
        yield one


async def offer(web, issuer, subject="ann"):
    """Put an issuer on the page, with a role for one of its people."""
    issuer.clock = web.clock
    iam = Iam(web)
    client = {"ClientIDList.member.1": "objstore"}
    tag = {"Tags.member.1.Key": "console", "Tags.member.1.Value": "Example"}
    made = await iam.do("CreateOpenIDConnectProvider", Url=issuer.url, **client, **tag)
    trust = {
        "Effect": "Allow",
        "Principal": {"Federated": made.element("OpenIDConnectProviderArn")},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"StringEquals": {f"{issuer.name}:sub": subject}},
    }
    role = {"RoleName": "people", "AssumeRolePolicyDocument": json.dumps({"Statement": trust})}
    await iam.do("CreateRole", **role)
    rights = json.dumps({"Statement": READS})
    await iam.do("PutRolePolicy", RoleName="people", PolicyName="p", PolicyDocument=rights)


async def go_there(browser, issuer):
    """Press the button, and return where the browser is sent."""
    query = (("issuer", issuer.name), ("page", PAGE), ("place", "#/browse/box/"))
    answer = await browser.ask("GET", "/session/openid/start", headers=(), query=query)
    assert answer.status == 303
    return answer.headers["location"]


async def come_back(browser, address, **changes):
    """Sign in at the issuer, and return where the console sends who comes back."""
    parts = urlsplit(address)
    line = http.client.HTTPConnection(parts.netloc, timeout=60)
    line.request("GET", f"{parts.path}?{parts.query}")
    back = urlsplit(line.getresponse().getheader("location"))
    line.close()
    assert back._replace(query="").geturl() == f"{PAGE}session/openid/callback"
    query = dict(parse_qsl(back.query)) | changes
    site = (("sec-fetch-site", "cross-site"),)
    answer = await browser.ask("GET", back.path, headers=site, query=tuple(query.items()))
    return answer.headers["location"]


def test_who_is_known_elsewhere_gets_in_with_the_rights_of_a_role(run, issuer):
    """A firm that takes somebody's account away at one place means this one, too."""

    async def story(web):
        await offer(web, issuer)
        browser = Browser(web)
        told = json.loads((await browser.ask("GET", "/session")).body)
        assert told["issuers"] == [{"id": issuer.name, "name": "Example"}]
        there = await go_there(browser, issuer)
        assert await come_back(browser, there) == "../../#/browse/box/"
        told = json.loads((await browser.ask("GET", "/session")).body)
        assert (told["user"]["name"], told["may"]) == ("people/Ann-B", ["s3:ListAllMyBuckets"])
        assert (await browser.ask("GET", "/s3/box")).status == 200
        assert (await browser.ask("PUT", "/s3/box/k", body=b"x")).code == "AccessDenied"
        await Iam(web).do("DeleteRolePolicy", RoleName="people", PolicyName="p")
        await Iam(web).do("DeleteRole", RoleName="people")
        assert (await browser.ask("GET", "/s3/box")).status == 401

    run(story)


@pytest.mark.parametrize("way", ["client_secret_basic", "client_secret_post"])
def test_an_issuer_may_want_a_secret(run, issuer, tmp_path, way):
    """Some know no public clients. The secret is in a file, so that no command line and no page shows it."""
    issuer.secret, issuer.takes_secrets_in = "a+b/c %", way
    file = tmp_path / "secrets"
    file.write_text(f"https://other.example x\n{issuer.url}/ {issuer.secret}\n")

    async def story(web):
        await offer(web, issuer)
        browser = Browser(web)
        there = await go_there(browser, issuer)
        assert "a%2Bb" not in there
        assert await come_back(browser, there) == "../../#/browse/box/"
        file.write_text(f"{issuer.url} another")
        there = await go_there(browser, issuer)
        assert await come_back(browser, there) == "../../#/?problem=OpenIdFailed"

    run(story, issuer_secrets_file=file)


@pytest.mark.parametrize(
    ("subject", "nonce", "changes", "problem"),
    [
        ("ann", "", {"state": "another"}, "OpenIdExpired"),
        ("ann", "another", {}, "OpenIdRefused"),
        ("ann", "", {"code": "", "error": "access_denied"}, "OpenIdRefused"),
        ("bob", "", {}, "OpenIdNoRole"),
    ],
)
def test_nobody_else_gets_in(run, issuer, subject, nonce, changes, problem):
    """A link with somebody's code must not sign others in, and whom no role is for has no rights here."""

    async def story(web):
        await offer(web, issuer, subject)
        issuer.nonce = nonce
        browser = Browser(web)
        there = await go_there(browser, issuer)
        assert await come_back(browser, there, **changes) == f"../../#/?problem={problem}"
        assert json.loads((await browser.ask("GET", "/session")).body)["signed_in"] is False

    run(story)


def test_the_server_sends_codes_nowhere_on_an_issuers_word(run, issuer):
    """What an issuer publishes could else point the server at any address that it reaches and its visitors do not."""

    async def story(web):
        await offer(web, issuer)
        with running_issuer() as other:
            issuer.token_endpoint = f"{other.url}/token"
            failed = "../../#/?problem=OpenIdFailed"
            for _ in range(3):
                assert await go_there(Browser(web), issuer) == failed
            assert (other.asked, len(issuer.asked)) == ([], 1)
            web.clock.at += 10_000
            issuer.token_endpoint = f"{issuer.url}/token"
            assert (await go_there(Browser(web), issuer)).startswith(f"{issuer.url}/authorize?")

    run(story)


@pytest.mark.parametrize(
    "page", ["https://elsewhere.example/", "http://127.0.0.1:9000/", "x", PAGE + "?a"]
)
def test_the_way_back_leads_to_the_console_alone(run, issuer, page):
    """Issuers check it as well, but some take every address of a host, and S3 is on the same one."""

    async def story(web):
        await offer(web, issuer)
        query = (("issuer", issuer.name), ("page", page))
        answer = await Browser(web).ask("GET", "/session/openid/start", headers=(), query=query)
        assert answer.headers["location"] == "../../#/?problem=OpenIdFailed"
        assert issuer.asked == []

    run(story)


def test_a_tag_of_the_provider_adds_scopes(run, issuer):
    """Dex and others put `groups` into a token only if that scope is requested."""

    async def story(web):
        await offer(web, issuer)
        iam = Iam(web)
        arn = (await iam.do("ListOpenIDConnectProviders")).element("Arn")
        tag = {"Tags.member.1.Key": "console-scopes", "Tags.member.1.Value": "groups openid"}
        await iam.do("TagOpenIDConnectProvider", OpenIDConnectProviderArn=arn, **tag)
        query = dict(parse_qsl(urlsplit(await go_there(Browser(web), issuer)).query))
        assert query["scope"] == "openid profile email groups"

    run(story)
