"""The console's operations on access keys and passwords: they allow what `mc` allows, and predict their own outcome."""

from __future__ import annotations

import json

import anyio
import pytest

from objstore.api.minio import app
from objstore.iam.bucket_permissions import bucket_of, bucket_permissions
from objstore.s3.syntax.dates import iso_date
from tests.http.test_audit_log import audited
from tests.http.test_ldap import slapd, story
from tests.http.test_oidc_settings import issuer, sign_in, start
from tests.http.test_setup_file import apply
from tests.kit.clients.actor import Actor, allow, deny, policy
from tests.kit.clients.browser import ANN, Browser
from tests.kit.clients.minio_admin import SECRET, Admin, cheap_key

__all__ = ["audited", "issuer", "sign_in", "slapd", "start", "story"]

HOUR_MS = 3_600_000
EVERYTHING = policy(allow("*"))
OWN_KEYS = allow("iam:*AccessKey*", "arn:aws:iam::*:user/${aws:username}")
READ_BOX = bucket_permissions(["box"], may_write=False)


@pytest.fixture(autouse=True)
def _without_argon2(monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)


def mc(actor):
    return Admin(actor.web.as_user(*actor.keys[:2]), *actor.keys[2:])


async def named_user(root, name, *statements):
    """Create a user as `mc admin user add` does."""
    await mc(root).user(name, *statements)
    return Actor(root.web, (name, SECRET))


async def new_key(actor, **settings):
    made = await actor.do("service-accounts", **settings)
    return Actor(actor.web, (made["access_key"], made["secret_key"]))


async def listed(actor, **query):
    status, page = await actor.api("GET", "access-keys", **query)
    assert status in {200, 403}, page
    return {key["access_key"]: key for key in page.get("keys", ())}


async def change(actor, key, **settings):
    return (await actor.api("PUT", "service-accounts", {"access_key": key, **settings}))[0]


async def options(actor, **query):
    return (await actor.api("GET", "access-keys/options", **query))[1]


async def by_name(root):
    return await named_user(root, "bob")


async def by_name_with_allow(root):
    return await named_user(root, "bob", OWN_KEYS)


async def by_name_with_deny(root):
    return await named_user(root, "bob", OWN_KEYS, deny("admin:*ServiceAccount"))


async def iam_user(root):
    return await root.user("bob")


async def iam_user_with_allow(root):
    return await root.user("bob", OWN_KEYS)


async def minio_administrator(root):
    await named_user(root, "bob")
    return await named_user(root, "eve", allow("admin:*ServiceAccount*"))


async def service_account(root):
    return await new_key(await named_user(root, "bob", allow("*")))


async def restricted_service_account(root):
    return await new_key(await named_user(root, "bob", allow("*")), policy=EVERYTHING)


async def session(root):
    return await (await named_user(root, "bob", allow("*"))).session("GetSessionToken")


@pytest.mark.parametrize(
    ("kind", "allowed"),
    [
        (by_name, {"list", "create", "delete"}),
        (by_name_with_allow, {"list", "create", "rename", "widen", "delete"}),
        (by_name_with_deny, {"list"}),
        (iam_user, set()),
        (iam_user_with_allow, {"list", "create", "rename", "widen", "delete"}),
        (minio_administrator, {"list", "create", "rename", "widen", "delete"}),
        (service_account, {"list"}),
        (restricted_service_account, {"list"}),
        (session, {"list"}),
    ],
)
def test_the_console_offers_and_allows_what_mc_allows(run, kind, allowed):
    def succeeded(**outcomes):
        return {name for name, is_allowed in outcomes.items() if is_allowed}

    @run
    async def _(web):
        root = Actor(web)
        caller = await kind(root)
        one, other = [(await new_key(root, user="bob", policy=READ_BOX)).keys[0] for _ in range(2)]
        row, ask = (await listed(caller, user="bob")).get(one, {}), mc(caller)
        offered = succeeded(
            list=row,
            create=(await options(caller, user="bob"))["may_create_service_account"],
            rename=row.get("may_update"),
            widen=row.get("may_restrict"),
            delete=row.get("may_delete"),
        )
        in_console = succeeded(
            list=row,
            create=(await caller.api("POST", "service-accounts", {"user": "bob"}))[0] == 200,
            rename=await change(caller, one, name="new") == 200,
            widen=await change(caller, one, policy="") == 200,
            delete=(await caller.api("DELETE", "service-accounts", access_key=one))[0] == 200,
        )
        with_mc = succeeded(
            list=await ask("list-service-accounts", user="bob") != "AccessDenied",
            create=await ask.service_account("new", targetUser="bob") != "AccessDenied",
            rename=not await ask("update-service-account", {"newName": "new"}, accessKey=other),
            widen=not await ask("update-service-account", {"newPolicy": {}}, accessKey=other),
            delete=not await ask("delete-service-account", accessKey=other),
        )
        assert offered == in_console == with_mc == allowed


def test_a_key_is_restricted_deactivated_and_expires(run):
    @run
    async def _(web):
        root = Actor(web)
        expires = iso_date(web.clock.at // 1000 * 1000 + HOUR_MS)
        key = await new_key(root, name="gallery", expires=expires)
        name = key.keys[0]

        async def state():
            row = (await listed(root))[name]
            return row["status"], row["bucket"], await mc(key).s3()

        assert await state() == ("active", "", [200, 200])
        assert await change(root, name, policy=READ_BOX) == 200
        assert await state() == ("active", "box", [403, 200])
        assert await change(key, name, policy="") == 403
        for invalid in ({"policy": "{}"}, {"policy": "null"}, {"expires": "2001-01-01T00:00:00Z"}):
            assert await change(root, name, **invalid) == 400
        assert await mc(root)("update-service-account", {"newPolicy": None}, accessKey=name) is None
        assert await change(root, name, status="inactive") == 200
        assert await state() == ("inactive", "box", [403, 403])
        assert await change(root, name, status="active") == 200
        web.clock.at += HOUR_MS
        assert await state() == ("expired", "box", [403, 403])
        assert await change(root, name, expires=iso_date(0), policy="") == 200
        assert await state() == ("active", "", [200, 200])
        assert (await listed(root))[name]["name"] == "gallery"


def test_only_unrestricted_root_sees_the_keys_of_other_accounts(run):
    @run
    async def _(web):
        root, tenant = Actor(web), Actor(web, tuple(ANN.values()))
        bob, admin = await named_user(root, "bob"), await root.user("admin", allow("*"))
        bobs, tenants = (await new_key(bob)).keys[0], (await new_key(tenant)).keys[0]
        limited = await new_key(root, policy=EVERYTHING)
        await mc(root)("set-user-status", accessKey="bob", status="disabled")
        rows = await listed(root, is_all="true")
        assert [
            (rows[key]["kind"], rows[key]["status"]) for key in (root.keys[0], "bob", bobs)
        ] == [
            ("configured", "active"),
            ("iam", "inactive"),
            ("service-account", "suspended"),
        ]
        assert not any(rows[key]["may_delete"] for key in (root.keys[0], tenants))
        assert set(await listed(tenant, is_all="true")) == {tenant.keys[0], tenants}
        assert set(await listed(admin, is_all="true")) == {admin.keys[0], "bob", bobs}
        assert tenants not in await listed(limited, is_all="true")
        assert set(await listed(root, is_all="true", find="BOB")) == {"bob", bobs}
        paged, after = [], ""
        while after is not None:
            page = (await root.api("GET", "access-keys", is_all="true", limit="2", after=after))[1]
            paged, after = paged + page["keys"], page["next"]
        assert paged == list(rows.values())


def test_a_password_change_needs_the_old_one_and_ends_its_sessions(run):
    async def attempt(actor, current=SECRET, new="another-password"):
        return (await actor.api("PUT", "password", {"current": current, "new": new}))[0]

    @run
    async def _(web):
        root, browser = Actor(web), Browser(web)
        bob = await named_user(root, "bob", allow("s3:*"))
        admin = await named_user(root, "admin", allow("*"))
        denied = await named_user(root, "carl", deny("admin:CreateUser"))
        others = [root, denied, await root.user("dora", allow("*")), await new_key(admin)]
        for actor in (*others, await admin.session("GetSessionToken")):
            assert not (await options(actor))["may_change_password"]
            assert await attempt(actor) == 403
        key = await new_key(bob)
        await browser.sign_in({"access_key": "bob", "secret_key": SECRET})
        assert (await options(bob))["may_change_password"]
        assert await attempt(bob, current="wrong") == 403
        assert [await attempt(bob, new=new) for new in ("short", "ends with a space ")] == [400] * 2
        assert await attempt(bob) == 200
        assert (await browser.api("GET", "access-keys"))[0] == 401
        assert await mc(bob).s3() == [403, 403]
        assert await mc(Actor(web, ("bob", "another-password"))).s3() == [200, 200]
        assert await mc(key).s3() == [200, 200]


def test_keys_of_the_setup_file_are_marked(run):
    @run
    async def _(web):
        root, secret = Actor(web), {"secret_key": {"env": SECRET}}
        keys = {"declared": {"user": "bob", **secret}}
        await apply(web, {"users": {"bob": secret}, "service_accounts": keys})
        own = (await new_key(root, user="bob")).keys[0]
        marks = {name: row["is_declared"] for name, row in (await listed(root, user="bob")).items()}
        assert marks == {"bob": True, "declared": True, own: False}


def test_the_audit_log_has_the_changes_without_their_secrets(audited):
    keys = []

    async def play(web):
        bob = await named_user(Actor(web), "bob")
        keys.extend((await new_key(bob)).keys)
        await options(bob)
        await bob.api("PUT", "password", {"current": SECRET, "new": "another-password"})

    lines = audited(play)
    text = json.dumps(lines)
    assert keys[0] in text
    assert not [secret for secret in (keys[1], SECRET, "another-password") if secret in text]
    assert lines[-1]["action"] == "iam:UpdateAccessKey"
    assert "deny" not in [line.get("decision") for line in lines]


async def check_external_user(root, user, limited, owner_kind):
    """The user manages its keys without an Allow, its keys and restricted sessions cannot, and root revokes them."""
    offered = await options(user)
    assert [name for name in offered if name.startswith("may_") and offered[name]] == [
        "may_create_service_account"
    ]
    key = await new_key(user, name="app", policy=READ_BOX)
    name = key.keys[0]
    (row,) = (await listed(user)).values()
    assert (row["name"], row["owner_kind"], row["may_restrict"]) == ("app", owner_kind, True)
    for other in (key, limited):
        assert not (await options(other))["may_create_service_account"]
        assert (await other.api("POST", "service-accounts", {}))[0] == 403
        assert await change(other, name, policy="") == 403
    assert await change(user, name, policy="") == 200
    assert await mc(key).s3() == [200, 200]
    row = (await listed(root, is_all="true", find=f"{owner_kind}:"))[name]
    assert row["may_restrict"] == (await change(root, name, policy=READ_BOX) == 200)
    assert (await root.api("DELETE", "service-accounts", access_key=name))[0] == 200
    assert await listed(user) == {}


def test_keys_of_an_ldap_user(story):
    @story
    async def _(root):
        sessions = [await root.sign_in("alice", **more) for more in ({}, {"Policy": EVERYTHING})]
        actors = [
            Actor(root.web, (web.client.access_key, web.client.secret_key, web.token))
            for web in (one.web for one in sessions)
        ]
        await check_external_user(Actor(root.web), *actors, "ldap")


def test_keys_of_an_oidc_user(start, sign_in):
    async def play():
        async with start() as web:
            sessions = [await sign_in(web, limit, policy="readwrite") for limit in ("", EVERYTHING)]
            user, limited = (Actor(web, iam.keys) for _, iam in sessions)
            assert (await options(user))["lifetime_s_max"]
            await check_external_user(Actor(web), user, limited, "oidc")

    anyio.run(play)


def test_the_permissions_of_one_bucket(run):
    """They cover objects, and nothing that destroys versions or opens the bucket."""

    @run
    async def _(web):
        root = Actor(web)
        await root.s3("PUT", "/box/k")
        found = (await root.api("GET", "bucket-permissions", bucket="box"))[1]
        assert found["exists"]
        assert not (await root.api("GET", "bucket-permissions", bucket="b*"))[1]["exists"]
        assert [bucket_of(found[name]) for name in ("read", "write")] == [
            ("box", False),
            ("box", True),
        ]
        app_user = await root.user("app", *json.loads(found["write"])["Statement"])
        for method, path, query, headers, status in (
            ("GET", "/box", [("uploads", "")], [], 200),
            ("GET", "/box/k", [("acl", "")], [], 200),
            ("GET", "/box/k", [("attributes", "")], [("x-amz-object-attributes", "ETag")], 200),
            ("GET", "/box/k", [("tagging", ""), ("versionId", "null")], [], 200),
            ("DELETE", "/box/k", [("tagging", "")], [], 204),
            ("PUT", "/box/k", [], [("x-amz-acl", "private")], 200),
            ("PUT", "/box/k", [], [("x-amz-acl", "public-read")], 403),
            ("DELETE", "/box/k", [("versionId", "null")], [], 403),
            ("DELETE", "/box", [("policy", "")], [], 403),
        ):
            answer = await app_user.s3(method, path, query, headers)
            assert answer.status == status, (method, query, headers)
