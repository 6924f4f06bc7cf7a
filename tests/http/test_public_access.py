"""The admin API's account of a bucket's public access, compared with real anonymous requests."""

from __future__ import annotations

import json

import msgspec

from objstore.admin.access.policies import BucketAccess
from objstore.admin.access.public_access import PublicGrant
from objstore.service.buckets.policy_warnings import PolicyWarnings
from objstore.testing.raw_client import RawCall
from tests.http.conftest import HOST
from tests.kit.clients.browser import ANN, Browser
from tests.kit.clients.iam import Iam

BOX = "arn:aws:s3:::box"
KEYS = ("top", "pub/a.jpg", "anonymous/a")
OFFICE = {"aws:Referer": "https://office.example/"}


def allow(action="s3:GetObject", resource=f"{BOX}/*", **more):
    statement = {"Effect": "Allow", "Principal": "*", "Action": action, "Resource": resource}
    return {name: value for name, value in (statement | more).items() if value is not None}


def deny(*arguments, **more):
    return allow(*arguments, Effect="Deny", **more)


def policy(statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()


async def anonymous_actions(web):
    """Return the actions for which some unsigned request succeeds."""
    found = set()
    for action, method, path, query in (
        *(("s3:GetObject", "GET", f"/box/{key}", ()) for key in KEYS),
        *(("s3:ListBucket", "GET", "/box", (("prefix", prefix),)) for prefix in ("", "pub/")),
        ("s3:PutObject", "PUT", "/box/pub/new", ()),
    ):
        for more in ((), (("referer", OFFICE["aws:Referer"]),)):
            headers = (("host", HOST), ("content-length", "0"), *more)
            if (await web.send(RawCall(method, path, query, headers))).status == 200:
                found.add(action)
    return found


async def root_with_objects(web):
    for key in KEYS:
        await web.ask("PUT", f"/box/{key}", body=b"x")
    browser = Browser(web)
    await browser.sign_in()
    return browser


async def access_of(browser):
    status, access = await browser.api("GET", "bucket-access", bucket="box")
    assert status == 200, access
    assert (await browser.api("GET", "buckets"))[1]["buckets"][0]["is_public"] == bool(
        access["grants"]
    )
    return access


async def put(web, setting, body):
    answer = await web.ask("PUT", "/box", ((setting, ""),), body=body)
    assert answer.status in {200, 204}, answer.body


def test_reported_access_is_what_anonymous_requests_get(run):
    """Matching policy text misses wildcards, prefixes and conditions, and ignores Denies."""

    async def story(web):
        browser = await root_with_objects(web)
        user = (await Iam(web).do("CreateUser", UserName="eve")).element("Arn")
        for statements in (
            allow(),
            [allow("s3:ListBucket", BOX), allow(Principal={"AWS": ["*", user]})],
            [allow("S3:Get*", f"{BOX}/pub/*.jp?")],
            [allow("s3:*", "arn:aws:s3:::b*")],
            [allow(None, NotAction="s3:GetObject")],
            [allow(resource=None, NotResource=f"{BOX}/top")],
            [allow(resource=f"{BOX}/${{aws:userid}}/*")],
            [allow(resource=f"{BOX}/${{aws:username, 'pub'}}/*")],
            [allow(resource=f"{BOX}/${{aws:username}}/*")],
            [allow("s3:ListBucket", BOX, Condition={"StringLike": {"s3:prefix": "pub/*"}})],
            [allow("s3:*", [BOX, f"{BOX}/*"], Condition={"StringLike": {"s3:prefix": "pub/*"}})],
            [allow(Condition={"StringEquals": OFFICE})],
            [allow(Condition={"StringEquals": {"aws:PrincipalArn": user}})],
            [allow(Principal={"AWS": user})],
            [allow(), deny()],
            [allow(), deny(Condition={"Null": {"aws:PrincipalAccount": "true"}})],
            [allow(["s3:GetObject", "s3:PutObject"]), deny("s3:Put*")],
            [allow(), deny(resource=f"{BOX}/pub/*")],
            [allow(resource=f"{BOX}/pub/*"), deny(resource=f"{BOX}/p*")],
            [allow(resource=f"{BOX}/*.jpg"), deny(resource=None, NotResource=f"{BOX}/pub/*")],
            [allow(), deny(Condition={"StringNotEquals": OFFICE})],
            [allow(), deny(Principal=None, NotPrincipal={"AWS": user})],
        ):
            await put(web, "policy", policy(statements))
            access = await access_of(browser)
            grants = [one for one in access["grants"] if one["audience"] == "anonymous"]
            reported = {action for grant in grants for action in grant["actions"]}
            main = reported & {"s3:GetObject", "s3:ListBucket", "s3:PutObject"}
            assert main == await anonymous_actions(web), statements
            if access["private_policy"]:
                await put(web, "policy", access["private_policy"].encode())
                assert (await access_of(browser))["grants"] == [], statements
                assert await anonymous_actions(web) == set(), statements

    run(story)


def test_a_grant_names_its_statement_and_its_limits(run):
    """The console shows exactly this, and a supported policy gets no warning."""

    async def story(web):
        browser = await root_with_objects(web)
        listing = allow("s3:ListBucket", BOX, Condition={"StringEquals": OFFICE})
        await put(web, "policy", policy([deny("s3:DeleteObject"), listing]))
        (grant,) = msgspec.convert(await access_of(browser), BucketAccess).grants
        assert grant == PublicGrant(
            audience="anonymous",
            statement=1,
            actions=["s3:ListBucket"],
            resources=[BOX],
            is_limited=True,
        )
        _, warnings = await browser.api("GET", "policy-warnings")
        assert msgspec.convert(warnings, PolicyWarnings).policy_warnings == []

    run(story)


def test_proposed_policies_keep_everything_else(run):
    """A lost Deny, a lost user or a changed `Version` would alter other people's access."""

    async def story(web):
        browser = await root_with_objects(web)
        user = (await Iam(web).do("CreateUser", UserName="eve")).element("Arn")
        guard = deny("s3:DeleteObject", Sid="PublicRead")
        shared = allow(Principal={"AWS": ["*", user]})
        await put(web, "policy", json.dumps({"Id": "x", "Statement": [guard, shared]}).encode())
        private = (await access_of(browser))["private_policy"]
        kept = [guard, allow(Principal={"AWS": [user]})]
        assert json.loads(private) == {"Id": "x", "Statement": kept}
        await put(web, "policy", private.encode())
        public = (await access_of(browser))["public_policy"]
        assert json.loads(public) == {"Id": "x", "Statement": [*kept, allow()]}

    run(story)


def test_acls_and_the_public_access_block_count(run):
    """A bucket without any policy can be public, and one with a public policy can be private."""

    async def story(web):
        browser = await root_with_objects(web)
        rule = b"<Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>"
        await put(web, "ownershipControls", b"<OwnershipControls>%s</OwnershipControls>" % rule)
        assert (await access_of(browser))["honors_object_acls"]
        for acl, audience in (
            ("public-read", "anonymous"),
            ("authenticated-read", "authenticated"),
        ):
            await web.ask("PUT", "/box", (("acl", ""),), (("x-amz-acl", acl),))
            (grant,) = (await access_of(browser))["grants"]
            assert (grant["audience"], grant["statement"]) == (audience, None)
        await put(web, "policy", policy(allow()))
        switches = "".join(
            f"<{n}>true</{n}>" for n in ("IgnorePublicAcls", "RestrictPublicBuckets")
        )
        block = f"<PublicAccessBlockConfiguration>{switches}</PublicAccessBlockConfiguration>"
        await put(web, "publicAccessBlock", block.encode())
        access = await access_of(browser)
        assert (access["grants"], access["honors_object_acls"]) == ([], False)
        assert await anonymous_actions(web) == set()

    run(story)


def test_reading_bucket_access_needs_get_bucket_policy(run):
    """The response contains the policy."""

    async def story(web):
        await put(web, "policy", policy(allow()))
        other = Browser(web)
        await other.sign_in(ANN)
        assert (await other.api("GET", "bucket-access", bucket="box"))[0] == 403

    run(story)
