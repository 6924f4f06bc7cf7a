"""Tokens as real issuers make them, and as SDKs send them."""

from __future__ import annotations

import base64
import json

import pytest

from tests.kit.clients.browser import Browser
from tests.kit.clients.issuer import running_issuer
from tests.kit.clients.oidc import Federation


@pytest.fixture
def issuer():
    with running_issuer() as one:
        yield one


def test_a_token_file_may_have_white_space_around_it(run, issuer):
    """`echo` adds a newline, Windows a byte order mark, and SDKs send both."""

    async def story(web):
        federation = await Federation.create(web, issuer)
        for form in ("{}\n", "\ufeff{}\r\n", " {} "):
            assert (await federation.send(form.format(issuer.token(web)))).status == 200

    run(story)


def test_the_client_may_be_named_in_azp(run, issuer):
    """Keycloak's access tokens have the audience `account`, or none."""

    async def story(web):
        federation = await Federation.create(web, issuer)
        for claims in (
            {"aud": "account", "azp": "store"},
            {"aud": [], "azp": "store"},
            {"aud": ["account", "store"], "azp": "other"},
        ):
            assert (await federation.assume(**claims)).element("Audience") == "store"
        for azp in ("other", ["store"], ""):
            assert (await federation.assume(aud="account", azp=azp)).code == "InvalidIdentityToken"

    run(story)


def test_the_issuers_status_is_reported(run, issuer):
    """Kubernetes answers 403 to anonymous requests, as do firewalls to those without a User-Agent."""

    async def story(web):
        federation = await Federation.create(web, issuer)
        issuer.status = 403
        answer = await federation.assume()
        assert answer.code == "IDPCommunicationError"
        assert "HTTP status 403" in answer.element("Message")
        assert [agent.partition("/")[0] for agent in issuer.agents] == ["objstore"]

    run(story)


def test_malformed_tokens_get_a_client_error(run, issuer):
    """Anyone can send one, before any signature is checked."""

    def part(text):
        return base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")

    async def story(web):
        federation = await Federation.create(web, issuer)
        header, payload, signature = issuer.token(web).split(".")
        odd = ("[" * 14_000, '{"a":' + "[" * 14_000, "[]", '{"iss":"\\ud800"}', '{"exp":1e999}')
        headers = ({}, {"alg": ["ES256"]}, {"alg": "ES256", "kid": []}, {"alg": {"a": 1}})
        tokens = [f"{header}.{part(text)}.{signature}" for text in odd]
        tokens += [
            f"{part(text)}.{payload}.{signature}" for text in (*odd, *map(json.dumps, headers))
        ]
        for token in (*tokens, "é.é.é", "\n"):
            assert (await federation.send(token)).code == "InvalidIdentityToken", token[:60]

    run(story)


@pytest.mark.parametrize(
    ("condition", "is_allowed"),
    [
        ({"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}, True),
        ({"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}}, False),
        ({"StringEquals": {"aws:RequestedRegion": "us-east-1"}}, True),
    ],
)
def test_console_sign_in_shows_its_request_to_the_trust_policy(run, issuer, condition, is_allowed):
    """A role that is limited to the office network must be so at the console too."""

    async def story(web):
        federation = await Federation.create(web, issuer, {"Condition": condition})
        send = web.send

        async def from_office(call, app):
            client = {"client": ("192.0.2.7", 0)}
            return await send(call, app=lambda scope, *rest: app(scope | client, *rest))

        web.send = from_office
        problem = await federation.sign_in(Browser(web))
        assert problem == ("" if is_allowed else "OpenIdNoRole")

    run(story)
