"""The MinIO admin API in process: semantics and authorization. `tests/clients/test_minio_tools.py` runs the real clients."""

from __future__ import annotations

import asyncio
import json
import shutil
from urllib.parse import urlencode

import pytest
from structlog.testing import capture_logs

from objstore.api.minio import app
from objstore.api.minio.quota_and_status import describe_servers
from objstore.s3.syntax.dates import iso_date
from tests.kit.clients.actor import Actor, open_link
from tests.kit.clients.minio_admin import SECRET, Admin, allow, cheap_key, deny, policy
from tests.kit.waiting import until

HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def _without_argon2(monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)


READ_BOX = policy(allow("s3:GetObject", Resource="arn:aws:s3:::box/*"))


@pytest.fixture
def story(run):
    async def prepared(web, play):
        await web.ask("PUT", "/box/k")
        await play(Admin(web))

    return lambda play: run(lambda web: prepared(web, play))


def test_user_lifecycle(story):
    @story
    async def _(root):
        bob = await root.user("bob")
        assert await bob.s3() == [403, 403]
        assert (await root.attach("readwrite", user="bob"))["policiesAttached"] == ["readwrite"]
        assert await root.attach("readwrite", user="bob") == "XMinioAdminPolicyChangeAlreadyApplied"
        key = await root.service_account("bob-key", targetUser="bob")
        await root("set-user-status", accessKey="bob", status="disabled")
        assert await bob.s3() == await key.s3() == [403, 403]
        assert (await root("list-users"))["bob"]["status"] == "disabled"
        await root("set-user-status", accessKey="bob", status="enabled")
        assert await bob.s3() == await key.s3() == [200, 200]

        await root("add-user", {"secretKey": "another-secret"}, accessKey="bob")
        assert await bob.s3() == [403, 403]
        assert await root.using("bob", "another-secret").s3() == [200, 200]
        assert (await root("user-info", accessKey="bob"))["policyName"] == "readwrite"

        assert await root("remove-user", accessKey="bob") is None
        assert await root("remove-user", accessKey="bob") == "XMinioAdminNoSuchUser"
        await root.user("bob", allow("s3:*", Resource="*"))
        assert await key.s3() == [403, 403]
        assert await root("list-service-accounts", user="bob") == {"accounts": []}


def test_invalid_users_are_not_created(story):
    @story
    async def _(root):
        await root.user("bob")
        for name, document, code in [
            ("carl", {"secretKey": "short"}, "XMinioAdminInvalidSecretKey"),
            ("carl", {"secretKey": 5}, "XMinioAdminInvalidArgument"),
            ("carl", {"secretKey": SECRET, "status": "maybe"}, "XMinioAdminInvalidArgument"),
            ("carl", {"secretKey": SECRET, "policy": "readwrite"}, "NotImplemented"),
            ("carl", b"not encrypted", "XMinioAdminInvalidArgument"),
            ("carl", bytes(80), "XMinioAdminInvalidArgument"),
            ("Bob", {"secretKey": SECRET}, "XMinioAdminInvalidArgument"),
            ("a,b", {"secretKey": SECRET}, "XMinioAdminInvalidArgument"),
            ("ASIA" + "A" * 16, {"secretKey": SECRET}, "XMinioAdminInvalidArgument"),
            ("root-key", {"secretKey": SECRET}, "XMinioInvalidIAMCredentials"),
        ]:
            assert await root("add-user", document, accessKey=name) == code, (name, document)
        assert list(await root("list-users")) == ["bob"]


def test_parallel_init_scripts_all_succeed(story):
    @story
    async def _(root):
        async def script():
            await root.user("bob")
            assert await root("add-canned-policy", READ_BOX, name="read") is None
            assert await root("update-group-members", {"group": "team", "members": ["bob"]}) is None
            attached = await root.attach("read", group="team")
            assert isinstance(attached, dict) or attached == "XMinioAdminPolicyChangeAlreadyApplied"

        await asyncio.gather(*(script() for _ in range(4)))
        assert await root.using("bob").s3() == [403, 200]


def test_policies(story):
    @story
    async def _(root):
        bob = await root.user("bob", allow("s3:PutObject", Resource="*", Principal={"AWS": ["*"]}))
        for number in range(7):  # more than the five versions that IAM keeps
            text = json.dumps({**READ_BOX, "Id": str(number)}).encode("utf-16")
            assert await root("add-canned-policy", text, name="bob") is None
        assert await bob.s3() == [403, 200]
        assert (await root("info-canned-policy", name="bob", v="2"))["Policy"]["Id"] == "6"
        assert {"bob", "diagnostics", "consoleAdmin"} <= (await root("list-canned-policies")).keys()
        assert await root("add-canned-policy", b"{", name="bad") == "XMinioMalformedIAMPolicy"
        assert await root("add-canned-policy", READ_BOX, name="BOB") == "XMinioAdminInvalidArgument"
        assert await root("remove-canned-policy", name="bob") == "XMinioIAMPolicyInUse"
        assert await root.attach("writeonly", "typo", user="bob") == "XMinioAdminNoSuchPolicy"
        assert await bob.s3() == [403, 200]

        await root("set-user-or-group-policy", policyName="writeonly", userOrGroup="bob")
        assert await bob.s3() == [200, 403]
        mappings = (await root("idp/builtin/policy-entities"))["policyMappings"]
        assert mappings == [{"policy": "writeonly", "users": ["bob"], "groups": []}]
        assert await root("add-canned-policy", READ_BOX, name="writeonly") == "XMinioIAMPolicyInUse"
        await root("idp/builtin/policy/detach", {"policies": ["writeonly"], "user": "bob"})
        assert await root("add-canned-policy", READ_BOX, name="writeonly") is None
        await root.attach("writeonly", user="bob")
        assert await bob.s3() == [403, 200]

        for _ in range(2):
            assert await root("remove-canned-policy", name="bob") is None
        assert await root("info-canned-policy", name="bob") == "XMinioAdminNoSuchPolicy"
        assert await root("remove-canned-policy", name="readwrite") == "XMinioAdminInvalidArgument"


def test_groups(story):
    @story
    async def _(root):
        bob = await root.user("bob")
        change = {"group": "team", "members": ["bob", "nobody"]}
        assert await root("update-group-members", change) == "XMinioAdminNoSuchUser"
        assert await root("groups") == []
        await root("update-group-members", {"group": "team", "members": ["bob"]})
        await root.attach("readonly", group="team")
        for status, expected in (("disabled", 403), ("enabled", 200)):
            await root("set-group-status", group="team", status=status)
            assert await bob.s3() == [403, expected]
            info = await root("group", group="team")
            assert (info["status"], info["members"], info["policy"]) == (
                status,
                ["bob"],
                "readonly",
            )
        removal = {"group": "team", "isRemove": True, "groupStatus": None}  # as minio-java sends it
        assert await root("update-group-members", removal) == "XMinioAdminGroupNotEmpty"
        for _ in range(2):
            assert await root("update-group-members", {**removal, "members": ["bob"]}) is None
        assert await bob.s3() == [403, 403]
        assert await root("update-group-members", removal) is None
        assert await root("group", group="team") == "XMinioAdminNoSuchGroup"


def test_service_account_settings(story):
    @story
    async def _(root):
        clock = root.web.clock
        expiration = iso_date(clock.at + HOUR_MS)
        key = await root.service_account(
            "app", targetUser="root-key", policy=READ_BOX, expiration=expiration
        )
        assert await key.s3() == [403, 200]
        assert await root.service_account("APP") == "XMinioIAMServiceAccountNotAllowed"
        assert await root.service_account("ann-key") == "XMinioIAMServiceAccountNotAllowed"
        assert await root.service_account("empty", policy=policy()) == "XMinioAdminInvalidArgument"
        assert (
            await root.service_account("late", expiration=iso_date(1000))
            == "XMinioAdminInvalidArgument"
        )

        async def edit(**change):
            assert await root("update-service-account", change, accessKey="app") is None
            return await key.s3()

        assert await edit(newDescription="kept policy") == [403, 200]
        info = await root("info-service-account", accessKey="app")
        assert (info["parentUser"], json.loads(info["policy"])) == ("root-key", READ_BOX)
        assert await edit(newStatus="off") == [403, 403]
        assert await edit(newStatus="on", newPolicy=policy()) == [200, 200]
        clock.at += HOUR_MS
        assert await key.s3() == [403, 403]
        assert await edit(newExpiration="1970-01-01T00:00:00Z") == [200, 200]
        assert await edit(newSecretKey="another-secret") == [403, 403]
        listed = await root("list-access-keys-bulk", all="true", listType="all")
        assert [one["accessKey"] for one in listed["root-key"]["serviceAccounts"]] == ["app"]
        assert await root("delete-service-account", accessKey="app") is None
        assert await root.using("app", "another-secret").s3() == [403, 403]
        assert await root("info-service-account", accessKey="app") == "XMinioInvalidIAMCredentials"


@pytest.mark.parametrize("owner", ["bob", "root-key"])
def test_service_account_cannot_escape_its_policy(story, owner):
    @story
    async def _(root):
        await root.user("bob", allow("*", Resource="*"))
        limit = policy(allow("admin:*"), allow("iam:*", "sts:*", "s3:GetObject", Resource="*"))
        key = await root.service_account("app", targetUser=owner, policy=limit)
        assert await key.s3() == [403, 200]
        assert await key.service_account("second") == "AccessDenied"
        assert await key.service_account("second", targetUser=owner) == "AccessDenied"
        assert (
            await key("update-service-account", {"newPolicy": policy()}, accessKey="app")
            == "AccessDenied"
        )
        refused = await key("add-user", {"secretKey": "taken-over"}, accessKey=owner)
        assert refused in {"AccessDenied", "XMinioInvalidIAMCredentials"}
        for action in ("CreateAccessKey", "GetSessionToken", "AssumeRole"):
            assert (await key.iam(action))["code"] == "AccessDenied", action


def test_service_account_never_exceeds_its_parent(story):
    @story
    async def _(root):
        bob = await root.user("bob", allow("s3:*", Resource="*"))
        key = await bob.service_account("app", policy=policy(allow("*", Resource="*")))
        assert await key.s3() == [200, 200]
        assert await key("list-users") == "AccessDenied"
        boundary = "arn:aws:iam::aws:policy/readonly"
        await root.iam("PutUserPermissionsBoundary", UserName="bob", PermissionsBoundary=boundary)
        assert await key.s3() == [403, 200]


def test_service_account_shares_with_a_presigned_url(story):
    @story
    async def _(root):
        await root.service_account("app")
        _, link = await Actor(root.web, ("app", SECRET)).api(
            "POST", "shares", {"bucket": "box", "key": "k"}
        )
        assert (link["id"], (await open_link(root.web, link["url"])).status) == ("", 200)
        await root("delete-service-account", accessKey="app")
        assert (await open_link(root.web, link["url"])).status == 403


def test_role_session_ends_with_the_service_account(story):
    @story
    async def _(root):
        trust = policy(allow("sts:AssumeRole", Principal={"AWS": "*"}))
        role = await root.iam(
            "CreateRole", RoleName="r", AssumeRolePolicyDocument=json.dumps(trust)
        )
        await root.iam(
            "AttachRolePolicy", RoleName="r", PolicyArn="arn:aws:iam::aws:policy/readonly"
        )
        key = await root.service_account("app")
        issued = (await key.iam("AssumeRole", RoleArn=role["Role"]["Arn"], RoleSessionName="s1"))[
            "Credentials"
        ]
        session = root.web.as_user(issued["AccessKeyId"], issued["SecretAccessKey"])
        token = [("x-amz-security-token", issued["SessionToken"])]
        assert (await session.ask("GET", "/box/k", headers=token)).status == 200
        await root("delete-service-account", accessKey="app")
        assert (await session.ask("GET", "/box/k", headers=token)).status == 403


REQUESTS = {
    "add-user": ({"secretKey": "taken-over"}, {"accessKey": "victim"}),
    "remove-user": (None, {"accessKey": "victim"}),
    "set-user-status": (None, {"accessKey": "victim", "status": "disabled"}),
    "user-info": (None, {"accessKey": "victim"}),
    "list-users": (None, {}),
    "update-group-members": ({"group": "team", "members": ["victim"]}, {}),
    "set-group-status": (None, {"group": "team", "status": "disabled"}),
    "group": (None, {"group": "team"}),
    "groups": (None, {}),
    "add-canned-policy": (READ_BOX, {"name": "victim"}),
    "remove-canned-policy": (None, {"name": "unused"}),
    "info-canned-policy": (None, {"name": "victim"}),
    "list-canned-policies": (None, {}),
    "set-user-or-group-policy": (None, {"userOrGroup": "victim", "policyName": ""}),
    "idp/builtin/policy/attach": ({"policies": ["readwrite"], "user": "victim"}, {}),
    "idp/builtin/policy/detach": ({"policies": ["readwrite"], "user": "victim"}, {}),
    "idp/builtin/policy-entities": (None, {}),
    "add-service-account": ({"targetUser": "victim"}, {}),
    "update-service-account": ({"newStatus": "off"}, {"accessKey": "victim-key"}),
    "info-service-account": (None, {"accessKey": "victim-key"}),
    "info-access-key": (None, {"accessKey": "victim-key"}),
    "delete-service-account": (None, {"accessKey": "victim-key"}),
    "list-service-accounts": (None, {"user": "victim"}),
    "list-access-keys-bulk": (None, {"users": "victim"}),
    "idp/openid/list-access-keys-bulk": (None, {"all": "true"}),
    "get-bucket-quota": (None, {"bucket": "box"}),
    "info": (None, {}),
    "get-config-kv": (None, {"key": "compression"}),
    "set-config-kv": ("compression enable=on", {}),
    "del-config-kv": ("compression", {}),
    "service": (None, {"action": "restart"}),
    "/minio/kms/v1/key/create": (None, {"key-id": "new"}),
    "/minio/kms/v1/key/list": (None, {"pattern": "*"}),
    "/minio/kms/v1/key/status": (None, {}),
}


@pytest.mark.parametrize(
    ("statements", "is_allowed"),
    [
        ([allow("admin:*")], True),
        ([allow("admin:*", "s3:*", Resource="arn:aws:s3:::*")], True),
        ([allow("iam:*", "objstore:*", Resource="*")], True),
        ([allow("*", Resource="arn:aws:s3:::*/*")], False),
        ([{"Effect": "Allow", "NotAction": ["iam:*", "objstore:*"], "Resource": "*"}], False),
        ([allow("admin:*"), deny("iam:*", "objstore:*", Resource="*")], False),
        ([allow("*", Resource="*"), deny("admin:*")], False),
        ([allow("admin:*", Condition={"Bool": {"aws:SecureTransport": "true"}})], False),
    ],
)
def test_every_route_is_authorized(story, statements, is_allowed):
    assert {route.path for route in app.ROUTES.values()} - REQUESTS.keys() == {
        "set-bucket-quota",
        "datausageinfo",
        "trace",  # See test_minio_trace.py.
        *(route.path for route in app.remote_targets.ROUTES),  # See test_target_grants.py.
        *(route.path for route in app.ROUTES.values() if "ldap" in route.path),  # See test_ldap.py.
        "revoke-tokens/builtin",  # Likewise.
    }

    @story
    async def _(root):
        await root.user("victim", allow("s3:PutObject", Resource="*"))
        await root.service_account("victim-key", targetUser="victim")
        caller = await root.user("bob", *statements)
        for name in sorted(
            REQUESTS, key=lambda name: {"set-user-status": 1, "remove-user": 2}.get(name, 0)
        ):
            document, query = REQUESTS[name]
            result = await caller(name, document, **query)
            assert (not isinstance(result, str)) if is_allowed else result == "AccessDenied", (
                name,
                result,
            )
        assert await caller("set-bucket-quota", {"quota": 1}, bucket="box") == "AccessDenied"
        assert await caller("list-service-accounts", user="root-key") in {
            "AccessDenied",
            "XMinioAdminNoSuchUser",
        }


def test_delegation_limits_apply(story):
    @story
    async def _(root):
        only_readonly = {"ArnEquals": {"iam:PolicyARN": "arn:aws:iam::aws:policy/readonly"}}
        bob = await root.user(
            "bob",
            allow("admin:CreateUser"),
            allow("iam:AttachUserPolicy", Resource="*", Condition=only_readonly),
        )
        await bob.user("carl")
        assert await bob.attach("consoleAdmin", user="carl") == "AccessDenied"
        assert (await bob.attach("readonly", user="carl"))["policiesAttached"] == ["readonly"]
        assert await bob("remove-user", accessKey="carl") == "AccessDenied"
        assert (await bob.iam("CreateUser", UserName="dora"))["code"] == "AccessDenied"
        boundary = "arn:aws:iam::aws:policy/readwrite"
        await root.iam("PutUserPermissionsBoundary", UserName="bob", PermissionsBoundary=boundary)
        assert await bob("add-user", {"secretKey": SECRET}, accessKey="dora") == "AccessDenied"


def test_self_service(story):
    @story
    async def _(root):
        bob = await root.user("bob", allow("s3:GetObject", Resource="*"))
        await bob.service_account("app")
        assert "s3:GetObject" in (await bob("info-service-account", accessKey="app"))["policy"]
        assert list(await bob("list-access-keys-bulk", listType="all")) == ["bob"]
        assert (await bob("user-info", accessKey="bob"))["status"] == "enabled"
        assert await bob("delete-service-account", accessKey="app") is None

        pair = {"AccessKeyId": "rotated", "SecretAccessKey": SECRET}
        assert (await root.iam("CreateAccessKey", UserName="bob", **pair))["AccessKey"][
            "AccessKeyId"
        ] == "rotated"
        assert (await root.iam("CreateAccessKey", **pair))["code"] == "EntityAlreadyExists"
        assert await root.using("rotated").service_account("app") == "AccessDenied"
        for name, action in (
            ("carl", "admin:CreateServiceAccount"),
            ("dora", "iam:CreateAccessKey"),
        ):
            user = await root.user(name, deny(action, Resource="*"))
            assert await user.service_account("app") == "AccessDenied"


def test_accounts_are_isolated(story):
    @story
    async def _(root):
        await root.user("bob")
        await root.service_account("root-app")
        pair = (await root.iam("CreateAccount", AccountName="tenant"))["AccessKey"]
        tenant = root.using(pair["AccessKeyId"], pair["SecretAccessKey"])
        assert await tenant("list-users") == {}
        assert (
            await tenant("add-user", {"secretKey": "taken-over"}, accessKey="bob")
            == "XMinioInvalidIAMCredentials"
        )
        assert (
            await tenant("delete-service-account", accessKey="root-app")
            == "XMinioInvalidIAMCredentials"
        )
        assert (
            await tenant("info") == await tenant("get-bucket-quota", bucket="box") == "AccessDenied"
        )
        assert (await tenant("datausageinfo"))["bucketsUsageInfo"] == {}
        key = await tenant.service_account("tenant-app")
        assert await key.s3() == [403, 403]
        assert (await key.web.ask("GET", "/")).status == 200
        await root.iam("DeleteAccount", AccountName="tenant")
        await root.iam("CreateAccount", AccountName="tenant")
        assert (await key.web.ask("GET", "/")).status == 403


def test_quota_usage_and_info(story):
    @story
    async def _(root):
        await root.web.ask("PUT", "/box/five", body=b"12345")
        assert (
            await root("set-bucket-quota", {"quota": 8, "quotatype": "hard"}, bucket="box") is None
        )
        assert (await root("get-bucket-quota", bucket="box"))["quota"] == 8
        assert (await root.web.ask("PUT", "/box/more", body=b"12345")).code == "QuotaExceeded"
        assert (
            await root("set-bucket-quota", {"quota": 8, "quotatype": "fifo"}, bucket="box")
            == "NotImplemented"
        )
        assert await root("get-bucket-quota", bucket="none") == "NoSuchBucket"
        await root("set-bucket-quota", {"quota": 0}, bucket="box")
        assert (await root.web.ask("PUT", "/box/more", body=b"12345")).status == 200

        usage = (await root("datausageinfo"))["bucketsUsageInfo"]["box"]
        assert (usage["objectsCount"], usage["size"]) == (3, 10)
        await root.user("bob")
        await root.attach("diagnostics", user="bob")
        info = await root.using("bob")("info")
        assert (info["buckets"], info["objects"], info["usage"]) == (
            {"count": 1},
            {"count": 3},
            {"size": 10},
        )
        assert [drive["state"] for drive in info["servers"][0]["drives"]] == ["ok"]


def test_info_counts_a_shared_filesystem_once(run, tmp_path):
    async def play(web):
        async def drives():
            return (await Admin(web)("info"))["servers"][0]["drives"]

        found = await until(drives, accept=lambda rows: all(row["totalspace"] for row in rows))
        total = sum(one["totalspace"] for one in found)
        assert total == pytest.approx(shutil.disk_usage(tmp_path).total, rel=0.25)
        assert sum(one["usedspace"] + one["availspace"] for one in found) == total

    run(play, directories=4)


def test_info_assigns_drives_to_nodes():
    drive = {"directory": "/d", "slot": "s", "size_bytes": 9, "free_bytes": 4}
    drives = [{**drive, "node": "", "is_up": True}, {**drive, "node": "b:1", "is_up": False}]
    states = {"a:1": "self", "b:1": "down", "gateway:1": "alive"}
    nodes = [{"address": name, "state": state, "version": "1"} for name, state in states.items()]
    info = describe_servers({"drives": drives, "scheme": "1+1"}, nodes, 5, {})
    shown = [(one["state"], [drive["state"] for drive in one["drives"]]) for one in info["servers"]]
    assert shown == [("online", ["ok"]), ("offline", ["offline"]), ("online", [])]
    assert (info["backend"]["onlineDisks"], info["backend"]["offlineDisks"]) == (1, 1)


@pytest.mark.parametrize(
    ("count", "data", "parity"), [(12, 5, 4), (16, 8, 4), (20, 7, 3), (16, 1, 2)]
)
def test_the_data_drives_of_info_give_the_usable_capacity(count, data, parity):
    drive = {"directory": "/d", "slot": "s", "size_bytes": 9, "free_bytes": 4}
    cluster = {
        "drives": [{**drive, "node": "", "is_up": True}] * count,
        "scheme": f"{data}+{parity}",
    }
    nodes = [{"address": "a:1", "state": "self", "version": "1"}]
    (server,) = describe_servers(cluster, nodes, 5, {})["servers"]
    usable = sum(one["disk_index"] < data for one in server["drives"])
    assert usable == pytest.approx(count * data / (data + parity), abs=0.5)
    cluster["drives"].append({**cluster["drives"][0], "slot": "cat-s", "role": "catalog"})
    assert describe_servers(cluster, nodes, 5, {})["servers"][0]["drives"] == server["drives"]


def test_bucket_named_minio(run):
    async def play(web):
        path = "/minio/admin/v3/set-user-status"
        assert (await web.ask("PUT", path, body=b"object")).status == 200
        assert (
            await Admin(web)("set-user-status", accessKey="x", status="off")
            == "XMinioAdminNoSuchUser"
        )
        minio_py = (
            ("user-agent", "MinIO minio-py/7.2"),
            ("content-type", "application/octet-stream"),
        )
        for unknown, status in (
            ("admin/v3/config", 501),
            ("kms/v1/status", 501),
            ("admin/v4/info", 426),
        ):
            answer = await web.ask("PUT", f"/minio/{unknown}", headers=minio_py)
            assert answer.status == status
            assert "not implemented" in json.loads(answer.body)["Message"]
        assert (await web.ask("GET", path)).body == b"object"
        assert (await web.ask("GET", "/minio")).body.count(b"<Key>") == 1

    run(play, buckets=("minio",))


def test_no_key_is_derived_before_authentication(story, monkeypatch):
    monkeypatch.setattr(app, "derive_key", pytest.fail)

    @story
    async def _(root):
        wrong = root.using("root-key", "wrong-secret")
        assert (
            await wrong("add-user", {"secretKey": SECRET}, accessKey="bob")
            == "SignatureDoesNotMatch"
        )


def test_listing_with_metadata_shows_what_the_caller_may_read(story):
    @story
    async def _(root):
        headers = [("x-amz-tagging", urlencode({"a": "b c"})), ("x-amz-meta-my-color", "<red>")]
        for key in ("open", "secret"):
            await root.web.ask("PUT", f"/box/{key}", headers=headers)
        bob = await root.user(
            "bob",
            allow("s3:List*", Resource="*"),
            allow("s3:GetObject*", Resource="arn:aws:s3:::box/open"),
        )
        for listing in (("list-type", "2"), ("versions", "")):
            for caller, count in ((root, 2), (bob, 1)):
                body = (await caller.web.ask("GET", "/box", [listing, ("metadata", "true")])).body
                assert body.count(b"<UserTags>a=b+c</UserTags>") == count
                assert body.count(b"<X-Amz-Meta-My-Color>&lt;red&gt;<") == count
            assert b"<User" not in (await root.web.ask("GET", "/box", [listing])).body


def test_unsupported_extensions_fail_clearly(run):
    async def play(web):
        archive = await web.ask(
            "PUT", "/box/a.tar", headers=[("x-amz-meta-snowball-auto-extract", "true")]
        )
        assert (archive.status, (await web.ask("HEAD", "/box/a.tar")).status) == (501, 404)
        head = await web.as_user("root-key", "wrong-secret").ask("HEAD", "/box")
        assert head.headers["x-minio-error-code"] == "SignatureDoesNotMatch"

    run(play)


def test_restrictions_cover_versions_and_the_bucket_as_on_minio(story):
    everything = allow("s3:*", Resource="arn:aws:s3:::*")
    objects, version = "arn:aws:s3:::box/*", [("versionId", "null")]

    @story
    async def _(root):
        limits = [everything, deny("s3:GetObject", "s3:DeleteObject", Resource=objects)]
        for client in (
            await root.user("bob", *limits),
            await root.service_account("app", policy=policy(*limits)),
            await root.user(
                "cat",
                {"Effect": "Allow", "NotAction": "s3:*Object", "Resource": "arn:aws:s3:::*"},
            ),
        ):
            for method in ("GET", "DELETE"):
                assert (await client.web.ask(method, "/box/k", version)).status == 403
            assert (await client.web.ask("GET", "/box")).status == 200
        for client in (
            await root.user("dan", everything, deny("s3:*", Resource=objects)),
            await root.user("eve", allow("s3:*", NotResource=objects)),
        ):
            assert (await client.web.ask("GET", "/box")).status == 403
            assert (await client.web.ask("DELETE", "/box", [("policy", "")])).status == 403
        fay = await root.user("fay", everything, deny("s3:*", Resource="arn:aws:s3:::box/a/*"))
        assert (await fay.web.ask("GET", "/box")).status == 200


def test_permissions_are_not_extended_and_the_log_says_what_to_add(story):
    @story
    async def _(root):
        with capture_logs() as logs:
            bob = await root.user("bob", allow("s3:*", Resource="arn:aws:s3:::box/*"))
            cat = await root.user("cat", *READ_BOX["Statement"])
        assert (await bob.web.ask("GET", "/box")).status == 403
        assert (await cat.web.ask("GET", "/box/k", [("versionId", "null")])).status == 403
        warnings = [one for one in logs if one["event"] == "policy_omits_bucket"]
        assert [(one["policy"], one["next_step"]) for one in warnings] == [
            ("bob", "add arn:aws:s3:::box to Resource")
        ]


def test_minio_syntax_is_saved_as_aws_syntax(story):
    @story
    async def _(root):
        first = allow("s3:GetObject", Sid="a", Resource="*")
        written = {"ID": "keys", **policy(first, allow("kms:*", Sid="a"))}
        assert await root("add-canned-policy", written, name="keys") is None
        saved = await root("info-canned-policy", name="keys")
        assert saved == {"Id": "keys", **policy(first, allow("kms:*", Resource=["*"]))}


def test_revoking_sessions_without_ldap_says_what_is_wrong(story):
    @story
    async def _(root):
        await root.service_account("job")
        for name, advice in {
            "nobody": "does not exist",
            "job": "deactivate",
            "": "its own",
        }.items():
            query = {"user": name, "fullRevoke": "true"}.items()
            answer = await root.web.ask("POST", "/minio/admin/v3/revoke-tokens/builtin", query)
            assert (answer.status, advice in json.loads(answer.body)["Message"]) == (404, True)
