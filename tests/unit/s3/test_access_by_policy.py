"""Every operation by a user with the right, and without a part of it."""

from __future__ import annotations

import json

import pytest

from objstore.model.errors import AccessDenied
from objstore.model.instant import Instant
from objstore.model.names import AccountId, BucketId, BucketName, CanonicalId, ObjectKey
from objstore.model.objects import BucketRecord, Identity
from objstore.policy.caller import user_caller
from objstore.policy.document import compile_identity_policy
from objstore.s3.authorization.access import authorise
from objstore.s3.authorization.auth_context import AuthorizationContext, actions_of
from objstore.s3.operation import Access, Scope
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.routing.operations import OPERATIONS

OWNER, ACCOUNT = CanonicalId("a" * 64), AccountId("111111111111")
BUCKET = BucketRecord(BucketName("box"), BucketId(b"i" * 16), OWNER, ACCOUNT, Instant(0), "here")
ROWS = [
    row
    for row in OPERATIONS
    if row.access is not Access.PUBLIC and row.name not in {"DeleteObjects", "MergeVersions"}
]


def user_with(*actions):
    """Return a user of the owner's account, with one policy."""
    statement = {"Effect": "Allow", "Action": list(actions) or "none:None", "Resource": "*"}
    return user_caller(
        Identity("ann", "AKANN", OWNER, ACCOUNT),
        path="/",
        user_id="AIDAANN",
        tags=(),
        policies=(compile_identity_policy(json.dumps({"Statement": statement}).encode()),),
        boundary=None,
    )


def asked_by(caller, row, *, has_version):
    """Return the operation with every header that takes a permission of its own."""
    headers = {header: "x" for further in row.further for header in further.headers}
    raw = RawRequest(row.method, b"/box/k", b"", [], "http")
    key = ObjectKey(b"k") if row.scope is Scope.OBJECT else None
    request = S3Request(raw, row.method, "box", key, Query((), {}), headers)
    bucket = None if row.access is Access.ACCOUNT else BUCKET
    version = "null" if has_version else None
    return AuthorizationContext(
        caller, row, bucket, key, request, Instant(0), peer="", version_id=version
    )


def is_allowed(caller, row, *, has_version):
    try:
        authorise(asked_by(caller, row, has_version=has_version))
    except AccessDenied:
        return False
    return True


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
@pytest.mark.parametrize("has_version", [False, True], ids=["", "version"])
def test_an_operation_takes_all_of_its_permissions(row, has_version) -> None:
    """With all of them it is allowed; whichever is missing, it is not (s3 rule 6.3.10)."""
    needed = list(actions_of(asked_by(user_with(), row, has_version=has_version)))
    assert set(needed) <= {action.lower() for action in row.actions}
    assert is_allowed(user_with(*needed), row, has_version=has_version)
    for missing in needed:
        rest = [action for action in needed if action != missing]
        assert not is_allowed(user_with(*rest), row, has_version=has_version), missing
