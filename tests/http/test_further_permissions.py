"""Permissions that a request needs beyond that of its operation, and access that no policy can grant."""

from __future__ import annotations

import hashlib
from base64 import b64encode

from objstore.testing import S3Server
from tests.kit.clients.actor import S3, Actor, allow, deny, open_link, policy
from tests.kit.clients.browser import ANN

BOX = [f"{S3}box", f"{S3}box/*"]
POLICY = [("policy", "")]
EMPTY_ETAG = hashlib.md5(b"").hexdigest()


def test_tags_are_neither_copied_nor_counted_without_permission(run):
    """A copy would hand the tags to a caller who may not read them, and set tags that it may not set."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/a", headers=[("x-amz-tagging", "class=secret")])
        copy = [("x-amz-copy-source", "box/a")]
        for denied, count in (("GetObjectTagging", None), ("PutObjectTagging", "1")):
            user = await root.user(denied, allow("s3:*"), deny(f"s3:{denied}"))
            assert (await user.s3("PUT", "/box/b", headers=copy)).status == 403
            without = [*copy, ("x-amz-tagging-directive", "REPLACE")]
            assert (await user.s3("PUT", "/box/b", headers=without)).status == 200
            assert (await user.s3("GET", "/box/a")).headers.get("x-amz-tagging-count") == count

    run(story)


def test_head_does_not_count_tags_without_permission():
    with S3Server(buckets=["box"], syncs=False) as server:
        iam = server.client("iam")
        iam.create_user(UserName="eve")
        iam.attach_user_policy(UserName="eve", PolicyArn="arn:aws:iam::aws:policy/readonly")
        key = iam.create_access_key(UserName="eve")["AccessKey"]
        server.client().put_object(Bucket="box", Key="a", Tagging="class=secret")
        eve = server.client(
            aws_access_key_id=key["AccessKeyId"], aws_secret_access_key=key["SecretAccessKey"]
        )
        for client, count in ((server.client(), 1), (eve, None)):
            answers = [client.head_object(Bucket="box", Key="a") for _ in range(10)]
            assert {answer.get("TagCount") for answer in answers} == {count}


def test_a_conditional_overwrite_needs_permission_to_read(run):
    """Its result tells whether the object exists and has that ETag."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/a")
        for name, actions, expected in (("blind", "s3:Put*", 403), ("seeing", "s3:*Object", 200)):
            user = await root.user(name, allow(actions))
            assert (
                await user.s3("PUT", "/box/a", headers=[("if-match", EMPTY_ETAG)])
            ).status == expected

    run(story)


def test_a_bulk_delete_is_conditional_by_its_entries_and_not_by_a_header(run):
    """DeleteObjects ignores `If-Match`, so the header must not satisfy a policy that requires conditional deletes."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/a")
        unconditional = {"Null": {"s3:if-match": "true"}}
        await root.put_bucket_policy(
            deny("s3:DeleteObject", BOX[1], Principal="*", Condition=unconditional)
        )
        for condition, left in (("", 200), (f"<ETag>{EMPTY_ETAG}</ETag>", 404)):
            body = f"<Delete><Object><Key>a</Key>{condition}</Object></Delete>".encode()
            headers = [
                ("content-md5", b64encode(hashlib.md5(body).digest()).decode()),
                ("if-match", "x"),
            ]
            assert (await root.s3("POST", "/box", [("delete", "")], headers, body)).status == 200
            assert (await root.s3("GET", "/box/a")).status == left

    run(story)


def test_another_account_cannot_be_given_the_bucket_policy(run):
    """`s3:*` for a partner or for everyone must not include taking over the bucket."""

    async def story(web):
        root, tenant = Actor(web), Actor(web, tuple(ANN.values()))
        everything = allow("s3:*", BOX, Principal="*")
        await root.put_bucket_policy(everything)
        answers = [
            await tenant.s3("GET", "/box", POLICY),
            await tenant.s3("PUT", "/box", POLICY, body=policy(everything).encode()),
            await tenant.s3("DELETE", "/box", POLICY),
            await tenant.s3("GET", "/_/api/v1/bucket-access", [("bucket", "box")]),
            await open_link(web, "http://store.example/box?policy"),
        ]
        assert {answer.status for answer in answers} == {405}
        assert (await (await root.user("eve")).s3("GET", "/box", POLICY)).status == 200

    run(story)


def test_a_link_does_not_follow_its_bucket_name_to_another_tenant(run):
    """Root may read every bucket, so its links would serve the new owner's object."""

    async def story(web):
        root, tenant = Actor(web), Actor(web, tuple(ANN.values()))
        await root.s3("PUT", "/box/a")
        url = (await root.api("POST", "shares", {"bucket": "box", "key": "a"}))[1]["url"]
        for who, method, path in (
            *((root, "DELETE", "/box/a"), (root, "DELETE", "/box")),
            *((tenant, "PUT", "/box"), (tenant, "PUT", "/box/a")),
        ):
            assert (await who.s3(method, path)).status < 300
        assert (await open_link(web, url)).status == 403

    run(story)


def test_a_users_session_cannot_make_itself_permanent_and_can_be_denied(run):
    """A new access key would outlast the session, and a Deny of STS has to mean every way to get one."""

    async def story(web):
        root = Actor(web)
        eve = await root.user("eve", allow("iam:CreateAccessKey"))
        session = await eve.session("GetSessionToken")
        assert (await session.iam.send("CreateAccessKey", UserName="EVE")).status == 403
        assert (await eve.iam.send("CreateAccessKey")).status == 200
        confined = await root.user("confined", deny("sts:*"))
        for action in ("AssumeRole", "GetSessionToken"):
            assert (await confined.sts.send(action)).status == 403

    run(story)


def test_a_tenant_does_not_see_the_policy_names_of_another_account(run):
    """The list of denied requests on its bucket includes callers of other accounts."""

    async def story(web):
        root, tenant = Actor(web), Actor(web, tuple(ANN.values()))
        await tenant.s3("PUT", "/theirs")
        eve = await root.user("eve", deny("s3:*", Sid="Takeover"))
        assert (await eve.s3("GET", "/theirs")).status == 403
        for who, reason in ((root, "IAM Policy, own: Takeover"), (tenant, "IAM Policy")):
            (shown,) = (await who.do("iam/ListRefusedRequests"))["RefusedRequests"]
            assert shown["Reason"] == reason

    run(story)
