"""Sign-in through the OIDC providers of the settings, and STS in MinIO's dialect."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import datetime
from urllib.parse import parse_qsl, urljoin, urlsplit

import anyio
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from objstore.api.minio import app
from objstore.minio_takeover.translation import translate
from objstore.model.instant import MS_PER_DAY
from objstore.policy.minio import substitute_name
from objstore.s3.syntax.dates import iso_date
from objstore.server.node import open_node
from tests.http.conftest import Clock, Web, settings_for
from tests.http.test_access_logs import Actor, enable_as, expect_delivery, expect_denial
from tests.kit.clients.browser import Browser
from tests.kit.clients.iam import ROOT, Iam, Session
from tests.kit.clients.issuer import running_issuer
from tests.kit.clients.minio_admin import Admin, allow, cheap_key, deny, policy
from tests.kit.clients.oidc import Federation

ROLE = {"RoleArn": "arn:minio:iam:::role/nOybJqMNzNmroqEKq5D0EUsRZw0"}
"""What MinIO derives from `CLIENT`."""
CLIENT = "minio-client-app"
ALL = ["arn:aws:s3:::*"]


@pytest.fixture
def issuer():
    with running_issuer() as one:
        one.clock = Clock()
        yield one


@pytest.fixture
def start(tmp_path, issuer):
    """Start a node with variables; those of OIDC are given without their prefix."""

    @asynccontextmanager
    async def started(only_issuer="", setup=None, **variables):
        given = {
            "CONFIG_URL": f"{issuer.url}/.well-known/openid-configuration",
            "CLIENT_ID": "store",
            **variables,
        }
        environ = {
            name if "MINIO" in name else f"MINIO_IDENTITY_OPENID_{name}": given[name]
            for name in given
        }
        environ |= {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}
        access = translate([str(tmp_path)], {}, environ).settings.access
        providers = tuple(replace(one, issuer=only_issuer) for one in access.oidc_providers)
        settings = replace(
            settings_for(tmp_path / "data"), access=replace(access, oidc_providers=providers)
        )
        settings = replace(
            settings, s3=replace(settings.s3, minio_dialect=True, access_log_flush_s=0.02)
        )
        async with open_node(settings, clock=issuer.clock, setup=setup) as node:
            yield Web(node, issuer.clock, *ROOT)

    return started


async def assume(web, token, **more):
    return await Iam(web, None).send("AssumeRoleWithWebIdentity", WebIdentityToken=token, **more)


async def writes(web, answer, key="k"):
    assert answer.status == 200, answer.body
    return (await Session(web, answer).ask("PUT", f"/box/{key}")).status == 200


async def define(web, name, *statements):
    document = json.dumps(policy(*statements))
    return (await Iam(web).do("CreatePolicy", PolicyName=name, PolicyDocument=document)).element(
        "Arn"
    )


def lifetime_s(web, answer):
    return (datetime.fromisoformat(answer.element("Expiration")) - web.moment).total_seconds()


def test_a_claim_names_the_policies_and_fills_their_variables(start, issuer):
    async def story():
        async with start() as web:
            home = await define(
                web, "home", allow("s3:*", Resource="arn:aws:s3:::box/${jwt:email}*")
            )
            is_guest = {"ForAnyValue:StringEquals": {"jwt:groups": "guests"}}
            await define(web, "guard", deny("s3:*", Resource=ALL, Condition=is_guest))
            for claim in ("home, guard", ["other", 1, "guard,home"]):
                claims = {"policy": claim, "email": "ann", "iss": "http://elsewhere"}
                ann = await assume(web, issuer.token(web, **claims))
                assert [await writes(web, ann, key) for key in ("ann", "bob")] == [True, False]
                too_many = [str(3**number) for number in range(150)]
                for change in (
                    {"groups": ["a", "guests"]},
                    {"groups": too_many},
                    {"email": ""},
                    {"email": "*"},
                ):
                    assert not await writes(
                        web, await assume(web, issuer.token(web, **claims | change)), "ann"
                    )
            for claim in (
                None,
                "",
                "HOME",
                "/home",
                "AdministratorAccess",
                {"home": 1},
                [["home"]],
            ):
                assert (await assume(web, issuer.token(web, policy=claim))).code == "AccessDenied"
            await Iam(web).do("DeletePolicy", PolicyArn=home)
            assert not await writes(web, ann, "ann")

    anyio.run(story)


def test_only_valid_tokens_of_the_client_get_its_role(start, issuer):
    async def story():
        async with start(issuer.url, CLIENT_ID=CLIENT, ROLE_POLICY="writeonly,late") as web:
            token = issuer.token(web, aud="account", azp=CLIENT, policy="readwrite")
            assert (await assume(web, token, **ROLE)).code == "AccessDenied"
            await define(web, "late", deny("s3:DeleteObject", Resource=ALL))
            answer = await Iam(web, None).send("AssumeRoleWithClientGrants", Token=token, **ROLE)
            assert await writes(web, answer)
            assert (await Session(web, answer).ask("GET", "/box/k")).status == 403
            for arn in ("", ROLE["RoleArn"] + "x"):
                assert (await assume(web, token, RoleArn=arn)).code == "ValidationError"
            foreign = {"key": ec.generate_private_key(ec.SECP256R1())}
            for change in (
                foreign,
                {"aud": "other"},
                {"aud": [], "azp": CLIENT},
                {"sub": ""},
                {"exp": 1},
                {"iat": 2**32},
                {"iss": "x"},
            ):
                assert (
                    await assume(web, issuer.token(web, **{"aud": CLIENT} | change), **ROLE)
                ).status == 400
            assert (await (await Federation.create(web, issuer)).assume()).status == 200

    anyio.run(story)


def test_sessions_keep_their_limits(start, issuer):
    async def story():
        async with start(MINIO_STS_DURATION="48h") as web:
            arn = await define(web, "admin", allow("*", Resource="*"))
            token = issuer.token(web, policy="admin", exp=web.clock.now() // 1000 + 60)
            for asked, granted in (("", 60), ("86400", 86_400), ("604800", 172_800)):
                assert lifetime_s(web, await assume(web, token, DurationSeconds=asked)) == granted
            answer = await assume(
                web, token, Policy=json.dumps(policy(allow("iam:*", Resource="*")))
            )
            assert not await writes(web, answer)
            session = Session(web, answer)
            iam = Iam(web, (*session.keys, session.token))
            await iam.do("GetPolicy", PolicyArn=arn)
            assert (await iam.send("DeletePolicy", PolicyArn=arn)).code == "AccessDenied"
            assert (await iam.send("CreateAccessKey")).status in {400, 403}

    anyio.run(story)


def test_a_claim_finds_a_policy_that_an_import_has_renamed(start, issuer):
    async def story():
        async with start() as web:
            await define(web, substitute_name("Data Team"), deny("s3:PutObject", Resource=ALL))
            for name, may_write in (("Data Team", False), ("Data:Team", True)):
                answer = await assume(web, issuer.token(web, policy=["readwrite", name]))
                assert await writes(web, answer) == may_write

    anyio.run(story)


def test_changed_or_removed_variables_end_the_access(start, issuer):
    async def story():
        async with start() as web:
            answer = await assume(web, issuer.token(web, policy="readwrite"))
        for change in (
            {"DISPLAY_NAME": "x"},
            {"CONFIG_URL": "", "CLIENT_ID": ""},
            {"CLAIM_NAME": "x"},
            {"CLIENT_SECRET": "x"},
        ):
            async with start(**change) as web:
                assert await writes(web, answer) == ("DISPLAY_NAME" in change)

    anyio.run(story)


def test_a_saved_configuration_follows_the_policies_of_its_author(start, issuer):
    async def story():
        async with start() as web:
            await web.ask("PUT", "/logs")
            arn = await define(web, "admin", allow("s3:*", Resource=ALL))
            session = Session(web, await assume(web, issuer.token(web, policy="admin")))
            assert (await enable_as(Actor(web, (*session.keys, session.token)))).status == 200
            await expect_delivery(web, "first")
            await Iam(web).do("DeletePolicy", PolicyArn=arn)
            await expect_denial(web, "oidc:user/job")

    anyio.run(story)


def test_userinfo_adds_claims_of_the_same_user(start, issuer):
    issuer.user_info = {sub: {"sub": sub, "policy": "readwrite"} for sub in ("job", "other")}

    async def story():
        async with start(CLAIM_USERINFO="on") as web:
            assert await writes(
                web, await assume(web, issuer.token(web), WebIdentityAccessToken="job")
            )
            token = issuer.token(web, policy="readonly")
            assert not await writes(web, await assume(web, token, WebIdentityAccessToken="job"))
            for wrong in ("", "other", "unknown", "job\r\nA: b"):
                assert (
                    await assume(web, token, WebIdentityAccessToken=wrong)
                ).code == "InvalidIdentityToken"

    anyio.run(story)


def test_the_console_uses_the_redirect_uri_of_minio(start, issuer):
    issuer.secret, page = "secret", "http://127.0.0.1:9001/"

    async def sign_in(browser):
        (offer,) = json.loads((await browser.ask("GET", "/session")).body)["issuers"]
        query = (("issuer", offer["id"]), ("page", page))
        answer = await browser.ask("GET", "/session/openid/start", query=query)
        asked = dict(parse_qsl(urlsplit(answer.headers["location"]).query))
        assert (asked["redirect_uri"], asked["scope"]) == (f"{page}oauth_callback", "openid groups")
        url = issuer.send_back(asked)[1]["Location"]
        while (parts := urlsplit(url)).query:
            answer = await browser.ask("GET", parts.path, (), query=tuple(parse_qsl(parts.query)))
            url = urljoin(url, answer.headers["location"])
        return url

    async def story():
        async with start(CLIENT_SECRET="secret", SCOPES="openid,groups") as web:
            browser = Browser(web)
            assert await sign_in(browser) == f"{page}#/?problem=OpenIdNoRole"
            issuer.claims = {"policy": "writeonly"}
            assert await sign_in(browser) == f"{page}#/"
            assert [(await browser.ask(verb, "/s3/box/k")).status for verb in ("PUT", "GET")] == [
                200,
                403,
            ]

    anyio.run(story)


def test_assume_role_is_lenient_only_in_the_dialect(start, run):
    loose = {
        "ID": "",
        "statement": [{"effect": "Allow", "action": "s3:GetObject", "resource": ALL}],
    }
    cases = [
        ({"DurationSeconds": "604800"}, True),
        ({"RoleArn": "arn:xxx:xxx"}, True),
        ({"RoleArn": "arn:xxx:xxx", "RoleSessionName": "Ann B\x01"}, True),
        ({"Policy": ""}, True),
        ({"Policy": json.dumps(loose)}, False),
        ({"Policy": json.dumps(policy())}, False),
    ]

    async def lenient():
        async with start() as web:
            sts = Iam(web, service="sts")
            for parameters, may_write in cases:
                assert await writes(web, await sts.send("AssumeRole", **parameters)) == may_write
            assert (await sts.send("AssumeRole", Policy=" ")).status == 400

    async def strict(web):
        for parameters, _ in cases:
            assert (await Iam(web, service="sts").send("AssumeRole", **parameters)).status == 400

    anyio.run(lenient)
    run(strict)


def test_an_unknown_role_selects_the_claim_unless_its_account_has_roles(start, issuer):
    async def story():
        async with start() as web:
            token = issuer.token(web, policy="readwrite")
            account = (await Iam(web, service="sts").do("GetCallerIdentity")).element("Account")
            own = f"arn:aws:iam::{account}:role/typo"
            assert await writes(web, await assume(web, token, RoleArn=own))
            await Federation.create(web, issuer)
            assert (await assume(web, token, RoleArn=own, RoleSessionName="job")).status == 403
            for arn in ("arn:minio:iam:::role/dummy-internal", "arn:aws:iam::123456789012:role/x"):
                assert await writes(web, await assume(web, token, RoleArn=arn))

    anyio.run(story)


@pytest.fixture
def sign_in(issuer, monkeypatch):
    """Return the clients of a new session, for MinIO's admin API and for IAM."""
    monkeypatch.setattr(app, "derive_key", cheap_key)

    async def signed_in(web, limit="", **claims):
        session = Session(web, await assume(web, issuer.token(web, **claims), Policy=limit))
        return Admin(web.as_user(*session.keys), session.token), Iam(
            web, (*session.keys, session.token)
        )

    return signed_in


def test_a_key_outlasts_its_session_and_expires(start, sign_in):
    async def story():
        async with start() as web:
            ann, _ = await sign_in(web, policy="readwrite")
            key = await ann.service_account("key")
            too_late = iso_date(web.clock.at + 366 * MS_PER_DAY)
            assert (
                await ann.service_account("late", expiration=too_late)
                == "XMinioAdminInvalidArgument"
            )
            assert (
                await ann("update-service-account", {"newExpiration": iso_date(0)}, accessKey="key")
                is None
            )
            web.clock.at += 29 * MS_PER_DAY
            assert await key.s3() == [200, 200]
        for change in ({"CLIENT_SECRET": "x"}, {"CLAIM_NAME": "x"}, {}):
            async with start(**change) as web:
                assert await Admin(web).using("key").s3() == [403 if change else 200] * 2
        web.clock.at += MS_PER_DAY
        async with start(MINIO_STS_DURATION="48h") as web:
            assert await Admin(web).using("key").s3() == [403, 403]
            ann, iam = await sign_in(web, policy="readwrite")
            assert lifetime_s(web, await iam.do("CreateAccessKey")) == 172_800
            assert len((await ann("list-service-accounts"))["accounts"]) == 1

    anyio.run(story)


def test_a_key_has_at_most_the_permissions_of_its_session(start, sign_in):
    everything = policy(allow("*", Resource="*"))

    async def story():
        async with start() as web:
            await define(web, "home", allow("s3:*", Resource="arn:aws:s3:::box/${jwt:email}"))
            await define(web, "admin", allow("*", Resource="*"))
            await define(web, "no-keys", deny("admin:CreateServiceAccount"))
            is_guest = {"ForAnyValue:StringEquals": {"jwt:groups": "guests"}}
            guard = await define(
                web, "guard", deny("s3:PutObject", Resource=ALL, Condition=is_guest)
            )
            for name, claims, statuses in (
                ("own", {}, [200, 200]),
                ("other", {"email": "x"}, [403, 403]),
                ("guest", {"groups": ["guests"]}, [403, 200]),
                ("unknown", {"groups": [str(3**number) for number in range(150)]}, [403, 200]),
            ):
                user, _ = await sign_in(web, **{"policy": "home,guard", "email": "k"} | claims)
                assert await (await user.service_account(name, policy=everything)).s3() == statuses
            change = {"newSecretKey": "another-secret"}
            assert (
                await user("update-service-account", change, accessKey="own")
                == "XMinioAdminInvalidArgument"
            )
            assert (
                await Admin(web)("update-service-account", change, accessKey="own")
                == "AccessDenied"
            )
            assert await user.service_account("roots", targetUser=ROOT[0]) == "AccessDenied"
            await Iam(web).do("DeletePolicy", PolicyArn=guard)
            assert await user.using("guest").s3() == [403, 403]
            admin, _ = await sign_in(web, policy="admin")
            reader = await admin.service_account(
                "reader", policy=policy(allow("s3:Get*", Resource=ALL))
            )
            assert await reader.s3() == [403, 200]
            assert (
                await reader("update-service-account", {"newPolicy": policy()}, accessKey="reader")
                == "AccessDenied"
            )
            assert (
                await (await admin.service_account("parent")).service_account("child")
                == "AccessDenied"
            )
            for limit, names in ((json.dumps(everything), "admin"), ("", "admin,no-keys")):
                user, iam = await sign_in(web, limit, policy=names)
                assert (
                    await user.service_account("denied")
                    == (await iam.send("CreateAccessKey")).code
                    == "AccessDenied"
                )

    anyio.run(story)


def test_its_user_and_administrators_list_and_revoke_a_key(start, sign_in):
    async def story():
        async with start() as web:
            (ann, iam), root = await sign_in(web, policy="readwrite", email="ann"), Admin(web)
            key = await ann.service_account("key")
            info = await root("info-access-key", accessKey="key")
            parent = info["parentUser"]
            for client, query in ((ann, {}), (root, {"all": "true"}), (root, {"users": parent})):
                (listed,) = (await client("list-access-keys-bulk", **query))[parent][
                    "serviceAccounts"
                ]
                (provider,) = await client("idp/openid/list-access-keys-bulk", **query)
                assert provider["users"][0]["serviceAccounts"] == [listed]
            assert (
                await root("list-access-keys-bulk", users="oidc:ann")
                == "XMinioAdminInvalidArgument"
            )
            namesake, other = await sign_in(web, policy="readwrite", email="ann", sub="bob")
            assert await namesake("delete-service-account", accessKey="key") == "AccessDenied"
            assert (await Iam(web).send("CreateUser", UserName="oidc:ann")).status == 400
            assert (
                await root("add-user", {"secretKey": "eight888"}, accessKey="oidc:ann")
                == "AccessDenied"
            )
            await Iam(web).do("CreateAccount", AccountName="tenant")
            tenant = Session(web, await Iam(web).do("CreateAccountKey", AccountName="tenant"))
            for stranger in (other, Iam(web, tenant.keys)):
                assert (await stranger.send("ListAccessKeys", UserName="oidc:*")).status == 403
                assert (
                    await stranger.send("DeleteAccessKey", UserName="oidc:ann", AccessKeyId="key")
                ).status in {403, 404}
            for status, code in (("Inactive", 403), ("Active", 200)):
                await iam.do("UpdateAccessKey", AccessKeyId="key", Status=status)
                assert await key.s3() == [code, code]
                assert (await Iam(web).do("ListAccessKeys", UserName="oidc:*")).element(
                    "Status"
                ) == status
            await Iam(web).do("DeleteAccessKey", UserName="oidc:ann", AccessKeyId="key")
            assert await key.s3() == [403, 403]

    anyio.run(story)
