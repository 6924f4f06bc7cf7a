"""Merges obey the limits, quotas, locks and Denies of the ordinary requests that they amount to."""

from __future__ import annotations

import hashlib
from base64 import b64encode

import msgspec
import pytest

from objstore.model.instant import MS_PER_DAY
from objstore.s3.objects.object_lock import date_text, parse_date
from tests.kit.clients.actor import S3, Actor, allow, deny
from tests.kit.clients.browser import ANN

VERSION = "a" * 32
LONG_AGO = 40_000_000_000
EVERYTHING = allow("s3:*")
REPLICATION = [
    *("s3:GetBucketVersioning", "s3:PutObject", "s3:PutObjectTagging", "s3:AbortMultipartUpload"),
    *("s3:DeleteObject", "s3:ReplicateObject", "s3:ReplicateDelete"),
]
LOCKS = ["s3:PutObjectRetention", "s3:PutObjectLegalHold", "s3:BypassGovernanceRetention"]
HOLD = "x-amz-object-lock-legal-hold"
UNTIL = "x-amz-object-lock-retain-until-date"


def identity(version_id, at):
    return {"x-amz-merge-version-id": version_id, "x-amz-merge-mtime": str(at)}


def entry(kind, headers, *, key="k", body=b"", stamps=(0, 0, 0)):
    return [kind, key, headers, body, None, stamps]


def md5(body):
    return "content-md5", b64encode(hashlib.md5(body).digest()).decode()


async def merge(actor, *entries, bucket="box", headers=()):
    """Return the error code of each entry; it is empty for a success."""
    body = msgspec.msgpack.encode(entries)
    answer = await actor.s3("POST", f"/{bucket}", [("merge-versions", "")], headers, body)
    assert answer.status == 200, answer.body
    return [code for _, code, _ in msgspec.msgpack.decode(answer.body)]


async def configure(actor, subresource, document, bucket="box"):
    body = document.encode()
    answer = await actor.s3("PUT", f"/{bucket}", [(subresource, "")], [md5(body)], body)
    assert answer.status == 200, answer.body


async def set_versioning(actor, status="Enabled"):
    document = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
    await configure(actor, "versioning", document)


async def enable_lock(actor, mode=None):
    await set_versioning(actor)
    rule = f"<Rule><DefaultRetention><Mode>{mode}</Mode><Days>10</Days></DefaultRetention></Rule>"
    enabled = f"<ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule if mode else ''}"
    await configure(
        actor, "object-lock", f"<ObjectLockConfiguration>{enabled}</ObjectLockConfiguration>"
    )


async def head(actor, version_id=VERSION):
    return await actor.s3("HEAD", "/box/k", [("versionId", version_id)])


async def by_put(actor, headers):
    return (await actor.s3("PUT", "/box/k", (), [*headers.items(), md5(b"new")], b"new")).code


async def by_batch(actor, headers):
    (code,) = await merge(actor, entry("object", headers, body=b"new"))
    return code


async def by_parts(actor, headers):
    """Only the completion has the merge headers."""
    created = await actor.s3("POST", "/box/k", [("uploads", "")])
    upload = ("uploadId", created.element("UploadId"))
    part = await actor.s3("PUT", "/box/k", [upload, ("partNumber", "1")], [md5(b"new")], b"new")
    listed = f"<Part><PartNumber>1</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
    return (await actor.s3("POST", "/box/k", [upload], list(headers.items()), body)).code


async def by_marker(actor, headers):
    return (await actor.s3("DELETE", "/box/k", (), list(headers.items()))).code


async def by_batch_marker(actor, headers):
    (code,) = await merge(actor, entry("marker", headers))
    return code


UPLOADS = [by_put, by_batch, by_parts]


@pytest.mark.parametrize("write", [*UPLOADS, by_marker, by_batch_marker])
def test_replacing_a_null_version_counts_as_its_deletion(run, write):
    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/box/k", body=b"old")
        await set_versioning(root)
        later = identity("null", web.clock.at + 1000)
        keeper = await root.user("keeper", EVERYTHING, deny("s3:DeleteObjectVersion"))
        assert await write(keeper, later) == "AccessDenied"
        assert await write(keeper, identity("null", LONG_AGO)) == ""
        assert (await root.s3("GET", "/box/k")).body == b"old"
        site = await root.user("site", allow(REPLICATION))
        assert await write(site, later) == ""
        assert (await root.s3("GET", "/box/k")).body != b"old"
        # Without versioning, an ordinary write replaces the version too.
        await set_versioning(root, "Suspended")
        assert await write(keeper, identity("null", web.clock.at + 2000)) == ""

    run(story)


@pytest.mark.parametrize("write", [*UPLOADS, by_marker])
def test_an_old_date_that_expires_the_predecessor_early_counts_as_its_deletion(run, write):
    async def story(web):
        root, now = Actor(web), web.clock.at
        await set_versioning(root)
        await by_put(root, identity("0" * 32, LONG_AGO))
        expiry = "<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration>"
        rule = f"<Rule><Status>Enabled</Status><Filter/>{expiry}</Rule>"
        await configure(
            root, "lifecycle", f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>"
        )
        keeper = await root.user("keeper", EVERYTHING, deny("s3:DeleteObjectVersion"))
        early = identity(VERSION, now - 16 * MS_PER_DAY)
        assert await write(keeper, early) == "AccessDenied"
        assert await write(keeper, identity("b" * 32, now - 14 * MS_PER_DAY)) == ""
        assert await write(keeper, identity("c" * 32, LONG_AGO - 1)) == ""
        assert await write(keeper, early) == "AccessDenied"
        assert await write(await root.user("site", allow(REPLICATION)), early) == ""
        assert await write(keeper, early) == ""  # A repetition changes nothing.

    run(story)


def test_a_null_version_that_replaces_nothing_needs_no_deletion(run):
    async def story(web):
        root = Actor(web)
        await set_versioning(root)
        keeper = await root.user("keeper", EVERYTHING, deny("s3:DeleteObjectVersion"))
        headers = identity("null", LONG_AGO)
        assert [await by_put(keeper, headers), await by_batch(keeper, headers)] == ["", ""]

    run(story)


@pytest.mark.parametrize("write", UPLOADS)
@pytest.mark.parametrize(
    ("mode", "statements", "starts_now"),
    [
        ("COMPLIANCE", [EVERYTHING, deny("s3:PutObjectRetention")], True),
        ("GOVERNANCE", [allow(REPLICATION)], True),
        (
            "COMPLIANCE",
            [
                EVERYTHING,
                deny(
                    "s3:PutObject",
                    Condition={
                        "NumericLessThan": {"s3:object-lock-remaining-retention-days": "10"}
                    },
                ),
            ],
            True,
        ),
        ("COMPLIANCE", [allow(REPLICATION + LOCKS)], False),
    ],
)
def test_an_old_date_shortens_the_default_retention_only_with_permission(
    run, write, mode, statements, starts_now
):
    async def story(web):
        root = Actor(web)
        await enable_lock(root, mode)
        assert await write(await root.user("site", *statements), identity(VERSION, LONG_AGO)) == ""
        start = web.clock.at if starts_now else LONG_AGO
        assert parse_date((await head(root)).headers[UNTIL]) == start + 10 * MS_PER_DAY
        deleted = await root.s3("DELETE", "/box/k", [("versionId", VERSION)])
        assert deleted.status == (403 if starts_now else 204)

    run(story)


def test_a_removed_retention_does_not_skip_the_default_without_permission(run):
    async def story(web):
        root = Actor(web)
        await enable_lock(root, "COMPLIANCE")
        short = {"NumericLessThan": {"s3:object-lock-remaining-retention-days": "10"}}
        user = await root.user("user", EVERYTHING, deny("s3:PutObjectRetention", Condition=short))
        now = web.clock.at
        assert await merge(user, entry("object", identity(VERSION, now), stamps=(0, now, 0))) == [
            ""
        ]
        assert (await head(root)).headers[UNTIL] == date_text(now + 10 * MS_PER_DAY)

    run(story)


@pytest.mark.parametrize("kind", ["update", "object"])
@pytest.mark.parametrize(
    ("statement", "headers", "stamped"),
    [
        (
            deny(
                "s3:PutObjectLegalHold",
                Condition={"StringEquals": {"s3:object-lock-legal-hold": "OFF"}},
            ),
            {},
            2,
        ),
        (
            deny(
                "s3:PutObjectLegalHold",
                Condition={"StringEquals": {"s3:ExistingObjectTag/case": "open"}},
            ),
            {},
            2,
        ),
        (deny("s3:PutObjectRetention", Condition={"Null": {"s3:object-lock-mode": "true"}}), {}, 1),
        (deny("s3:BypassGovernanceRetention"), {}, 1),
        (deny("s3:DeleteObjectTagging"), {}, 0),
        (deny("s3:DeleteObjectVersionTagging"), {}, 0),
        (deny("s3:PutObjectVersionTagging"), {"x-amz-tagging": "case=closed"}, 0),
        (
            deny(
                "s3:PutObjectTagging",
                Condition={"StringEquals": {"s3:ExistingObjectTag/case": "open"}},
            ),
            {"x-amz-tagging": "a=b"},
            0,
        ),
    ],
)
def test_a_stamped_change_meets_the_denies_of_its_operation(run, kind, statement, headers, stamped):
    """The version is not the current one, so conditions must read its own tags."""

    async def story(web):
        root, now = Actor(web), web.clock.at
        await enable_lock(root)
        protected = {"x-amz-tagging": "case=open", HOLD: "ON"}
        protected |= {"x-amz-object-lock-mode": "GOVERNANCE", UNTIL: date_text(now + MS_PER_DAY)}
        await by_put(root, identity(VERSION, now) | protected)
        web.clock.at += 1000
        await by_put(root, {})

        async def attributes():
            found = (await head(root)).headers
            tags = await root.s3("GET", "/box/k", [("tagging", ""), ("versionId", VERSION)])
            return tags.body, found.get(UNTIL), found.get(HOLD)

        before = await attributes()
        stamps = [web.clock.at * (index == stamped) for index in range(3)]
        change = entry(kind, identity(VERSION, now) | headers, stamps=stamps)
        assert await merge(await root.user("user", EVERYTHING, statement), change) == [
            "AccessDenied"
        ]
        assert await attributes() == before
        assert await merge(await root.user("site", allow(REPLICATION + LOCKS)), change) == [""]
        assert (await attributes())[stamped] != before[stamped]

    run(story)


@pytest.mark.parametrize(
    ("kind", "action", "header"),
    [("object", "s3:PutObject", "if-none-match"), ("marker", "s3:DeleteObject", "if-match")],
)
def test_a_header_of_the_batch_does_not_make_its_entries_conditional(run, kind, action, header):
    async def story(web):
        root = Actor(web)
        await set_versioning(root)
        await root.s3("PUT", "/box/k", body=b"old")
        condition = {"Null": {f"s3:{header}": "true"}}
        await root.put_bucket_policy(deny(action, f"{S3}box/*", Principal="*", Condition=condition))
        headers = identity(VERSION, web.clock.at + 1000)
        assert await merge(root, entry(kind, headers), headers=[(header, "*")]) == ["AccessDenied"]
        assert await merge(root, entry(kind, headers | {header: "*"})) == ["InvalidRequest"]
        assert (await root.s3("GET", "/box/k")).body == b"old"

    run(story)


@pytest.mark.parametrize(
    ("key", "headers", "code"),
    [
        ("k", {"cache-control": "x" * 9000}, "RequestHeaderSectionTooLarge"),
        (
            "k",
            {"content-language": "x" * 5000, "expires": "x" * 5000},
            "RequestHeaderSectionTooLarge",
        ),
        ("k", {"x-amz-tagging": "a=" + "x" * 100_000}, "RequestHeaderSectionTooLarge"),
        ("k", {"x-amz-meta-a": "x" * 3000}, "MetadataTooLarge"),
        ("k", {"x-amz-meta-Upper": "x"}, "InvalidRequest"),
        ("k", {"content-type": "a\r\nb"}, "InvalidArgument"),
        ("k", {"x-amz-tagging": "aws:a=b"}, "InvalidTag"),
        ("a\0b", {}, "InvalidArgument"),
    ],
)
def test_an_entry_has_the_limits_of_a_single_request(run, key, headers, code):
    async def story(web):
        root = Actor(web)
        bad = entry("object", identity("null", LONG_AGO) | headers, key=key)
        assert await merge(root, bad, entry("object", identity("null", LONG_AGO), key="good")) == [
            code,
            "",
        ]
        assert (await root.s3("GET", "/box", [("list-type", "2")])).element("KeyCount") == "1"

    run(story)


def test_an_entry_carries_the_largest_tags_that_an_object_can_have(run):
    async def story(web):
        tags = "&".join(f"{number}{'%E3%81%82' * 127}={'%E3%81%82' * 256}" for number in range(10))
        headers = identity("null", LONG_AGO) | {"x-amz-tagging": tags}
        assert await merge(Actor(web), entry("object", headers)) == [""]

    run(story)


def test_each_entry_counts_against_the_object_quota_of_the_account(run):
    async def story(web):
        root, tenant = Actor(web), Actor(web, tuple(ANN.values()))
        await root.iam.do("PutAccountQuota", AccountName="ann", Objects="3")
        await tenant.s3("PUT", "/own")
        entries = [entry("object", identity("null", LONG_AGO), key=f"k{n}") for n in range(8)]
        codes = await merge(tenant, *entries, bucket="own")
        listing = await tenant.s3("GET", "/own", [("list-type", "2")])
        assert codes.count("") == int(listing.element("KeyCount")) == 3

    run(story)
