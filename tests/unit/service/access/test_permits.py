"""What has to be fetched before a request can be judged."""

from __future__ import annotations

import asyncio
import json

import msgspec
import pytest

from objstore.model.errors import AccessDenied
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import ObjectVersion
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.inputs import PutObjectTaggingInput
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.service.access.identities import NOBODY
from objstore.service.access.permits import Permits
from tests.kit.catalogues.commands import bucket_record

TAGGED = {"yes": (("for", "all"),), "no": ()}


def permits(name, condition, fetched):
    """Return the permits of somebody who did not sign; `fetched` notes what was asked for."""
    bucket = bucket_record()
    resource = f"arn:aws:s3:::{bucket.name}/*"
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": resource}
    policy = json.dumps({"Statement": {**statement, "Condition": condition}}).encode()
    bucket = msgspec.structs.replace(bucket, policy=policy)

    async def find_version(_bucket, key, version_id):
        fetched.append((key, version_id))
        tags = TAGGED["yes"] if key == b"yes" else ()
        return ObjectVersion(key, VersionId("v"), Instant(0), bucket.owner, tags=tags)

    row = OPERATIONS_BY_NAME[name]
    raw = RawRequest(row.method, b"/b/k", b"", [], "http")
    request = S3Request(raw, row.method, bucket.name, ObjectKey(b"yes"), Query((), {}), {})
    asked = AuthorizationContext(
        NOBODY, row, bucket, request.key, request, Instant(0), peer="127.0.0.1"
    )
    return Permits(asked, find_version)


def test_tags_are_fetched_where_a_policy_asks_for_them():
    """Of the object that is concerned, also where a document names many; and not for other policies."""
    condition = {"StringEquals": {"s3:ExistingObjectTag/for": "all"}}

    async def story():
        fetched = []
        found = permits("GetObject", condition, fetched)
        await found.to_begin()
        await found.to_touch(ObjectKey(b"yes"), "v", None)
        with pytest.raises(AccessDenied):
            await found.to_touch(ObjectKey(b"no"), None, None)
        assert fetched == [(b"yes", None), (b"yes", "v"), (b"no", None)]
        fetched.clear()
        await permits("GetObject", {"Bool": {"aws:SecureTransport": "false"}}, fetched).to_begin()
        assert fetched == []

    asyncio.run(story())


@pytest.mark.parametrize(("tags", "is_allowed"), [("yes", True), ("no", False)])
def test_a_document_is_read_before_its_tags_are_judged(tags, is_allowed):
    """Until then nobody can say; afterwards it is as with a header (s3 rule 1.6.1)."""
    condition = {"StringEquals": {"s3:RequestObjectTag/for": "all"}}

    async def story():
        found = permits("PutObjectTagging", condition, [])
        await found.to_begin()
        typed = PutObjectTaggingInput("b", ObjectKey(b"yes"), None, TAGGED[tags])
        if is_allowed:
            await found.to_go_on(typed)
        else:
            with pytest.raises(AccessDenied):
                await found.to_go_on(typed)

    asyncio.run(story())
