"""A policy that is accepted is enforced: each condition key on each path, and only where the operation uses it."""

from __future__ import annotations

import hmac
from base64 import b64encode
from types import SimpleNamespace

import pytest

from objstore.policy.condition_keys import GLOBAL_KEYS
from objstore.service.objects.acl import AclService
from objstore.testing.raw_client import RawCall
from tests.kit.clients.actor import S3, Actor, allow, deny, policy
from tests.kit.clients.browser import ANN, PAGE, Browser
from tests.kit.clients.iam import HOST

BOX = [f"{S3}box", f"{S3}box/*"]
TAGGING = b"<Tagging><TagSet><Tag><Key>class</Key><Value>%b</Value></Tag></TagSet></Tagging>"


def described(app):
    """Return an application whose requests all have an address, a user agent and a referrer."""

    async def call(scope, receive, send):
        headers = [
            *scope["headers"],
            (b"user-agent", b"test"),
            (b"referer", b"https://app.example/"),
        ]
        await app(scope | {"client": ("192.0.2.1", 1), "headers": headers}, receive, send)

    return call


def test_a_deny_on_any_global_key_applies_on_every_path(run):
    """A key that one path does not supply is a way around the Deny."""

    async def story(web):
        web.node = SimpleNamespace(app=described(web.node.app), console=described(web.node.console))
        root = Actor(web)
        await root.s3("PUT", "/box/a")
        role = await root.role("job", allow("*"))
        eve = await root.user("eve", allow("*"), Tags=[{"Key": "team", "Value": "web"}])
        session, browser = await eve.session("GetSessionToken"), Browser(web)
        await browser.sign_in(dict(zip(ANN, eve.keys, strict=True)))

        async def statuses(*, with_console):
            answers = [
                await session.s3("GET", "/box/a"),
                await session.s3("GET", "/"),
                await session.iam.send("ListUsers"),
                await session.sts.send("AssumeRole", RoleArn=role, RoleSessionName="job"),
                await session.s3("GET", "/_/api/v1/cluster"),
                await session.s3("GET", "/_/api/v1/search", [("bucket", "box")]),
                await session.s3("POST", "/_/api/v1/iam/ListUsers"),
            ]
            if with_console:
                answers.append(await browser.ask("GET", "/s3/box/a", PAGE))
                answers.append(
                    await browser.ask("POST", "/api/v1/shares", body={"bucket": "box", "key": "a"})
                )
            return {answer.status for answer in answers}

        assert await statuses(with_console=True) == {200}
        for key in GLOBAL_KEYS.keys() - {"aws:federatedprovider"}:
            name = f"{key}team" if key.endswith("/") else key
            text = policy(deny("*", Condition={"Null": {name: "false"}}))
            await root.do("iam/PutUserPolicy", UserName="eve", PolicyName="p", PolicyDocument=text)
            only_in_sessions = key in {"aws:tokenissuetime", "aws:multifactorauthpresent"}
            assert await statuses(with_console=not only_in_sessions) == {403}, key

    run(story)


def test_a_parameter_that_the_operation_ignores_does_not_satisfy_a_condition(run):
    """Otherwise `?prefix=` on a GET, or a tagging header next to a document, opens what the policy confines."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/a")
        eve = await root.user(
            "eve",
            allow("s3:*", BOX, Condition={"StringEquals": {"s3:prefix": "eve/"}}),
            allow("s3:*", BOX, Condition={"StringEquals": {"s3:RequestObjectTag/class": "open"}}),
            allow("s3:GetObject", f"{S3}box/eve/*"),
        )
        own, tagged = [("prefix", "eve/")], [("x-amz-tagging", "class=open")]
        assert (await eve.s3("GET", "/box", own)).status == 200
        assert (await eve.s3("PUT", "/box/eve/b", headers=tagged)).status == 200
        assert (
            await eve.s3("PUT", "/box/a", [("tagging", "")], body=TAGGING % b"open")
        ).status == 200
        copy = [("x-amz-copy-source", "box/eve/b"), *tagged]
        replaced = [*copy, ("x-amz-tagging-directive", "REPLACE")]
        assert (await eve.s3("PUT", "/box/c", headers=replaced)).status == 200
        denied = [
            await eve.s3("GET", "/box/a", own),
            await eve.s3("GET", "/box", [("policy", ""), *own]),
            await eve.s3("GET", "/box/a", headers=tagged),
            await eve.s3("PUT", "/box/c", headers=copy),
            await eve.s3("PUT", "/box/a", [("tagging", "")], tagged, TAGGING % b"secret"),
        ]
        assert [answer.status for answer in denied] == [403] * len(denied)

    run(story)


def test_keys_from_documents_and_tags_reach_a_deny(run):
    """The location is in the request body, and a tag key in another case must not hide a tag."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/a", headers=[("x-amz-tagging", "CLASS=open&class=secret")])
        eve = await root.user(
            "eve",
            allow("s3:*"),
            deny(
                "s3:GetObject", Condition={"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}
            ),
            deny("s3:CreateBucket", Condition={"StringLike": {"s3:LocationConstraint": "eu-*"}}),
        )
        assert (await eve.s3("GET", "/box/a")).status == 403
        body = b"<CreateBucketConfiguration><LocationConstraint>eu-west-1</LocationConstraint></CreateBucketConfiguration>"
        assert (await eve.s3("PUT", "/abroad", body=body)).status == 403
        assert (await eve.s3("PUT", "/home")).status == 200

    run(story)


def test_every_way_to_save_a_policy_rejects_an_unsupported_key_by_name(run):
    """Bucket, inline, managed, session and trust policies have one check."""

    async def story(web):
        root = Actor(web)
        await root.user("eve")
        condition = {"Condition": {"StringEquals": {"aws:SourceVpc": "vpc-1"}}}
        text = policy(deny("s3:GetObject", f"{S3}box/*", **condition))
        public = policy(deny("s3:GetObject", f"{S3}box/*", Principal="*", **condition))
        trust = policy(deny("sts:AssumeRole", None, Principal="*", **condition))
        answers = [
            await root.s3("PUT", "/box", [("policy", "")], body=public.encode()),
            await root.iam.send(
                "PutUserPolicy", UserName="eve", PolicyName="p", PolicyDocument=text
            ),
            await root.iam.send("CreatePolicy", PolicyName="p", PolicyDocument=text),
            await root.iam.send("CreateRole", RoleName="r", AssumeRolePolicyDocument=trust),
            await root.sts.send("AssumeRole", Policy=text),
        ]
        for answer in answers:
            assert answer.code.startswith("MalformedPolicy")
            assert "aws:SourceVpc" in answer.element("Message")

    run(story)


def test_deny_with_notprincipal_exempts_only_the_named_user(run):
    """AWS's documented form names the user and the account; the account must not exempt its other users."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/a")
        ann, ben = await root.user("ann", allow("s3:*")), await root.user("ben", allow("s3:*"))
        named = {"AWS": [await root.arn("user/ann"), await root.arn("root")]}
        await root.put_bucket_policy(deny("s3:*", BOX, NotPrincipal=named))
        scoped = await ann.session(Policy=policy(allow("s3:GetObject")))
        statuses = [(await one.s3("GET", "/box/a")).status for one in (root, ann, scoped, ben)]
        assert statuses == [200, 200, 200, 403]

    run(story)


def test_presigned_urls_cannot_bypass_a_deny_on_the_signature(run):
    """They send no payload hash, and Signature Version 2 has no signing time either."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/a")
        expires = str(web.clock.at // 1000 + 600)
        signed = hmac.digest(root.keys[1].encode(), f"GET\n\n\n{expires}\n/box/a".encode(), "sha1")
        query = {
            "AWSAccessKeyId": root.keys[0],
            "Expires": expires,
            "Signature": b64encode(signed).decode(),
        }
        old = RawCall("GET", "/box/a", tuple(query.items()), (("host", HOST),))
        new = web.presigned("GET", "/box/a")
        for condition, expected in (
            ({"StringEquals": {"s3:signatureversion": "other"}}, [200, 200]),
            ({"NumericGreaterThan": {"s3:signatureAge": 600_000}}, [403, 200]),
            ({"StringEquals": {"s3:x-amz-content-sha256": "UNSIGNED-PAYLOAD"}}, [403, 403]),
        ):
            await root.put_bucket_policy(
                deny("s3:GetObject", BOX[1], Principal="*", Condition=condition)
            )
            assert [(await web.send(call)).status for call in (old, new)] == expected
            assert (await root.s3("GET", "/box/a")).status == 200

    run(story)


@pytest.mark.parametrize(
    ("method", "path", "query", "headers"),
    [
        ("GET", "/box/a", (), ()),
        ("GET", "/box/a", (("tagging", ""),), ()),
        ("PUT", "/box/copy", (), (("x-amz-copy-source", "box/a"),)),
    ],
)
def test_an_object_that_is_replaced_after_authorization_is_authorized_again(
    run, monkeypatch, method, path, query, headers
):
    """Otherwise the tags of the old object would grant access to the content of the new one."""
    find, after_lookup = AclService.find_version, []

    async def find_then_overwrite(*arguments):
        found = await find(*arguments)
        if after_lookup:
            await after_lookup.pop()()
        return found

    monkeypatch.setattr(AclService, "find_version", find_then_overwrite)

    async def story(web):
        root = Actor(web)
        is_open = {"StringEquals": {"s3:ExistingObjectTag/class": "open"}}
        eve = await root.user("eve", allow("s3:Get*", Condition=is_open), allow("s3:Put*"))
        await root.s3("PUT", "/box/a", headers=[("x-amz-tagging", "class=open")])
        assert (await eve.s3(method, path, query, headers)).status == 200
        after_lookup.append(lambda: root.s3("PUT", "/box/a", body=b"secret"))
        assert (await eve.s3(method, path, query, headers)).status == 403

    run(story)
