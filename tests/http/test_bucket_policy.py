"""Policies of buckets from PUT to the request that they decide, over a whole node."""

from __future__ import annotations

import json

from objstore.testing.raw_client import RawCall
from tests.kit.clients.iam import Iam

BOX = ("arn:aws:s3:::box", "arn:aws:s3:::box/*")


def policy(*statements):
    """Return a document; a statement is effect, principal, actions, and conditions if there are any."""
    members = [
        {"Effect": effect, "Principal": principal, "Action": actions, "Resource": BOX}
        | ({"Condition": condition[0]} if condition else {})
        for effect, principal, actions, *condition in statements
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": members}).encode()


async def set_policy(web, *statements, headers=()):
    answer = await web.ask("PUT", "/box", [("policy", "")], headers, policy(*statements))
    assert answer.status == 204, answer.body
    return answer


async def anonymously(web, method, path, query=(), headers=(), body=b""):
    headers = (*headers, ("host", "store.example"), ("content-length", str(len(body))))
    return await web.send(RawCall(method, path, tuple(query), headers, body))


def ann_of(web):
    return web.as_user("ann-key", "ann-secret-0123")


def test_a_policy_is_kept_as_it_was_sent(run):
    """Tools compare what they read with what they wrote (s3 rule 6.3.1)."""

    async def story(web):
        asked = [("policy", "")]
        assert (await web.ask("GET", "/box", asked)).code == "NoSuchBucketPolicy"
        text = b"{ " + policy(("Allow", "*", "s3:GetObject"))[1:]
        put = await web.ask("PUT", "/box", asked, body=text)
        assert (put.status, put.body) == (204, b"")
        got = await web.ask("GET", "/box", asked)
        assert (got.body, got.headers["content-type"]) == (text, "application/json")
        status = [("policyStatus", "")]
        assert (await web.ask("GET", "/box", status)).element("IsPublic") == "true"
        for _ in range(2):
            assert (await web.ask("DELETE", "/box", asked)).status == 204
        assert (await web.ask("GET", "/box", asked)).code == "NoSuchBucketPolicy"
        assert (await web.ask("GET", "/box", status)).element("IsPublic") == "false"

    run(story)


def test_a_malformed_policy_changes_nothing(run):
    """The refusal names the element, and the policy before stays in force."""

    async def story(web):
        await set_policy(web, ("Allow", "*", "s3:GetObject"))
        bad = policy(("Allow", "*", "s3:Fly"))
        answer = await web.ask("PUT", "/box", [("policy", "")], body=bad)
        assert (answer.status, answer.code) == (400, "MalformedPolicy")
        assert answer.element("Detail") == "Statement[0].Action: s3:Fly"
        assert (await web.ask("GET", "/box", [("policyStatus", "")])).element("IsPublic") == "true"

    run(story)


def test_anybody_reads_what_is_public_and_nothing_else(run):
    """A published file needs no key; what is missing is a secret to those who may not list (s3 rules 6.3.11, 6.12.1)."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=b"hello")
        assert (await anonymously(web, "GET", "/box/k")).code == "AccessDenied"
        await set_policy(web, ("Allow", "*", "s3:GetObject"))
        for caller in (anonymously, lambda _, *call: ann_of(web).ask(*call)):
            assert (await caller(web, "GET", "/box/k")).body == b"hello"
            assert (await caller(web, "GET", "/box/none")).code == "AccessDenied"
            assert (await caller(web, "GET", "/box")).code == "AccessDenied"
            assert (await caller(web, "DELETE", "/box/k")).code == "AccessDenied"
        await set_policy(web, ("Allow", "*", ["s3:GetObject", "s3:ListBucket"]))
        assert (await anonymously(web, "GET", "/box/none")).code == "NoSuchKey"
        assert (await anonymously(web, "GET", "/box")).status == 200
        assert (
            await anonymously(web, "GET", "/box/k", [("versionId", "null")])
        ).code == "AccessDenied"
        await web.ask("DELETE", "/box", [("policy", "")])
        assert (await anonymously(web, "GET", "/box/k")).code == "AccessDenied"

    run(story)


def test_another_user_gets_what_he_is_given(run):
    """One application, one folder: reading and writing there, and no bucket but this."""

    async def story(web):
        ann = ann_of(web)
        arn = {"AWS": f"arn:aws:iam::{web_account(web)}:user/ann"}
        await set_policy(web, ("Allow", arn, ["s3:PutObject", "s3:DeleteObject"]))
        assert (await ann.ask("PUT", "/box/a", body=b"x")).status == 200
        assert (await ann.ask("GET", "/box/a")).code == "AccessDenied"
        tagged = await ann.ask("PUT", "/box/a", headers=[("x-amz-tagging", "a=b")], body=b"x")
        assert tagged.code == "AccessDenied"
        assert (await anonymously(web, "PUT", "/box/a", body=b"x")).code == "AccessDenied"
        assert (await ann.ask("DELETE", "/box/a")).status == 204
        assert (await ann.ask("GET", "/box", [("policy", "")])).code == "AccessDenied"

    def web_account(web):
        from objstore.service.access.identities import Identities, UserEntry

        return Identities([UserEntry("ann", "k", "s")]).identity_of("k").account_id

    run(story)


def test_each_key_of_a_long_removal_is_judged(run):
    """One document names many objects, and only some of them are the caller's (s3 rule 7.4.7)."""

    async def story(web):
        for key in ("mine/a", "yours/a"):
            await web.ask("PUT", f"/box/{key}", body=b"x")
        statement = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:DeleteObject",
            "Resource": "arn:aws:s3:::box/mine/*",
        }
        await web.ask(
            "PUT", "/box", [("policy", "")], body=json.dumps({"Statement": statement}).encode()
        )
        entries = "".join(f"<Object><Key>{key}</Key></Object>" for key in ("mine/a", "yours/a"))
        body = f"<Delete>{entries}</Delete>".encode()
        answer = await ann_of(web).ask("POST", "/box", [("delete", "")], digest(body), body)
        assert answer.element("Deleted") == "<Key>mine/a</Key>"
        assert "yours/a" in answer.element("Error")
        assert answer.code == "AccessDenied"
        assert (await web.ask("GET", "/box/yours/a")).body == b"x"

    def digest(body):
        import base64
        import hashlib

        return [("content-md5", base64.b64encode(hashlib.md5(body).digest()).decode())]

    run(story)


def test_a_copy_needs_both_ends(run):
    """A copy is no way around a policy (s3 rule 7.4.7)."""

    async def story(web):
        ann = ann_of(web)
        await ann.ask("PUT", "/of-ann")
        await web.ask("PUT", "/box/k", body=b"hello")
        source = [("x-amz-copy-source", "/box/k")]
        assert (await ann.ask("PUT", "/of-ann/k", headers=source)).code == "AccessDenied"
        await set_policy(web, ("Allow", "*", "s3:GetObject"))
        assert (await ann.ask("PUT", "/of-ann/k", headers=source)).status == 200
        missing = [("x-amz-copy-source", "/box/none")]
        assert (await ann.ask("PUT", "/of-ann/k", headers=missing)).code == "AccessDenied"

    run(story)


def test_conditions_see_the_request(run):
    """Tags of the object, tags that come along, how it was signed: what policies are written with (s3 rules 6.3.7, 6.3.8)."""

    async def story(web):
        ann, get = ann_of(web), ["s3:GetObject", "s3:PutObjectTagging", "s3:PutObject"]
        await web.ask("PUT", "/box/open", headers=[("x-amz-tagging", "for=all")], body=b"open")
        await web.ask("PUT", "/box/shut", body=b"shut")
        tagged = {"StringEquals": {"s3:ExistingObjectTag/for": "all"}}
        await set_policy(web, ("Allow", "*", get, tagged))
        assert (await ann.ask("GET", "/box/open")).body == b"open"
        assert (await ann.ask("GET", "/box/shut")).code == "AccessDenied"
        brings = {"StringEquals": {"s3:RequestObjectTag/for": "all"}}
        await set_policy(web, ("Allow", "*", get, brings))
        document = "<Tagging><TagSet><Tag><Key>for</Key><Value>{}</Value></Tag></TagSet></Tagging>"
        for value, status in (("all", 200), ("none", 403)):
            header = [("x-amz-tagging", f"for={value}")]
            assert (await ann.ask("PUT", "/box/open", headers=header, body=b"x")).status == status
            body = document.format(value).encode()
            put = await ann.ask("PUT", "/box/open", [("tagging", "")], body=body)
            assert put.status == status, put.body
        await set_policy(
            web, ("Allow", "*", get, {"StringEquals": {"s3:authType": "REST-QUERY-STRING"}})
        )
        assert (await ann.ask("GET", "/box/open")).code == "AccessDenied"
        assert (await web.send(ann.presigned("GET", "/box/open"))).status == 200

    run(story)


def test_a_presigned_url_ends_with_the_right_of_its_signer(run):
    """It is judged when it is used (s3 rule 7.4.5)."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=b"hello")
        url = ann_of(web).presigned("GET", "/box/k")
        await set_policy(web, ("Allow", "*", "s3:GetObject"))
        assert (await web.send(url)).body == b"hello"
        await web.ask("DELETE", "/box", [("policy", "")])
        assert (await web.send(url)).code == "AccessDenied"

    run(story)


def test_the_owner_can_always_mend_a_policy(run):
    """Nobody but him can, and others must confirm that they lock themselves out (s3 rules 6.3.12, 7.4.4)."""

    async def story(web):
        await set_policy(web, ("Deny", "*", "s3:*"))
        assert (await web.ask("GET", "/box")).code == "AccessDenied"
        await set_policy(web, ("Allow", "*", "s3:PutBucketPolicy"))
        locked = policy(("Allow", "*", "s3:GetObject"))
        ann, asked = web.as_user(*await Iam(web).make("eve")), [("policy", "")]
        assert (await ann.ask("PUT", "/box", asked, body=locked)).code == "AccessDenied"
        confirmed = [("x-amz-confirm-remove-self-bucket-access", "true")]
        assert (await ann.ask("PUT", "/box", asked, confirmed, locked)).status == 204
        assert (await ann.ask("PUT", "/box", asked, confirmed, locked)).code == "AccessDenied"

    run(story)


def test_a_block_of_public_access(run):
    """It refuses new public policies, and switches off old ones for strangers (s3 rule 6.2.3)."""

    async def story(web):
        asked = [("publicAccessBlock", "")]
        await web.ask("PUT", "/box/k", body=b"hello")
        assert (await web.ask("GET", "/box", asked)).code == "NoSuchPublicAccessBlockConfiguration"
        await set_policy(web, ("Allow", "*", "s3:GetObject"))
        document = "<PublicAccessBlockConfiguration><{0}>{1}</{0}></PublicAccessBlockConfiguration>"
        for name, value, status in (
            ("RestrictPublicBuckets", "TRUE", 200),
            ("RestrictPublicBuckets", "yes", 400),
            ("BlockEverything", "true", 400),
        ):
            body = document.format(name, value).encode()
            assert (await web.ask("PUT", "/box", asked, body=body)).status == status
        assert (await web.ask("GET", "/box", asked)).element("RestrictPublicBuckets") == "true"
        assert (await anonymously(web, "GET", "/box/k")).code == "AccessDenied"
        await web.ask(
            "PUT", "/box", asked, body=document.format("BlockPublicPolicy", "true").encode()
        )
        assert (await anonymously(web, "GET", "/box/k")).status == 200
        public = policy(("Allow", "*", "s3:*"))
        assert (await web.ask("PUT", "/box", [("policy", "")], body=public)).code == "AccessDenied"
        assert (await web.ask("DELETE", "/box", asked)).status == 204
        assert (await web.ask("PUT", "/box", [("policy", "")], body=public)).status == 204

    run(story)


def test_ownership_of_objects(run):
    """Terraform sets it on every bucket, and reads it back (s3 rule 6.2.2)."""

    async def story(web):
        asked = [("ownershipControls", "")]
        rule = "<OwnershipControls><Rule><ObjectOwnership>{}</ObjectOwnership></Rule></OwnershipControls>"
        for value, status in (("ObjectWriter", 200), ("BucketOwnerPreferred", 200), ("Mine", 400)):
            assert (
                await web.ask("PUT", "/box", asked, body=rule.format(value).encode())
            ).status == status
        assert (await web.ask("GET", "/box", asked)).element(
            "ObjectOwnership"
        ) == "BucketOwnerPreferred"
        assert (await web.ask("DELETE", "/box", asked)).status == 204
        assert (await web.ask("GET", "/box", asked)).code == "OwnershipControlsNotFoundError"
        await web.ask("PUT", "/new", headers=[("x-amz-object-ownership", "BucketOwnerEnforced")])
        assert (await web.ask("GET", "/new", asked)).element(
            "ObjectOwnership"
        ) == "BucketOwnerEnforced"

    run(story)
