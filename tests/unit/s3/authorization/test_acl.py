"""Canned lists of access, and the policies that say the same."""

from __future__ import annotations

import msgspec
import pytest

from objstore.model.errors import AccessControlListNotSupported, AccessDenied, InvalidArgument
from objstore.model.objects import PublicAccessBlock
from objstore.s3.authorization.acl import (
    CANNED,
    GRANTED,
    grants_of,
    judge_headers,
    kept_acl,
    lists_of,
)
from tests.kit.catalogues.commands import bucket_record

PREFERS = msgspec.structs.replace(bucket_record(), ownership="BucketOwnerPreferred")


@pytest.mark.parametrize("name", [name for name in GRANTED if name])
def test_each_list_is_a_policy_that_is_public(name) -> None:
    """One that did not compile would refuse every request for its object."""
    (of_bucket,) = lists_of(msgspec.structs.replace(PREFERS, acl=name), "")
    (of_object,) = lists_of(PREFERS, name)
    assert len(of_bucket.statements) >= len(GRANTED[name])
    assert len(of_object.statements) == 1


def test_a_list_is_known_by_its_grants() -> None:
    """Tools write back the document that they read, in any order."""
    for name, granted in GRANTED.items():
        assert kept_acl(reversed(granted)) == name
    single = (("a" * 64, "READ"), ("b" * 64, "WRITE_ACP"))
    assert grants_of(kept_acl(reversed(single))) == single
    for nobody in ("somebody", "", "http://acs.amazonaws.com/groups/s3/LogDelivery"):
        with pytest.raises(InvalidArgument):
            kept_acl([(nobody, "READ")])


def test_lists_are_taken_only_where_they_are_in_force() -> None:
    """A list that was kept and not obeyed would be believed (s3 rules 4.18.1, 6.2.3)."""
    for name, kept in CANNED.items():
        judge_headers({"x-amz-acl": name}, PREFERS)
        if name not in ("private", "bucket-owner-full-control"):
            with pytest.raises(AccessControlListNotSupported):
                judge_headers({"x-amz-acl": name}, bucket_record())
        blocked = msgspec.structs.replace(PREFERS, public_access_block=PublicAccessBlock(True))
        if kept:
            with pytest.raises(AccessDenied):
                judge_headers({"x-amz-acl": name}, blocked)
        else:
            judge_headers({"x-amz-acl": name}, blocked)
    ignoring = PublicAccessBlock(ignore_public_acls=True)
    ignored = msgspec.structs.replace(PREFERS, public_access_block=ignoring, acl="public-read")
    assert lists_of(ignored, "public-read") == ()
    assert (
        lists_of(msgspec.structs.replace(bucket_record(), acl="public-read"), "public-read") == ()
    )
