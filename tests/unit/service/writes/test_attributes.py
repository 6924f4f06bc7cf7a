"""Owner and ACL of new objects."""

from types import SimpleNamespace

import pytest

from objstore.s3.inputs import NewObject
from objstore.service.writes.attributes import resolve_attributes


@pytest.mark.parametrize(
    ("ownership", "writer", "new", "expected"),
    [
        ("", "w", NewObject(), ("o", "")),
        ("BucketOwnerPreferred", "w", NewObject(acl="public-read"), ("w", "public-read")),
        ("BucketOwnerPreferred", "w", NewObject(for_owner="READ"), ("w", "READ=o")),
        ("BucketOwnerPreferred", "w", NewObject(for_owner="FULL_CONTROL"), ("o", "")),
        ("ObjectWriter", "o", NewObject(for_owner="FULL_CONTROL"), ("o", "")),
        ("ObjectWriter", "w", NewObject(acl="public-read"), ("w", "public-read")),
        ("ObjectWriter", "w", NewObject(for_owner="READ"), ("w", "READ=o")),
    ],
)
def test_the_bucket_says_whose_an_object_is(ownership, writer, new, expected):
    """An owner who cannot read what lies in his bucket has chosen that."""
    bucket = SimpleNamespace(owner="o", ownership=ownership)
    resolved = resolve_attributes(new, bucket, writer, "STANDARD")
    assert (resolved.owner, resolved.acl) == expected


def test_what_nobody_signed_for_has_an_owner():
    """An empty id in a list of access would be everybody without a key (s3 rule 6.12.2)."""
    bucket = SimpleNamespace(owner="o", ownership="ObjectWriter")
    assert len(resolve_attributes(NewObject(), bucket, "", "STANDARD").owner) == 32
