"""Claims and session tags of OIDC tokens in trust, identity and bucket policies."""

from __future__ import annotations

import hashlib
import json

import pytest

from tests.kit.clients.browser import Browser
from tests.kit.clients.iam import Iam, Session
from tests.kit.clients.issuer import running_issuer
from tests.kit.clients.oidc import Federation, policy

TAGS = "https://aws.amazon.com/tags"
WITH_TAGS = {"Action": ["sts:AssumeRoleWithWebIdentity", "sts:TagSession"]}
READ = {"Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
POD = {"kubernetes.io": {"namespace": "prod", "serviceaccount": {"name": "backup"}}}


def noise(number):
    """Return 64 characters that compress badly."""
    return hashlib.sha256(str(number).encode()).hexdigest()


MANY_GROUPS = ["staff", *map(noise, range(150))]


@pytest.fixture
def issuer():
    with running_issuer() as one:
        yield one


async def reads(federation, key="k", **claims):
    """Return the status of a read with the credentials for a token."""
    answer = await federation.assume(**claims)
    assert answer.status == 200, answer.body
    return (await Session(federation.web, answer).ask("GET", f"/box/{key}")).status


async def stocked(web, issuer, *trust):
    for key in ("k", "ann/k", "ben/k"):
        await web.ask("PUT", f"/box/{key}", body=b"x")
    return await Federation.create(web, issuer, *trust)


@pytest.mark.parametrize(
    ("operator", "name", "value", "claims"),
    [
        ("StringLike", "job_workflow_ref", "me/site/*", {"job_workflow_ref": "me/site/a.yml"}),
        ("NumericGreaterThan", "project_id", "7", {"project_id": 12}),
        ("Bool", "email_verified", "true", {"email_verified": True}),
        ("ForAnyValue:StringEquals", "groups", "staff", {"groups": ["guests", "staff"]}),
        ("StringEquals", "kubernetes.io/serviceaccount/name", "backup", POD),
        ("StringEquals", "cognito:Username", "ann", {"cognito:username": "ann"}),
        ("StringEquals", "oaud", "account", {"aud": "account", "azp": "store"}),
        ("StringEquals", "app_id", "account", {"aud": "account", "azp": "store"}),
    ],
)
def test_a_claim_is_a_condition_key_in_every_policy(run, issuer, operator, name, value, claims):
    """Issuers say more than `sub`, in every JSON type, and a Deny on any of it must fire."""
    condition = {"Condition": {operator: {f"{issuer.name}:{name}": value}}}

    async def story(web):
        federation = await stocked(web, issuer)
        await federation.permit(READ | condition)
        assert (await reads(federation, **claims), await reads(federation)) == (200, 403)
        await federation.permit(READ)
        deny = policy(READ | condition | {"Effect": "Deny", "Principal": "*"})
        assert (await web.ask("PUT", "/box", [("policy", "")], body=deny.encode())).status < 300
        assert (await reads(federation, **claims), await reads(federation)) == (403, 200)
        await federation.trust({}, condition | {"Effect": "Deny"})
        assert (await federation.assume(**claims)).code == "AccessDenied"
        assert (await federation.assume()).status == 200

    run(story)


def test_a_claim_is_a_policy_variable(run, issuer):
    """One role gives each person a folder, and a subject is not a pattern."""

    async def story(web):
        federation = await stocked(web, issuer)
        await federation.permit(READ | {"Resource": f"arn:aws:s3:::box/${{{issuer.name}:sub}}/*"})
        assert await reads(federation, "ann/k", sub="ann") == 200
        assert await reads(federation, "ben/k", sub="ann", SUB="ben") == 403
        assert await reads(federation, "ben/k", sub="*") == 403

    run(story)


@pytest.mark.parametrize(
    "claims", [{"groups": MANY_GROUPS}, {"groups": ["staff"], "Groups": ["other"]}]
)
def test_an_unknown_claim_never_opens_access(run, issuer, claims):
    """A claim that is too large for the session, or ambiguous, is not the same as one that is absent."""
    key = f"{issuer.name}:groups"
    is_staff = {"Condition": {"ForAnyValue:StringEquals": {key: "staff"}}}
    is_absent = {"Condition": {"Null": {key: "true"}}}
    by_default = {"Resource": f"arn:aws:s3:::box/${{{key}, 'ann'}}/*"}
    of_team = {"Condition": {"StringEquals": {f"{issuer.name}:team": "a"}}}

    async def story(web):
        federation = await stocked(web, issuer)
        for statements, status in (
            ([READ, READ | is_staff | {"Effect": "Deny"}], 403),
            ([READ | is_absent], 403),
            ([READ | by_default], 403),
            ([READ | is_staff, READ | of_team], 200),
            ([READ, READ | is_staff | {"Effect": "Deny", "Resource": "arn:aws:s3:::b/*"}], 200),
        ):
            await federation.permit(*statements)
            assert await reads(federation, "ann/k", team="a", **claims) == status, statements
        await federation.trust({}, is_staff | {"Effect": "Deny"})
        assert (await federation.assume(**claims)).code == "AccessDenied"

    run(story)


def test_the_console_works_with_an_unknown_claim(run, issuer):
    """The menu evaluates policies too, and must not fail for a person with many groups."""
    is_staff = {"Condition": {"ForAnyValue:StringEquals": {f"{issuer.name}:groups": "staff"}}}
    issuer.claims = {"groups": MANY_GROUPS}

    async def story(web):
        federation, browser = await stocked(web, issuer), Browser(web)
        await federation.permit({"Action": "*", "Resource": "*"} | is_staff)
        answer = await Session(web, await federation.assume(**issuer.claims)).ask("GET", "/box/k")
        assert (answer.status, answer.code) == (403, "AccessDenied")
        assert await federation.sign_in(browser) == ""
        assert (await browser.ask("GET", "/session")).status == 200

    run(story)


def test_session_tags_come_from_the_token_alone(run, issuer):
    """The request is not signed: its own Tags parameter must not satisfy a trust policy."""
    nested = {TAGS: {"principal_tags": {"Team": ["ann"]}}}

    async def story(web):
        federation = await stocked(web, issuer)
        await federation.permit(READ | {"Resource": "arn:aws:s3:::box/${aws:PrincipalTag/team}/*"})
        assert "sts:TagSession" in (await federation.assume(**nested)).element("Message")
        await federation.trust(
            WITH_TAGS | {"Condition": {"StringEquals": {"aws:RequestTag/Team": "ann"}}}
        )
        for claims in (nested, {f"{TAGS}/principal_tags/Team": "ann"}):
            assert await reads(federation, "ann/k", **claims) == 200
            assert await reads(federation, "ben/k", **claims) == 403
        forged = {"Tags.member.1.Key": "Team", "Tags.member.1.Value": "ann"}
        assert (await federation.send(issuer.token(web), **forged)).code == "AccessDenied"
        for bad in (
            {"Team": ["ann", "ben"]},
            {"Team": "ann", "team": "b"},
            {"Team": "a" * 257},
            [],
        ):
            answer = await federation.assume(**{TAGS: {"principal_tags": bad}})
            assert answer.code == "InvalidIdentityToken", bad

    run(story)


@pytest.mark.parametrize(
    "action", ["DeleteOpenIDConnectProvider", "RemoveClientIDFromOpenIDConnectProvider"]
)
def test_sessions_end_with_their_provider(run, issuer, action):
    """So do chained and console sessions. Transitive tags pass along the chain; claims do not."""
    claims = {TAGS: {"principal_tags": {"Team": "ann"}, "transitive_tag_keys": ["Team"]}}

    async def story(web):
        federation, browser = await stocked(web, issuer, WITH_TAGS), Browser(web)
        await federation.permit(READ, {"Action": "sts:*", "Resource": "*"})
        trust = policy(
            {
                "Principal": {"AWS": federation.role},
                "Action": ["sts:AssumeRole", "sts:TagSession"],
            }
        )
        made = await federation.iam.do(
            "CreateRole", RoleName="next", AssumeRolePolicyDocument=trust
        )
        own = READ | {"Resource": "arn:aws:s3:::box/${aws:PrincipalTag/team}/*"}
        own["Condition"] = {"Null": {f"{issuer.name}:sub": "true"}}
        await federation.iam.do(
            "PutRolePolicy", RoleName="next", PolicyName="p", PolicyDocument=policy(own)
        )
        first = Session(web, await federation.assume(**claims))
        sts = Iam(web, (*first.keys, first.token), "sts")
        second = Session(
            web, await sts.do("AssumeRole", RoleArn=made.element("Arn"), RoleSessionName="next")
        )
        assert await federation.sign_in(browser) == ""

        async def statuses():
            answers = [await one.ask("GET", "/box/ann/k") for one in (first, second)]
            return [answer.status for answer in (*answers, await browser.ask("GET", "/s3/box/k"))]

        assert await statuses() == [200, 200, 200]
        await federation.iam.do(
            action, OpenIDConnectProviderArn=federation.provider, ClientID="store"
        )
        assert await statuses() == [403, 403, 401]
        if action == "DeleteOpenIDConnectProvider":
            web.clock.at += 1
            await federation.register()
        else:
            again = {"OpenIDConnectProviderArn": federation.provider, "ClientID": "store"}
            await federation.iam.do("AddClientIDToOpenIDConnectProvider", **again)
        assert await statuses() == [403, 403, 401]
        renewed = Session(web, await federation.assume(**claims))
        assert (await renewed.ask("GET", "/box/ann/k")).status == 200

    run(story)


def test_credentials_are_usable_or_refused(run, issuer):
    """Browsers drop a cookie above 4,096 bytes without a word, and S3 refuses long headers."""

    async def story(web):
        federation = await stocked(web, issuer, WITH_TAGS)
        await federation.permit(READ)
        await federation.trust(
            WITH_TAGS
            | {"Condition": {"ForAnyValue:StringEquals": {f"{issuer.name}:groups": "staff"}}}
        )
        problems, codes = set(), set()
        for count in (0, 5, 10, 15, 20, 25, 30, 40, 50):
            tags = {f"tag{number}": noise(number) * 2 for number in range(count)}
            issuer.claims = {"groups": MANY_GROUPS[:100], TAGS: {"principal_tags": tags}}
            browser = Browser(web)
            problems.add(problem := await federation.sign_in(browser))
            if not problem:
                assert max(len(name + text) for name, text in browser.cookies.items()) < 4050
                assert json.loads((await browser.ask("GET", "/session")).body)["signed_in"]
            codes.add(code := (await federation.assume(**issuer.claims)).code)
            assert code or await reads(federation, **issuer.claims) == 200
        assert (problems, codes) == ({"", "OpenIdFailed"}, {"", "PackedPolicyTooLarge"})

    run(story)


def test_providers_cannot_share_condition_keys(run):
    """Claims can contain colons, and an issuer called `aws` could send a claim `SourceIp`."""

    async def story(web):
        iam = Iam(web)
        await iam.do("CreateOpenIDConnectProvider", Url="https://id.example/realms/a")
        await iam.do("CreateOpenIDConnectProvider", Url="https://id.example/realms/b:c")
        for name in ("AWS", "s3", "sts", "id.example/realms/a:x", "id.example/realms/b"):
            answer = await iam.send("CreateOpenIDConnectProvider", Url=f"https://{name}")
            assert answer.code == "InvalidInput", name
        for name in ("id.example", "id.example:8443", "id.example/realms/ab"):
            await iam.do("CreateOpenIDConnectProvider", Url=f"https://{name}")

    run(story)
