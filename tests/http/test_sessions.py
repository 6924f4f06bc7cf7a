"""Temporary credentials: what limits them, what they inherit, and what ends them."""

from __future__ import annotations

import base64
import json
import os
from dataclasses import replace

import anyio
import pytest

from objstore.config.settings import Secret
from objstore.iam.state.sealing import Sealer
from objstore.server.node import open_node
from tests.kit.clients.actor import S3, Actor, allow, deny, open_link, policy

READ_A = policy(allow("s3:GetObject", f"{S3}box/a/*"))


async def filled(web):
    root = Actor(web)
    for key in ("a/1", "b/1"):
        await root.s3("PUT", f"/box/{key}")
    return root


async def reads(actor):
    return [key for key in ("a", "b") if (await actor.s3("GET", f"/box/{key}/1")).status == 200]


@pytest.mark.parametrize("arn", [None, "arn:xxx:xxx:xxx:xxxx", "arn:x:ignored:by:minio:"])
def test_assume_role_without_a_role_limits_the_callers_own_permissions(run, arn):
    """MinIO's clients send no role or a placeholder. A bucket policy that names the user must not lift the limit."""

    async def story(web):
        root = await filled(web)
        app = await root.user("app")
        named = {"AWS": [await root.arn("user/app"), await root.arn("root")]}
        await root.put_bucket_policy(allow("s3:*", f"{S3}box/*", Principal=named))
        for parent in (app, root):
            scoped = await parent.session(Policy=READ_A, **({"RoleArn": arn} if arn else {}))
            assert (await reads(parent), await reads(scoped)) == (["a", "b"], ["a"])

    run(story)


@pytest.mark.parametrize(
    ("action", "sent"),
    [
        ("AssumeRole", {"policy": READ_A}),
        ("AssumeRole", {"Policy": json.loads(READ_A)}),
        ("AssumeRole", {"Policy": ""}),
        ("AssumeRole", {"SessionPolicy": READ_A}),
        ("AssumeRole", {"PolicyArns": ["arn:aws:iam::aws:policy/readonly"]}),
        ("AssumeRole", {"PolicyArns": [{"Arn": "arn:aws:iam::aws:policy/readonly"}]}),
        ("AssumeRole", {"RoleARN": "arn:aws:iam::123456789012:role/reader"}),
        ("AssumeRole", {"Tags": [{"Key": "team", "Value": "web"}]}),
        ("GetSessionToken", {"Policy": READ_A}),
    ],
)
def test_a_limit_that_would_be_ignored_is_an_error(run, action, sent):
    """Otherwise the client hands out its full permissions and believes that they are limited."""

    async def story(web):
        status, answer = await Actor(web).api("POST", f"sts/{action}", sent)
        assert (status, answer["code"]) == (400, "ValidationError")

    run(story)


def test_replacing_the_root_secret_ends_its_sessions_and_links(tmp_path, opener, settings_of):
    """Operators replace a leaked secret and keep the access key."""

    async def main():
        async with opener(tmp_path) as web:
            root = await filled(web)
            role = await root.role("job", allow("s3:*"))
            sessions = [await root.session("GetSessionToken"), await root.session(RoleArn=role)]
            url = (await root.api("POST", "shares", {"bucket": "box", "key": "a/1"}))[1]["url"]
        for secret, expected in ((root.keys[1], 200), ("a-new-secret-0123456789", 403)):
            settings = settings_of(tmp_path)
            access = replace(settings.access, root_secret_key=Secret(secret))
            async with open_node(replace(settings, access=access), clock=web.clock) as web.node:
                statuses = [(await one.s3("GET", "/box/a/1")).status for one in sessions]
                assert [*statuses, (await open_link(web, url)).status] == [expected] * 3

    anyio.run(main)


def test_a_chained_session_expires_with_its_parent_and_inherits_transitive_tags(run):
    """Assuming a role again must neither extend a session nor shed the tag that confines it."""

    async def story(web):
        root = await filled(web)
        by_team = allow("s3:GetObject", f"{S3}box/${{aws:PrincipalTag/team}}/*")
        role = await root.role("job", by_team, allow("sts:*"), Tags=[{"Key": "team", "Value": "b"}])
        assert await reads(await root.session(RoleArn=role)) == ["b"]
        tags = [{"Key": "team", "Value": "a"}]
        first = await root.session(
            RoleArn=role, DurationSeconds=900, Tags=tags, TransitiveTagKeys=["team"]
        )
        second = await first.session(RoleArn=role, DurationSeconds=3600)
        assert await reads(second) == ["a"]
        again = {"RoleArn": role, "RoleSessionName": "job", "Tags": [{"Key": "TEAM", "Value": "b"}]}
        assert (await first.api("POST", "sts/AssumeRole", again))[0] == 400
        web.clock.at += 900_000
        assert (await second.s3("GET", "/box/a/1")).code == "ExpiredToken"

    run(story)


def test_session_tags_need_permission_to_tag(run):
    """Tags select what a role may read, so a caller must not choose them unasked."""

    async def story(web):
        root = Actor(web)
        eve, named = await root.user("eve"), {"AWS": await root.arn("user/eve")}
        for name, actions, expected in (
            ("plain", "sts:AssumeRole", 403),
            ("tagged", ["sts:AssumeRole", "sts:TagSession"], 200),
        ):
            trust = policy(allow(actions, None, Principal=named))
            role = await root.role(name, allow("s3:*"), AssumeRolePolicyDocument=trust)
            sent = {"RoleArn": role, "RoleSessionName": "job", "Tags": [{"Key": "a", "Value": "b"}]}
            assert (await eve.api("POST", "sts/AssumeRole", sent))[0] == expected

    run(story)


def test_issued_credentials_fit_into_a_request(run):
    """Managed session policies are referred to, not copied, and a token that could not be sent is not issued."""

    async def story(web):
        root = await filled(web)
        wide = policy(allow("s3:GetObject", [f"{S3}box/a/{number}*" for number in range(150)]))
        arns = [
            {
                "arn": (await root.do("iam/CreatePolicy", PolicyName=name, PolicyDocument=wide))[
                    "Policy"
                ]["Arn"]
            }
            for name in ("one", "two")
        ]
        scoped = await root.session(PolicyArns=arns)
        assert len(scoped.keys[2]) < 1000
        assert await reads(scoped) == ["a"]
        narrower = {"PolicyDocument": policy(deny("s3:*")), "SetAsDefault": True}
        await root.do("iam/CreatePolicyVersion", PolicyArn=arns[0]["arn"], **narrower)
        assert await reads(scoped) == []
        tags = [{"Key": f"tag{number}", "Value": "v" * 256} for number in range(30)]
        sent = {"RoleArn": await root.role("job", allow("s3:*")), "RoleSessionName": "job"}
        _, answer = await root.api("POST", "sts/AssumeRole", {**sent, "Tags": tags})
        assert answer["code"] == "PackedPolicyTooLarge"

    run(story)


def test_a_token_of_the_previous_release_works_until_its_key_is_deactivated(run, tmp_path):
    """Sessions must survive an upgrade; their tokens end after the role ID."""

    async def story(web):
        root = await filled(web)
        eve = await root.user("eve", allow("s3:*"))
        access_key, secret, _ = (await eve.session()).keys
        fields = [
            access_key,
            web.clock.at,
            web.clock.at + 900_000,
            eve.keys[0],
            "",
            "",
            "",
            [READ_A],
            [],
            "",
        ]
        store_key = bytes.fromhex((tmp_path / "d0" / "store-key").read_text().split()[0])
        sealed = Sealer(store_key, os.urandom).seal(json.dumps(fields), access_key)
        old = Actor(web, (access_key, secret, base64.urlsafe_b64encode(sealed).decode()))
        assert await reads(old) == ["a"]
        await root.do(
            "iam/UpdateAccessKey", UserName="eve", AccessKeyId=eve.keys[0], Status="Inactive"
        )
        assert await reads(old) == []

    run(story)
