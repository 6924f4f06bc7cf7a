"""The prefixes and actions that the console offers to users with narrow policies."""

from __future__ import annotations

import pytest

from tests.kit.clients.actor import S3, Actor, allow, deny


def listing(*prefixes, **more):
    """Return a statement that allows listing these prefixes of the bucket `box`."""
    condition = {"StringLike": {"s3:prefix": prefixes}}
    return allow("s3:ListBucket", f"{S3}box", Condition=condition, **more)


async def prefixes_of(actor):
    """Return the listable prefixes of each bucket that an actor is shown."""
    buckets = (await actor.api("GET", "buckets"))[1]["buckets"]
    return {row["name"]: row["prefixes"] for row in buckets}


def test_a_user_is_shown_the_prefixes_that_it_may_list(run):
    """Candidates from any policy count, but only those that the evaluator allows are revealed."""

    async def story(web):
        root = Actor(web)
        await root.s3("PUT", "/other")
        own = listing("home/${aws:username}/*", "report-*", "closed/*", "${aws:PrincipalTag/x}/*")
        closed = listing("closed/*") | {"Effect": "Deny"}
        eve, bob = await root.user("eve", own, closed), await root.user("bob")
        assert await prefixes_of(eve) == {"box": ["home/eve/", "report-"]}
        assert (await eve.api("GET", "buckets"))[1]["buckets"][0]["objects"] is None
        assert await prefixes_of(bob) == {}
        await root.put_bucket_policy(
            listing("", "shared/*", Principal={"AWS": await root.arn("user/bob")})
        )
        assert await prefixes_of(bob) == {"box": ["", "shared/"]}
        assert await prefixes_of(eve) == {"box": ["home/eve/", "report-"]}
        assert await prefixes_of(root) == {"box": [], "other": []}

    run(story)


@pytest.mark.parametrize(
    ("pattern", "folders"),
    [
        ("box/*.jpg", ["", "in/", "in/eve/"]),
        ("box/in/scan-??.*", ["in/"]),
        ("box/i*.jpg", ["", "in/", "in/eve/"]),
        ("box/in/${aws:username}/*", ["in/eve/"]),
        ("box/one.txt", [""]),
        ("other/*", []),
    ],
)
def test_upload_is_offered_where_some_key_is_allowed(run, pattern, folders):
    """A policy can limit uploads by extension or name, not only by prefix."""

    async def story(web):
        statements = allow("s3:PutObject", S3 + pattern), deny("s3:*", f"{S3}box/in/closed/*")
        eve = await Actor(web).user("eve", *statements)
        asked = ["", "in/", "in/eve/", "in/closed/"]
        questions = [{"action": "s3:PutObject", "bucket": "box", "prefix": one} for one in asked]
        _, found = await eve.api("POST", "may", {"questions": questions})
        assert found["answers"] == [one in folders for one in asked]

    run(story)
