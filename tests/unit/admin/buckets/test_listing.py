"""Whether a bucket is public, in one word: people look for it before they look at anything else."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from objstore.admin.buckets import listing as buckets
from objstore.admin.buckets.listing import BucketsAsked, BucketViews, Growth, is_public
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.jobs.monitoring.usage_history import SPANS, BucketUsage, Sample
from objstore.model.instant import Instant
from objstore.model.names import AccountId, BucketId, BucketName, CanonicalId
from objstore.model.objects import BucketRecord, PublicAccessBlock, Usage, Versioning
from objstore.model.versioned import RecordCodec

PLAIN = BucketRecord(
    name=BucketName("box"),
    bucket_id=BucketId(b"b" * 16),
    owner=CanonicalId("owner"),
    owner_account=AccountId("123456789012"),
    created=Instant(0),
    region="us-east-1",
    spread=1,
)


def policy(principal: object) -> bytes:
    """Return a policy that lets somebody read."""
    allow = {"Effect": "Allow", "Principal": principal, "Action": "s3:GetObject"}
    statement = {**allow, "Resource": "arn:aws:s3:::box/*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()


LISTED = {"ownership": "BucketOwnerPreferred", "acl": "public-read"}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, False),
        ({"policy": policy("*")}, True),
        ({"policy": policy({"AWS": "arn:aws:iam::123456789012:user/ann"})}, False),
        (
            {
                "policy": policy("*"),
                "public_access_block": PublicAccessBlock(restrict_public_buckets=True),
            },
            False,
        ),
        (LISTED, True),
        ({**LISTED, "public_access_block": PublicAccessBlock(ignore_public_acls=True)}, False),
    ],
)
def test_a_bucket_is_public_when_everybody_gets_in(changes, expected) -> None:
    """By its policy or by its list, and not where a block keeps them out."""
    assert is_public(msgspec.structs.replace(PLAIN, **changes)) is expected


def test_growth_is_told_for_each_moment_that_is_known(tmp_path, monkeypatch) -> None:
    """A bucket that nobody had then has grown by all that it holds, and one that was emptied has shrunk."""
    moment, day = Instant(1_699_920_000_000), SPANS[0]
    other = msgspec.structs.replace(PLAIN, name=BucketName("new"), bucket_id=BucketId(b"n" * 16))
    sample = Sample(moment, {PLAIN.bucket_id: BucketUsage(10, 3)})
    found = SimpleNamespace(buckets=[PLAIN, other], next_after=None)
    catalog = SimpleNamespace(
        usage=AsyncMock(return_value=Usage(objects=1, size_bytes=4)),
        versioning=AsyncMock(return_value=Versioning.UNSET),
    )
    principal = Mock(now=Instant(moment + day.length_ms))
    monkeypatch.setattr(buckets, "may", Mock(return_value=True))

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            kept = RecordCodec(Sample, version=1).encode(sample)
            await control.put(day.key(day.number(moment)), kept)
            service = SimpleNamespace(list_buckets=AsyncMock(return_value=found))
            views = BucketViews(service, None, catalog, control, None, None)
            old, new = (await views.list(principal, BucketsAsked())).buckets
            since = "2023-11-14T00:00:00.000Z"
            assert (old.growth, new.growth) == ([Growth(since, -6, -2)], [Growth(since, 4, 1)])

    asyncio.run(story())
