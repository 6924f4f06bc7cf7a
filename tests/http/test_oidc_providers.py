"""The token shapes that the providers in `docs/oidc.md` document, and the explanations of rejected tokens."""

from __future__ import annotations

import asyncio
from html import unescape

import pytest
from structlog.testing import capture_logs

from objstore.outbound.http import Endpoint
from tests.http.test_oidc_claims import READ, reads, stocked
from tests.http.test_oidc_settings import CLIENT, ROLE, assume, define, issuer, start, writes  # noqa: F401 - fixtures
from tests.http.test_setup_file import allow, apply, policy, setup_of
from tests.kit.clients.browser import Browser
from tests.kit.clients.iam import Iam
from tests.kit.clients.oidc import Federation
from tests.kit.clients.tokens import sign

GITHUB_SUB = "repo:me@123/site@456:ref:refs/heads/main"
SOURCE = {"src1": {"endpoint": "https://graph.example/users/ann/getMemberObjects"}}
OVERAGES = (
    {"_claim_names": {"groups": "src1"}, "_claim_sources": SOURCE},
    {"hasgroups": True},
    {"hasgroups": "true", "groups": ["staff"]},
)
SHAPES = {
    "GitHub Actions": (
        {"sub": GITHUB_SUB, "repository": "me/site", "repository_id": "456", "environment": ""},
        {"sub": GITHUB_SUB, "repository": "me/site"},
    ),
    "GitLab": (
        {
            "sub": "project_path:me/site:ref_type:branch:ref:main",
            "ref_protected": "true",
            "runner_id": 1,
            "ci_config_sha": None,
            "user_identities": [{"provider": "github", "extern_uid": "7"}],
            "groups_direct": ["me/developers"],
        },
        {"ref_protected": "true", "runner_id": "1", "groups_direct": "me/developers"},
    ),
    "Kubernetes": (
        {
            "sub": "system:serviceaccount:prod:backup",
            "aud": ["store"],
            "kubernetes.io": {
                "namespace": "prod",
                "serviceaccount": {"name": "backup", "uid": "1"},
            },
        },
        {"kubernetes.io/namespace": "prod", "kubernetes.io/serviceaccount/name": "backup"},
    ),
    "Keycloak": (
        {
            "aud": "account",
            "azp": "store",
            "realm_access": {"roles": ["offline_access", "storage"]},
            "resource_access": {"account": {"roles": ["view-profile"]}},
            "allowed-origins": ["/*"],
        },
        {"realm_access/roles": "storage", "aud": "store"},
    ),
    "Authentik": (
        {
            "acr": "goauthentik.io/providers/oauth2/default",
            "amr": ["pwd"],
            "email": "",
            "groups": ["authentik Admins"],
        },
        {"groups": "authentik Admins"},
    ),
    "Dex": (
        {
            "sub": "CgNhbm4SBGxkYXA",
            "email": "ann@example.com",
            "email_verified": True,
            "groups": ["me:staff"],
        },
        {"email": "ann@example.com", "email_verified": "true", "groups": "me:staff"},
    ),
    "Microsoft Entra ID": (
        {
            "ver": "2.0",
            "oid": "0f6c2d1e",
            "tid": "9122040d",
            "roles": ["Storage.Read"],
            "email": None,
            **OVERAGES[0],
        },
        {"oid": "0f6c2d1e", "roles": "Storage.Read"},
    ),
}
"""For each provider: the claims of a token, and values that conditions must find in it."""


def condition(issuer, **values):  # noqa: F811
    keys = {f"{issuer.name}:{name}": value for name, value in values.items()}
    return {"Condition": {"ForAnyValue:StringEquals": keys}}


@pytest.mark.parametrize("provider", SHAPES)
def test_a_documented_token_assumes_a_role_and_signs_in(run, issuer, provider):  # noqa: F811
    claims, values = SHAPES[provider]

    async def story(web):
        federation = await stocked(web, issuer)
        await federation.trust(condition(issuer, **values))
        await federation.permit(READ | condition(issuer, **values))
        assert await reads(federation, **claims) == 200
        assert (await federation.assume()).code == "AccessDenied"
        issuer.claims = claims | {"preferred_username": None}
        assert await federation.sign_in(Browser(web)) == ""

    run(story)


@pytest.mark.parametrize("overage", OVERAGES)
def test_a_deny_applies_if_the_groups_are_incomplete(run, issuer, overage):  # noqa: F811
    denial = condition(issuer, groups="contractors") | {"Effect": "Deny"}

    async def story(web):
        federation = await stocked(web, issuer)
        await federation.permit(READ, READ | denial)
        assert (await reads(federation), await reads(federation, **overage)) == (200, 403)
        assert f"Statement[1]; {issuer.name}:groups is unknown" in await rejections(web)
        await federation.trust({}, denial)
        assert (await federation.assume(**overage)).code == "AccessDenied"
        assert "groups is unknown, because" in await rejections(web)

    run(story)


@pytest.mark.parametrize("overage", OVERAGES)
def test_a_provider_in_the_settings_misses_no_deny(start, issuer, overage):  # noqa: F811
    denial = {"ForAnyValue:StringEquals": {"jwt:groups": "contractors"}}

    async def story():
        async with start() as web:
            everything = {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}
            await define(
                web, "staff", everything, everything | {"Effect": "Deny", "Condition": denial}
            )
            tokens = (issuer.token(web, policy="staff", **more) for more in ({}, overage))
            assert [await writes(web, await assume(web, one)) for one in tokens] == [True, False]
        async with start(CLAIM_NAME="groups") as web:
            assert b"as incomplete" in (await assume(web, issuer.token(web, **overage))).body
        async with start(CLAIM_NAME="groups", CLAIM_USERINFO="on") as web:
            issuer.user_info["access"] = {"sub": "job", "groups": ["staff"]}
            token = issuer.token(web, **overage)
            assert await writes(web, await assume(web, token, WebIdentityAccessToken="access"))

    asyncio.run(story())


@pytest.mark.parametrize("name", ["guard", "writeonly"])
def test_a_policy_that_a_start_has_removed_is_not_skipped(start, issuer, name):  # noqa: F811
    """The second name replaces a built-in policy."""
    right = setup_of({"policies": {name: policy(allow("box/kept", Effect="Deny"))}})
    truncated = {"buckets": {"box": {}}}

    def sign_in(web, *names):
        return assume(web, issuer.token(web, policy=["readwrite", "some group", *names]))

    async def story():
        async with start(setup=right) as web:
            old = await sign_in(web, name)
        async with start(setup=setup_of(truncated)) as web:
            assert not await writes(web, old, "kept")
            assert (await sign_in(web, name)).code == "AccessDenied"
            assert f"names the policy {name}, which was missing" in await rejections(web)
            assert await writes(web, await sign_in(web, name.upper()))
        async with start(setup=right) as web:
            for session in (old, await sign_in(web, name)):
                assert [await writes(web, session, key) for key in ("k", "kept")] == [True, False]
        async with start(setup=setup_of(truncated)) as web:
            await apply(web, truncated)
            assert not await writes(web, old)
            assert await writes(web, await sign_in(web, name), "kept")

    asyncio.run(story())


@pytest.mark.parametrize(("in_url", "in_key"), [("/", ""), ("", "/")])
def test_a_final_slash_is_optional_in_condition_keys(run, issuer, in_url, in_key):  # noqa: F811
    issuer.url += in_url
    prefix = f"{issuer.name}{in_key}:"
    denial = {"Effect": "Deny", "Condition": {"StringEquals": {f"{prefix}groups": "guests"}}}

    async def story(web):
        federation = await stocked(web, issuer)
        home = READ | {"Resource": f"arn:aws:s3:::box/${{{prefix}sub}}/*"}
        await federation.permit(home, READ | denial)
        for claims, status in (({}, 200), ({"groups": ["guests"]}, 403), (OVERAGES[0], 403)):
            assert await reads(federation, "ann/k", sub="ann", **claims) == status
        await federation.trust({}, denial)
        assert [(await federation.assume(groups=[one])).status for one in ("staff", "guests")] == [
            200,
            403,
        ]

    run(story)


def test_an_allow_that_needs_an_unknown_claim_is_explained(run, issuer):  # noqa: F811
    async def story(web):
        federation = await stocked(web, issuer)
        await federation.permit(READ | {"Resource": f"arn:aws:s3:::box/${{{issuer.name}:team}}/*"})
        assert await reads(federation, "ann/k", **OVERAGES[0]) == 403
        assert "is unknown" not in await rejections(web)
        assert await reads(federation, "ann/k", _claim_names={"team": "src1"}) == 403
        assert f"{issuer.name}:team is unknown" in await rejections(web)

    run(story)


def test_a_shared_secret_is_named_even_if_the_issuer_has_no_keys(run, issuer):  # noqa: F811
    async def story(web):
        federation = await Federation.create(web, issuer)
        issuer.status = 404
        answer = await federation.send(sign({"iss": issuer.url}, "s" * 40, "HS256"))
        assert answer.code == "InvalidIdentityToken"
        assert (await federation.assume()).code == "IDPCommunicationError"
        listed = await rejections(web)
        assert "shared secret (HS256)" in listed
        assert "Cannot fetch the keys" in listed

    run(story)


def test_a_role_arn_that_selects_another_provider_is_named(start, issuer):  # noqa: F811
    second = {
        "CONFIG_URL_APP": f"{issuer.url}/.well-known/openid-configuration",
        "CLIENT_ID_APP": CLIENT,
        "ROLE_POLICY_APP": "readwrite",
    }

    async def story():
        async with start(**second) as web:
            token = issuer.token(web, aud=CLIENT)
            for arn in ("", ROLE["RoleArn"][:-1]):
                assert (
                    f"Send the RoleArn {ROLE['RoleArn']}".encode()
                    in (await assume(web, token, RoleArn=arn)).body
                )
            assert await writes(web, await assume(web, token, **ROLE))
            assert b"Omit RoleArn" in (await assume(web, issuer.token(web), **ROLE)).body

    asyncio.run(story())


async def rejections(web):
    return unescape((await Iam(web).do("ListRefusedRequests")).body.decode())


def test_the_administrator_sees_the_claim_that_did_not_match(run, issuer):  # noqa: F811
    async def story(web):
        federation = await stocked(web, issuer)
        await federation.trust(condition(issuer, sub="repo:me/site"))
        assert b"repo:me/site" not in (await federation.assume(sub=GITHUB_SUB)).body
        await federation.assume(aud="elsewhere")
        await federation.assume(iss="https://other.example:443")
        listed = await rejections(web)
        assert f"tests for 'repo:me/site', but {issuer.name}:sub is '{GITHUB_SUB}'" in listed
        assert "Its aud is 'elsewhere'" in listed
        assert "Its iss is 'https://other.example:443'" in listed

    run(story)


def test_a_failed_sign_in_logs_its_reason(run, issuer):  # noqa: F811
    async def story(web):
        federation = await stocked(web, issuer)
        await federation.trust(condition(issuer, groups="staff"))
        with capture_logs() as events:
            assert await federation.sign_in(Browser(web)) == "OpenIdNoRole"
            issuer.secret = "another"
            assert await federation.sign_in(Browser(web)) == "OpenIdFailed"
        no_role, bad_client = (one["reason"] for one in events if one["event"] == "sign_in_refused")
        assert "groups is absent" in no_role
        assert "invalid_client: The secret has expired." in bad_client

    run(story)


@pytest.mark.parametrize(
    "host", ["https://id.example", "http://id.example", "https://id.example:80", "https://[::1]"]
)
def test_the_host_header_has_no_default_port(host):
    assert Endpoint.of(f"{host}/token").host_header == host.partition("://")[2]
