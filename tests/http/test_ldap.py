"""LDAP users in a whole node, against a real slapd. `tests/e2e/test_ldap.py` has MinIO, the real clients and the cluster."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from urllib.parse import urlencode

import anyio
import pytest
from structlog.testing import capture_logs

from objstore.api.minio import app
from objstore.config.sources import load_settings
from objstore.iam.errors import LdapUnavailable
from objstore.outbound.errors import OutboundError
from objstore.server.node import open_node
from objstore.testing.ports import free_port
from objstore.testing.raw_client import RawCall
from tests.http.conftest import Clock, Web, settings_for
from tests.kit.clients.browser import Browser
from tests.kit.clients.minio_admin import SECRET, Admin, allow, cheap_key, deny, policy
from tests.kit.machines.slapd import PEOPLE, Slapd, group_dn, password_of, user_dn

ALLOWED, DENIED = [200, 200], [403, 403]
STAFF = group_dn("Staff")


class InSession(Web):
    """Signs with temporary credentials."""

    token = ""

    def signed(self, method, path, query=(), headers=(), body=b"", **how):
        headers = (*headers, ("x-amz-security-token", self.token))
        return super().signed(method, path, query, headers, body, **how)


class Store(Admin):
    """Root's client, with the LDAP operations."""

    async def attempt(self, name, password=None, **more):
        form = {"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15", **more}
        form |= {
            "LDAPUsername": name,
            "LDAPPassword": password_of(name) if password is None else password,
        }
        headers = (("host", "store.example"), ("content-type", "application/x-www-form-urlencoded"))
        return await self.web.send(RawCall("POST", "/", (), headers, urlencode(form).encode()))

    async def sign_in(self, name, password=None, **more):
        answer = await self.attempt(name, password, **more)
        assert answer.status == 200, answer.body
        keys = answer.element("AccessKeyId"), answer.element("SecretAccessKey")
        web = InSession(self.web.node, self.web.clock, *keys)
        web.token = answer.element("SessionToken")
        return Store(web)

    async def map(self, *policies, verb="attach", **target):
        return await self(f"idp/ldap/policy/{verb}", {"policies": policies, **target})

    async def key(self, name, **more):
        document = {"accessKey": name, "secretKey": SECRET, **more}
        created = await self("idp/ldap/add-service-account", document)
        return created if isinstance(created, str) else Store(self.web.as_user(name, SECRET))

    async def api(self, method, path, **document):
        body = json.dumps(document).encode() if method == "POST" else b""
        return json.loads((await self.web.ask(method, f"/_/api/v1/{path}", body=body)).body)

    async def steps(self, user=""):
        return (await self.api("POST", "ldap/test", user=user))["steps"]

    async def refresh(self):
        await next(job for job in self.web.node.jobs if job.name == "ldap-refresh").work()


@pytest.fixture
def slapd(tmp_path_factory):
    with Slapd(tmp_path_factory.mktemp("slapd")) as server:
        yield server


@pytest.fixture
def story(slapd, tmp_path, monkeypatch):
    """Run a story in which the group Staff has `readwrite`. Each call starts the node again."""
    monkeypatch.setattr(app, "derive_key", cheap_key)
    clock = Clock()

    async def main(play, ldap):
        async with open_node(replace(settings_for(tmp_path / "d"), ldap=ldap), clock=clock) as node:
            root = Store(Web(node, clock, "root-key", "root-secret-0123456789"))
            await root.web.ask("PUT", "/box/k")
            await root.map("readwrite", group=STAFF)
            await play(root)

    def run(play, **changes):
        values = slapd.settings() | changes
        environ = {
            f"OBJSTORE_{name.upper()}": str(value) for name, value in values.items() if value
        }
        anyio.run(main, play, load_settings(flags={}, environ=environ).ldap)

    return run


def test_bad_sign_ins_are_rejected_alike_and_throttled_before_the_bind(story, slapd):
    @story
    async def _(root):
        with capture_logs() as logs:
            attempts = [
                ("alice", "wrong"),
                ("nobody", "wrong"),
                ("twin", None),
                ("ali*", password_of("alice")),
            ]
            attempts += [
                ("alice)(uid=*", password_of("alice")),
                (r"\61lice", password_of("alice")),
                ("a" * 300, "x"),
            ]
            answers = [await root.attempt(*attempt) for attempt in attempts]
        assert {(one.status, one.code, one.element("Message")) for one in answers} == {
            (400, "InvalidParameterValue", "Incorrect LDAP user name or password.")
        }
        assert "nobody" not in str(logs)
        assert (await root.attempt("alice", "")).code == "MissingParameter"
        assert "No policy is attached" in (await root.attempt("dave")).element("Message")
        for more in ({"DurationSeconds": "899"}, {"RoleArn": "x"}, {"policy": "{}"}):
            assert (await root.attempt("alice", **more)).code == "ValidationError"

        burst = await asyncio.gather(*(root.attempt("BOB ", "wrong") for _ in range(30)))
        assert 5 <= [one.status for one in burst].count(400) <= 8  # Four binds can be in flight.
        assert await (await root.sign_in("alice")).s3() == ALLOWED
        slapd.stop()
        assert (await root.attempt("bob")).code == "Throttling"
        slapd.start()
        root.web.clock.at += 120_000
        sessions = await asyncio.gather(*(root.sign_in("bob") for _ in range(12)))
        assert [await one.s3() for one in sessions] == [ALLOWED] * 12


def test_removal_takes_effect_and_an_outage_does_not(story, slapd):
    @story
    async def _(root):
        await root.map("readonly", user="alice")
        session, key = await root.sign_in("alice"), await root.key("key", targetUser="alice")
        slapd.stop()
        with pytest.raises(LdapUnavailable):
            await root.refresh()
        assert (await root.attempt("alice")).status == 503
        assert await session.s3() == await key.s3() == ALLOWED
        slapd.start()

        slapd.replace(STAFF, "member", user_dn("bob"))
        await root.refresh()
        assert await session.s3() == await key.s3() == [403, 200]

        slapd.replace(user_dn("alice"), "pwdAccountLockedTime", "000001010000Z")
        await root.refresh()
        await root.refresh()
        assert await session.s3() == await key.s3() == DENIED
        assert (await root.attempt("alice")).status == 400
        assert "disabled" in (await root.steps("alice"))[-1]["detail"]
        slapd.replace(user_dn("alice"), "pwdAccountLockedTime")
        await root.refresh()
        assert (await session.s3(), await key.s3()) == (DENIED, [403, 200])

        # Another person gets the name between two refreshes.
        session = await root.sign_in("alice")
        slapd.delete(user_dn("alice"))
        slapd.add_user("alice")
        await root.sign_in("alice")
        assert await session.s3() == await key.s3() == DENIED

        session = await root.sign_in("bob")
        slapd.delete(user_dn("bob"))
        await root.refresh()
        assert await session.s3() == DENIED
        await root.refresh()
        listed = await root("idp/ldap/list-access-keys-bulk", all="true")
        assert listed == {user_dn("alice"): {"serviceAccounts": None, "stsKeys": None}}


def test_a_user_is_detached_by_name_during_an_outage_and_after_its_removal(story, slapd):
    @story
    async def _(root):
        dn = user_dn("jürgen")
        await root.map("readonly", "writeonly", user="jürgen")
        await root.sign_in("jürgen")
        assert (await root.steps(dn))[-1]["is_ok"]
        entities = await root("idp/ldap/policy-entities", policy="readonly")
        assert entities["policyMappings"][0]["users"] == [dn]
        assert (await root.api("GET", "ldap/policies"))["attachments"][-1]["dn"] == dn
        slapd.stop()
        changed = await root.api("POST", "ldap/policies", user="jürgen", detach=["readonly"])
        assert (changed["dn"], changed["detached"]) == (dn, ["readonly"])
        assert await root.map("readonly", user="bob", verb="detach") == "LdapUnavailable"
        path = "/minio/admin/v3/idp/ldap/policy-entities"
        assert (await root.web.ask("GET", path, [("user", "bob")])).status == 500  # mc retries 503.
        slapd.start()
        slapd.delete(dn)
        assert (await root.map("writeonly", user="jürgen", verb="detach"))["policiesDetached"]
        assert await root.map("readonly", user="nobody", verb="detach") == "XMinioAdminNoSuchUser"


def test_wrong_settings_remove_no_user_and_no_settings_grant_nothing(story):
    @story
    async def _(root):
        assert await (await root.key("key", targetUser=user_dn("ALICE"))).s3() == ALLOWED

    async def keeps_access(root):
        with pytest.raises(LdapUnavailable):
            await root.refresh()
        assert await root.using("key").s3() == ALLOWED

    story(keeps_access, ldap_user_base_dn=f"ou=typo,{PEOPLE}")
    story(keeps_access, ldap_bind_password="expired")
    story(keeps_access, ldap_bind_password="")

    async def has_none(root):
        assert await root.using("key").s3() == DENIED
        assert (await root.attempt("alice")).code == "LdapNotConfigured"

    story(has_none, ldap_servers="")


def test_the_port_of_a_global_catalog_causes_a_warning(story, slapd, monkeypatch):
    async def play(root):
        assert not any(step["warning"] for step in await root.steps("alice"))
        port = int(slapd.address.rpartition(":")[2])
        monkeypatch.setattr("objstore.iam.ldap.check._GLOBAL_CATALOG_PORTS", (port,))
        steps = await root.steps("alice")
        (warning,) = (step["warning"] for step in steps if step["warning"])
        assert all(step["is_ok"] for step in steps)
        assert all(limit in warning for limit in ("accountExpires", "domain local groups"))

    story(play, ldap_servers=slapd.address, ldap_tls="starttls")


def test_a_global_catalog_is_recognized_in_every_form_of_address(story, monkeypatch):
    def unreachable(_):
        raise OutboundError("unreachable", retryable=True)

    async def play(root):
        assert [bool(step["warning"]) for step in await root.steps()] == [True] * 4 + [False] * 2

    monkeypatch.setattr("objstore.outbound.ldap.LdapConnection.open", unreachable)
    servers = "LocalHost:3268,127.0.0.1:3269,[::1]:3269,localhost:03268,localhost,[::1]:32690"
    story(play, ldap_servers=servers)


def test_each_step_is_named_and_servers_fail_over(story, slapd):
    def fails(step, text, user="alice", **changes):
        async def play(root):
            last = (await root.steps(user))[-1]
            assert (last["step"], last["is_ok"], text in last["detail"]) == (step, False, True), (
                last
            )

        story(play, **changes)

    fails("connect", "not trusted", ldap_ca_file="")
    fails(
        "connect", "not trusted", ldap_ca_file="", ldap_tls="starttls", ldap_servers=slapd.address
    )
    fails("connect", "check ldap_tls", ldap_servers=slapd.address)
    fails("bind", "ldap_bind_password", ldap_bind_password="wrong")
    fails("find bases", "ou=typo", ldap_group_base_dn=f"ou=typo,{PEOPLE}")

    async def works(root):
        assert await (await root.sign_in("jürgen")).s3() == ALLOWED
        lasts = [(await root.steps(user))[-1] for user in ("", "alice", "twin", "nobody", "dave")]
        assert [(one["step"], one["is_ok"]) for one in lasts] == [
            *(("find bases", True), ("resolve policies", True)),
            *(("find user", False), ("find user", False), ("resolve policies", False)),
        ]

    story(works, ldap_servers=f"127.0.0.1:{free_port()},{slapd.address}", ldap_tls="starttls")
    story(works, ldap_ca_file="", ldap_tls_skip_verify="true")


def test_policies_see_the_directorys_spelling_and_denials_name_the_group(story):
    @story
    async def _(root):
        home = "arn:aws:s3:::box/${ldap:username}/*"
        await root("add-canned-policy", policy(deny("s3:*", Resource=home)), name="no-home")
        mapped = await root.map("no-home", group="CN=sales\\, emea, OU=Groups,dc=example,dc=com")
        assert mapped["policiesAttached"] == ["no-home"]
        carol = await root.sign_in("CAROL", password_of("carol"))
        assert (await carol.web.ask("PUT", "/box/carol/k")).status == 403
        await root.map("readonly", user=user_dn("bob"))
        await root.map("readwrite", group=STAFF, verb="detach")
        assert await (await root.sign_in("bob")).s3() == [403, 200]
        reasons = [
            one["Reason"] for one in (await root.iam("ListRefusedRequests"))["RefusedRequests"]
        ]
        sales = group_dn("Sales\\, EMEA")
        assert any(f"no-home of the LDAP group {sales}" in reason for reason in reasons)
        assert any(
            f"LDAP groups: {STAFF}; {group_dn('contractors')}" in reason for reason in reasons
        )
        simulated = await root.iam(
            "SimulatePrincipalPolicy", PolicySourceArn="user/ldap:bob", ActionNames=["s3:GetObject"]
        )
        assert f"of the LDAP user {user_dn('bob')}" in str(simulated)

        assert await root("remove-canned-policy", name="no-home") == "XMinioIAMPolicyInUse"
        assert await root.map("readonly", group=group_dn("typo")) == "XMinioAdminNoSuchUser"
        assert await root.map("readonly", group=user_dn("bob")) == "XMinioAdminNoSuchUser"
        assert await root.map("typo", user="bob") == "NoSuchEntity"
        assert await root.map("readonly", user="bob") == "XMinioAdminPolicyChangeAlreadyApplied"
        entities = await root("idp/ldap/policy-entities", user="carol")
        assert entities["userMappings"][0]["memberOfMappings"] == [
            {"group": sales, "policies": ["no-home"]}
        ]
        await root("set-user-or-group-policy", userOrGroup=sales, isGroup="true", policyName="")
        assert (await root.api("POST", "ldap/policies", user="bob", attach=["writeonly"]))[
            "attached"
        ] == ["writeonly"]
        assert (await root.api("GET", "ldap/policies"))["attachments"] == [
            {"kind": "user", "dn": user_dn("bob"), "policies": ["readonly", "writeonly"]}
        ]
        assert "lookup-secret" not in str(await root("idp-config/ldap/_"))


def test_credentials_cannot_widen_themselves_or_pass_for_a_local_user(story):
    @story
    async def _(root):
        local = await root.user("alice", allow("s3:GetObject", Resource="*"))
        alice, bob = await root.sign_in("alice"), await root.sign_in("bob")
        assert (await local.s3(), await alice.s3()) == ([403, 200], ALLOWED)
        assert (
            await alice("add-user", {"secretKey": "taken-over"}, accessKey="alice")
            == "AccessDenied"
        )
        assert await alice.service_account("x-key", targetUser="alice") == "AccessDenied"
        assert await Store(local.web).key("x-key", targetUser="alice") == "AccessDenied"

        reading = policy(allow("s3:GetObject", "admin:*", Resource="*"))
        key = await alice.key("own-key", policy=reading)
        assert await key.s3() == [403, 200]
        assert (await alice("info-access-key", accessKey="own-key"))["userProvider"] == "ldap"
        listed = await alice("list-service-accounts")
        assert [one["parentUser"] for one in listed["accounts"]] == [user_dn("alice")]
        assert await bob.key("x-key", targetUser="alice") == "AccessDenied"
        assert await bob("delete-service-account", accessKey="own-key") == "AccessDenied"
        assert await bob("idp/ldap/list-access-keys", userDN="alice") == "AccessDenied"
        assert await bob.map("consoleAdmin", user="bob") == "AccessDenied"
        assert (await bob.api("POST", "ldap/test"))["code"] == "AccessDenied"
        tenant = Store(root.web.as_user("ann-key", "ann-secret-0123"))
        assert (
            await tenant.map("readonly", user="bob")
            == await tenant.key("x-key", targetUser="bob")
            == "AccessDenied"
        )

        await root.map("consoleAdmin", user="alice")
        limited = await root.sign_in("alice", Policy=json.dumps(reading))
        assert await limited.s3() == [403, 200]
        for weak in (key, limited):
            assert await weak.key("x-key") == await weak.service_account("x-key") == "AccessDenied"
            assert (
                await weak("update-service-account", {"newPolicy": {}}, accessKey="own-key")
                == "AccessDenied"
            )
            assert await weak.map("diagnostics", user="alice") == "AccessDenied"
        assert await alice("update-service-account", {"newPolicy": {}}, accessKey="own-key") is None
        assert "s3:*" in (await alice("info-access-key", accessKey="own-key"))["policy"]

        assert (
            await root("revoke-tokens/builtin", user="alice", fullRevoke="true") == "NotImplemented"
        )
        assert await root("revoke-tokens/ldap", user="alice", fullRevoke="true") is None
        assert (await alice.s3(), await key.s3(), await bob.s3()) == (DENIED, ALLOWED, ALLOWED)
        root.web.clock.at += 3_600_000
        assert await bob.s3() == [400, 400]


def test_the_console_takes_passwords_and_keys_in_one_form(story):
    @story
    async def _(root):
        await root.user("alice")
        for name, secret, shown in [
            ("alice", password_of("alice"), "ldap:alice"),
            ("alice", f"{SECRET} ", "alice"),
            ("alice", "wrong", None),
            ("alice", "", None),
        ]:
            browser = Browser(root.web)
            await browser.ask("POST", "/session", body={"access_key": name, "secret_key": secret})
            session = json.loads((await browser.ask("GET", "/session")).body)
            assert (session.get("user", {}).get("name"), session["has_ldap"]) == (shown, True)


REQUESTS = {
    "idp/ldap/policy/attach": ({"policies": ["readonly"], "user": "alice"}, {}),
    "idp/ldap/policy/detach": ({"policies": ["readwrite"], "group": STAFF}, {}),
    "idp/ldap/policy-entities": (None, {}),
    "idp/ldap/add-service-account": ({"targetUser": "alice"}, {}),
    "idp/ldap/list-access-keys": (None, {"userDN": "alice"}),
    "idp/ldap/list-access-keys-bulk": (None, {"userDNs": "dave"}),
    "revoke-tokens/ldap": (None, {"user": "alice", "fullRevoke": "true"}),
    "revoke-tokens/builtin": (None, {"user": "alice", "fullRevoke": "true"}),
    "idp-config/ldap": (None, {}),
    "idp-config/ldap/_": (None, {}),
}


def test_every_route_is_authorized(story):
    paths = {route.path for route in app.ROUTES.values() if "ldap" in route.path}
    assert paths | {"revoke-tokens/builtin"} == REQUESTS.keys()

    @story
    async def _(root):
        callers = {
            "AccessDenied": [
                await root.user("s3-only", allow("s3:*", Resource="*")),
                await root.user("no-iam", allow("admin:*"), deny("iam:*", Resource="*")),
                await root.user("no-admin", allow("*", Resource="*"), deny("admin:*")),
                await root.user("local", allow("iam:*", Resource="arn:aws:iam::*:user/*")),
            ],
            None: [await root.user("admin", allow("admin:*"))],
        }
        for error, group in callers.items():
            for caller in group:
                for name, (document, query) in REQUESTS.items():
                    result = await caller(name, document, **query)
                    assert (result if isinstance(result, str) else None) == error, name
