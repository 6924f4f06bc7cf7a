"""The credentials and configurations that an LDAP user derives from its access follow the directory."""

from __future__ import annotations

import json
from functools import partial
from urllib.parse import parse_qsl, urlsplit

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.iam.errors import LdapUnavailable
from objstore.iam.ldap import queries as ldap_queries
from objstore.testing.raw_client import RawCall
from tests.http.test_ldap import ALLOWED, DENIED, STAFF, InSession, Store, slapd, story
from tests.kit.clients.browser import Browser
from tests.kit.clients.iceberg import IcebergClient, table_path, vended_keys
from tests.kit.clients.minio_admin import SECRET, allow, policy
from tests.kit.machines.slapd import group_dn, password_of, user_dn

__all__ = ["slapd", "story"]

LOCKED = "pwdAccountLockedTime", "000001010000Z"


def session_of(root, access_key, secret, token):
    web = InSession(root.web.node, root.web.clock, access_key, secret)
    web.token = token
    return Store(web)


async def new_role(root):
    trust = allow("sts:AssumeRole", Principal={"AWS": "*"})
    trust["Condition"] = {"ForAnyValue:StringEqualsIgnoreCase": {"ldap:groups": STAFF}}
    role = await root.iam(
        "CreateRole", RoleName="r", AssumeRolePolicyDocument=json.dumps(policy(trust))
    )
    document = json.dumps(policy(allow("s3:*", Resource="*")))
    await root.iam("PutRolePolicy", RoleName="r", PolicyName="p", PolicyDocument=document)
    return role["Role"]["Arn"]


async def derive(user, role_arn, name, password):
    """Return a request for each kind of access that a session or an access key can pass on."""
    web = user.web
    role = (await user.iam("AssumeRole", RoleArn=role_arn, RoleSessionName="ss"))["Credentials"]
    role = session_of(user, role["AccessKeyId"], role["SecretAccessKey"], role["SessionToken"])
    pin = await user.api("POST", "buckets/box/snapshots/one/credentials")
    pin = session_of(user, pin["access_key_id"], pin["secret_access_key"], pin["session_token"])
    token = [web.token] if isinstance(web, InSession) else []
    catalog = await IcebergClient(web).signed_in(
        web.client.access_key, web.client.secret_key, *token
    )
    table = await catalog.load("db.t")
    vended = session_of(user, *vended_keys(table))
    link = {"bucket": "box", "key": "k", "expires_s": 600}
    url = urlsplit((await user.api("POST", "shares", **link))["url"])
    visit = RawCall("GET", url.path, tuple(parse_qsl(url.query)), (("host", url.netloc),))
    browser = Browser(web)
    await browser.sign_in({"access_key": name, "secret_key": password})
    return {
        "itself": partial(web.ask, "GET", "/box/k"),
        "role": partial(role.web.ask, "GET", "/box/k"),
        "pinned": partial(pin.web.ask, "GET", "/box/k"),
        "bearer": partial(catalog.send, "GET", table_path("db.t")),
        "vended": partial(vended.web.ask, "GET", table["metadata-location"].removeprefix("s3:/")),
        "link": partial(web.send, visit),
        "console": partial(browser.ask, "POST", "/api/v1/shares", body=link),
    }


def test_removal_ends_all_derived_access_and_an_outage_ends_none(story, slapd):
    @story
    async def _(root):
        await (await IcebergClient.of_new_warehouse(root.web)).create("db.t")
        await root.api("POST", "buckets/box/snapshots", name="one")
        role, alice = await new_role(root), await root.sign_in("alice")
        origins = (
            await derive(alice, role, "alice", password_of("alice")),
            await derive(await alice.key("own-key"), role, "own-key", SECRET),
        )
        everything = set(origins[0])

        async def working():
            return [
                {kind for kind, send in requests.items() if (await send()).status == 200}
                for requests in origins
            ]

        async def after(dn, *change):
            slapd.replace(dn, *change)
            await root.refresh()
            return await working()

        slapd.stop()
        with pytest.raises(LdapUnavailable):
            await root.refresh()
        assert await working() == [everything] * 2
        slapd.start()
        dn, but_role = user_dn("alice"), everything - {"role"}
        assert await after(group_dn("contractors"), "member", dn) == [everything] * 2
        assert await after(STAFF, "member", user_dn("bob")) == [set(), set()]
        assert await after(STAFF, "member", dn) == [but_role] * 2
        assert await after(dn, *LOCKED) == [set(), set()]
        assert await after(dn, LOCKED[0]) == [set(), but_role]
        slapd.delete(dn)
        slapd.add_user("alice")
        await root.refresh()
        assert await working() == [set(), set()]


def test_only_the_same_entry_gets_its_id_and_its_keys_back(story, slapd, monkeypatch):
    async def id_of(user):
        return (await user.api("POST", "sts/GetCallerIdentity"))["UserId"]

    @story
    async def _(root):
        # Replication rules, inventories and access logs name their author by this ID.
        first = await root.sign_in("bob")
        author = await id_of(first)
        slapd.replace(user_dn("bob"), *LOCKED)
        await root.refresh()
        await root.refresh()
        slapd.replace(user_dn("bob"), LOCKED[0])
        assert await id_of(await root.sign_in("bob")) == author
        assert await first.s3() == DENIED
        slapd.delete(user_dn("bob"))
        slapd.add_user("bob")
        assert await id_of(await root.sign_in("bob")) != author

        monkeypatch.setattr(ldap_queries, "_UNIQUE_IDS", ())  # The lookup account can read none.
        key = await root.key("key", targetUser="alice")
        await root.refresh()
        assert await key.s3() == ALLOWED
        slapd.delete(user_dn("alice"))
        await root.refresh()
        slapd.add_user("alice")
        assert await (await root.sign_in("alice")).s3() == ALLOWED
        assert await key.s3() == DENIED

        with monkeypatch.context() as outage:  # A known user signs in without the control store.
            for name in ("get", "put"):
                outage.setattr(SqliteControlStore, name, None)
            await root.sign_in("alice")


def test_a_name_reaches_neither_a_local_users_keys_nor_wider_own_keys(story):
    @story
    async def _(root):
        await root.user("bob")
        own = allow("iam:*AccessKey*", Resource="arn:aws:iam::*:user/${aws:username}")
        await root("add-canned-policy", policy(own), name="own-keys")
        await root.map("own-keys", group=STAFF)
        bob = await root.sign_in("bob")
        assert (await bob.iam("CreateAccessKey", UserName="bob"))["code"] == "AccessDenied"
        assert await bob.service_account("x-key", targetUser="bob") == "AccessDenied"
        await root.map("consoleAdmin", user="bob")
        assert "AccessKey" in await bob.iam("CreateAccessKey", UserName="bob")

        limited = await bob.key("limited", policy=policy(allow("admin:*")))
        for spelling in ("BOB", "bob ", "\uff42ob"):
            assert await limited.key("x-key", targetUser=spelling) == "AccessDenied"
        assert await (await bob.key("x-key", targetUser="bob ")).s3() == ALLOWED
