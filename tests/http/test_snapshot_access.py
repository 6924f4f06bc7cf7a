"""Who may read a snapshot today: tag conditions, the causes of denials, and pinned credentials that have ended."""

from __future__ import annotations

import pytest

from tests.http.test_snapshots import VERSION, Client, policy, statement

EVERYTHING = statement("s3:*")
READS = ["s3:GetObject*"]
SECRET = {"StringEquals": {"s3:ExistingObjectTag/level": "secret"}}
OPEN = {"StringEquals": {"s3:ExistingObjectTag/level": "open"}}
DENY_SECRET = statement(READS, effect="Deny", Condition=SECRET)
ALL_BUT_READS = {"Effect": "Allow", "NotAction": READS, "Resource": "*"}


@pytest.fixture
def play(run):
    return lambda story: run(lambda web: story(Client(web)))


async def put(client, level):
    await client.ok("PUT", "key", b"text", {"x-amz-tagging": f"level={level}", "x-amz-meta-a": "b"})


async def statuses(reader, snapshot):
    """Return the distinct statuses of all ways to read `key` in a snapshot."""
    named = {VERSION: snapshot}
    copy = named | {"x-amz-copy-source": "box/key"}
    upload = (await reader.ok("POST", "part", uploads="")).element("UploadId")
    responses = [
        await reader.s3("GET", "key", b"", named),
        await reader.s3("GET", "key", **named),
        await reader.s3("HEAD", "key", b"", named, partNumber="1"),
        await reader.s3("GET", "key", b"", named, versionId="null"),
        await reader.s3("GET", "key", b"", named, tagging=""),
        await reader.s3("GET", "key", b"", named, acl=""),
        await reader.s3(
            "GET", "key", b"", named | {"x-amz-object-attributes": "ETag"}, attributes=""
        ),
        await reader.s3("PUT", "copy", b"", copy),
        await reader.s3("PUT", "part", b"", copy, uploadId=upload, partNumber="1"),
        await (await reader.pinned(snapshot))("GET", "/box/key"),
    ]
    listing = await reader.ok("GET", "", b"", named, metadata="true", **{"list-type": "2"})
    restore = await reader.restore("", snapshot=snapshot, prefix="key", dry_run=True)
    return {
        *(200 if response.status == 206 else response.status for response in responses),
        200 if b"level" in listing.body or b"meta-a" in listing.body.lower() else 403,
        403 if restore["failed"] else 200,
    }


@pytest.mark.parametrize("rule", ["deny", "allow", "bucket policy"])
def test_a_reader_needs_the_tags_of_both_versions(play, rule):
    async def story(root):
        own = {
            "deny": [EVERYTHING, DENY_SECRET],
            "allow": [ALL_BUT_READS, statement(READS, Condition=OPEN)],
            "bucket policy": [EVERYTHING],
        }
        reader = await root.user("reader", *own[rule])
        if rule == "bucket policy":
            deny = DENY_SECRET | {"Principal": "*", "Resource": "arn:aws:s3:::box/*"}
            await root.ok("PUT", "", policy(deny).encode(), policy="")
        await put(root, "open")
        was_open = await root.take()
        await put(root, "secret")
        was_secret = await root.take()
        assert await statuses(reader, was_open) == {403}
        await put(root, "open")
        assert await statuses(reader, was_open) == {200}
        assert await statuses(reader, was_secret) == {403}
        await root.ok("DELETE", "key")
        assert await statuses(reader, was_open) == {200}
        assert await statuses(reader, was_secret) == {403}

    play(story)


def test_current_tags_can_hide_only_the_tags_of_a_snapshot(play):
    async def story(root):
        deny = statement("s3:GetObjectTagging", effect="Deny", Condition=SECRET)
        reader = await root.user("reader", EVERYTHING, deny)
        await put(root, "open")
        named = {VERSION: await root.take()}
        for level, is_shown in (("open", True), ("secret", False)):
            await put(root, level)
            head = await reader.ok("HEAD", "key", b"", named)
            copy = await reader.s3("PUT", "copy", b"", named | {"x-amz-copy-source": "box/key"})
            assert ("x-amz-tagging-count" in head.headers) == (copy.status == 200) == is_shown

    play(story)


def test_a_restore_to_a_time_does_not_uncover_a_key_that_is_secret_now(play):
    async def story(root):
        await root.window(3600)
        reader = await root.user("reader", EVERYTHING, DENY_SECRET)
        await put(root, "open")
        then = root.mark()
        await put(root, "secret")
        assert [one["code"] for one in (await reader.restore(then))["failures"]] == ["AccessDenied"]
        await put(root, "other")
        assert (await reader.restore(then))["restored"] == 1

    play(story)


def test_a_denial_names_only_its_cause(play):
    async def story(root):
        await put(root, "open")
        snapshot = await root.take()
        await put(root, "secret")
        for number, (deny, ending) in enumerate(
            (
                (statement("s3:GetObject", effect="Deny"), "Access Denied"),
                (statement("s3:GetObjectVersion", effect="Deny"), "needs s3:GetObjectVersion."),
                (DENY_SECRET, "current version also apply to a snapshot."),
            )
        ):
            ask = await (await root.user(f"user{number}", EVERYTHING, deny)).pinned(snapshot)
            assert (await ask("GET", "/box/key")).element("Message").endswith(ending)
        for request in (("PUT", "/box/key"), ("GET", "/box", {"policy": ""})):
            assert "can only read a snapshot" in (await ask(*request)).element("Message")

    play(story)


def test_ended_credentials_never_get_404(play):
    async def require_ended(ask):
        for request in (
            *((method, path) for method in ("GET", "HEAD") for path in ("/box", "/box/key")),
            *(("GET", "/box", {name: ""}) for name in ("versions", "location", "versioning")),
            *(("GET", "/box/key", {name: ""}) for name in ("tagging", "acl", "retention")),
            ("GET", "/"),
        ):
            response = await ask(*request)
            assert response.status == 403, request
            assert request[0] == "HEAD" or "have ended" in response.element("Message")

    async def story(root):
        await put(root, "open")
        snapshot = await root.take()
        ask = await root.pinned(snapshot)
        assert (await ask("HEAD", "/box/missing")).status == 404
        assert (await ask("HEAD", "/missing/key")).status == 403
        await root.delete_snapshot(snapshot)
        await require_ended(ask)
        assert (await root.s3("HEAD", "key", b"", {VERSION: snapshot})).status == 410
        await root.ok("DELETE", "key")
        await root.ok("DELETE")
        await require_ended(ask)
        await root.ok("PUT")
        await require_ended(ask)

    play(story)
