"""A session or service account cannot change its owner, through any API."""

from __future__ import annotations

import json

import anyio
import pytest

from objstore.api.minio import app
from objstore.iam.authorization.resources import RESOLVERS
from tests.http.conftest import open_web
from tests.kit.clients.actor import Actor
from tests.kit.clients.minio_admin import SECRET, Admin, allow, cheap_key, policy

EVERYTHING = policy(allow("*", Resource="*"))
ONLY_IAM = policy(allow("iam:*", Resource="*"))


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Run a test with root, and the user `app`, who may do everything and is in the group `team`."""
    monkeypatch.setattr(app, "derive_key", cheap_key)

    def run_test(test):
        async def main():
            async with open_web(tmp_path / "d") as web:
                root = Admin(web)
                owner = await root.user("app", allow("*", Resource="*"))
                await root.user("other")
                await root("update-group-members", {"group": "team", "members": ["app"]})
                await test(root, owner)

        anyio.run(main)

    return run_test


def is_guarded(response) -> bool:
    return response.get("code") == "AccessDenied" and "long-term" in response["message"]


def test_a_service_account_cannot_change_the_keys_of_its_owner(run) -> None:
    async def test(root, owner):
        leaked = (await root.iam("CreateAccessKey", UserName="app"))["AccessKey"]["AccessKeyId"]
        await root.iam("UpdateAccessKey", UserName="app", AccessKeyId=leaked, Status="Inactive")
        service = await owner.service_account("service")
        await owner.service_account("sibling", status="off")
        for action in ("CreateAccessKey", "UpdateAccessKey", "DeleteAccessKey"):
            for user in ({}, {"UserName": "app"}, {"UserName": "APP"}):
                key = {"AccessKeyId": leaked, "Status": "Active"}
                assert is_guarded(await service.iam(action, **key, **user)), (action, user)
        assert [
            await service("set-user-status", accessKey="app", status="enabled"),
            await service("add-user", {"secretKey": SECRET}, accessKey="app"),
            await service("update-service-account", {"newStatus": "on"}, accessKey="sibling"),
            await service("delete-service-account", accessKey="sibling"),
            await service.service_account("third"),
        ] == ["AccessDenied"] * 5
        assert "AccessKey" in await service.iam("CreateAccessKey", UserName="other")
        assert len((await service.iam("ListAccessKeys"))["AccessKeyMetadata"]) == 2

        of_root = await root.service_account("of-root")
        assert is_guarded(await of_root.iam("CreateAccessKey"))
        assert await of_root.service_account("third") == "AccessDenied"

    run(test)


def test_credentials_with_a_policy_cannot_change_what_applies_to_them(run) -> None:
    async def test(root, owner):
        service = await owner.service_account("service", policy=ONLY_IAM)
        (attached,) = (await root.iam("ListAttachedUserPolicies", UserName="app"))[
            "AttachedPolicies"
        ]
        own = {"UserName": "app", "GroupName": "team", "PolicyArn": attached["PolicyArn"]}
        unrelated = ("Get", "List", "Simulate", "CreateUser", "CreateGroup")
        for action in RESOLVERS:
            is_on_owner = any(word in action for word in ("User", "Group", "Policy", "AccessKey"))
            if is_on_owner and "Role" not in action and not action.startswith(unrelated):
                response = await service.iam(action, **own, PolicyName="new")
                assert is_guarded(response) != (action == "CreatePolicy"), (action, response)
        assert await service("add-canned-policy", ONLY_IAM, name="app") == "AccessDenied"
        assert await service.attach("readonly", user="app") == "AccessDenied"
        assert await service("set-group-status", group="team", status="off") == "AccessDenied"
        assert (await service.attach("readonly", user="other"))["policiesAttached"] == ["readonly"]
        assert await service.iam("AddUserToGroup", GroupName="team", UserName="other") == {}

    run(test)


def test_a_session_cannot_widen_its_managed_session_policy(tmp_path) -> None:
    async def main():
        async with open_web(tmp_path / "d") as web:
            root = Actor(web)
            made = await root.do(
                "iam/CreatePolicy", PolicyName="p", PolicyDocument=json.dumps(ONLY_IAM)
            )
            arn = made["Policy"]["Arn"]
            session = await root.session(PolicyArns=[{"arn": arn}])
            wider = {
                "PolicyArn": arn,
                "PolicyDocument": json.dumps(EVERYTHING),
                "SetAsDefault": True,
            }
            _, response = await session.api("POST", "iam/CreatePolicyVersion", wider)
            assert is_guarded(response)
            assert (await session.s3("GET", "/box")).status == 403

    anyio.run(main)
