"""Every operation by every kind of caller, against the decision alone.

A column says who asks and what speaks about him; a row of the operations table says which permissions it takes. What comes out
depends on the kind of the operation only, and stands in `CALLERS`.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import NamedTuple

import msgspec
import pytest

from objstore.model.errors import AccessDenied
from objstore.model.instant import Instant
from objstore.model.names import AccountId, BucketId, BucketName, CanonicalId, ObjectKey
from objstore.model.objects import BucketRecord, Identity
from objstore.policy.caller import (
    Caller,
    Temporary,
    account_caller,
    federated_caller,
    in_session,
    role_caller,
    user_caller,
)
from objstore.policy.document import compile_identity_policy
from objstore.policy.statement import Policy
from objstore.policy.vocabulary import BUCKET_ACTIONS, OBJECT_ACTIONS
from objstore.s3.authorization.access import authorise
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.operation import Access, Operation, Scope
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.routing.operations import OPERATIONS

ROOT = Identity("root", "AKROOT", CanonicalId("0" * 64), AccountId("000000000000"), is_root=True)
OWNER = Identity("owner", "AKOWNER", CanonicalId("a" * 64), AccountId("111111111111"))
OTHER = Identity("other", "AKOTHER", CanonicalId("b" * 64), AccountId("222222222222"))
NOBODY = Identity("", "", CanonicalId(""), AccountId(""))
BUCKET = BucketRecord(
    name=BucketName("photos"),
    bucket_id=BucketId(b"i" * 16),
    owner=OWNER.canonical_id,
    owner_account=OWNER.account_id,
    created=Instant(0),
    region="us-east-1",
)
ALL_ACTIONS = sorted({action for row in OPERATIONS for action in row.actions})


def statement(effect: str, actions: list[str]) -> dict[str, object]:
    return {"Effect": effect, "Action": actions, "Resource": "*"}


def policy(*statements: dict[str, object]) -> Policy:
    return compile_identity_policy(json.dumps({"Statement": statements}).encode())


def allowing(row: Operation) -> Policy:
    return policy(statement("Allow", list(row.actions)))


def allowing_all_else(row: Operation) -> Policy:
    return policy(statement("Allow", [a for a in ALL_ACTIONS if a != row.action]))


def denying(row: Operation) -> Policy:
    return policy(statement("Allow", ["*"]), statement("Deny", [row.action]))


def user(account: Identity, *policies: Policy, boundary: Policy | None = None) -> Caller:
    identity = Identity("ann", "AKANN", account.canonical_id, account.account_id)
    return user_caller(
        identity, path="/", user_id="AIDA", tags=(), policies=policies, boundary=boundary
    )


def role(*policies: Policy) -> Caller:
    identity = Identity("job/one", "ASIA", OWNER.canonical_id, OWNER.account_id)
    return role_caller(
        identity, path="/", role_id="AROA", tags=(), policies=policies, boundary=None
    )


def session(caller: Caller, *policies: Policy) -> Caller:
    return in_session(
        caller, access_key="ASIA", temporary=Temporary(Instant(0), Instant(1)), policies=policies
    )


def federated(_: Operation) -> Caller:
    arn = "arn:aws:iam::111111111111:oidc-provider/issuer.example"
    return federated_caller(OWNER.canonical_id, OWNER.account_id, provider=arn)


def bucket_saying(effect: str, principal: object, row: Operation) -> BucketRecord:
    """Return the bucket with a policy about this operation; without one where no policy of a bucket can speak of it."""
    known = BUCKET_ACTIONS | OBJECT_ACTIONS
    actions = [action for action in row.actions if action.lower() in {k.lower() for k in known}]
    if not actions:
        return BUCKET
    said = {
        "Effect": effect,
        "Principal": principal,
        "Action": actions,
        "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"],
    }
    text = json.dumps({"Statement": said}).encode()
    return msgspec.structs.replace(BUCKET, policy=text)


class Column(NamedTuple):
    """A kind of caller, and what he may."""

    caller: Callable[[Operation], Caller]
    may_use_bucket: bool
    """Operations on a bucket of `OWNER` and what is in it."""
    may_use_account: bool
    """Those that concern the caller's own account: listing and making buckets."""
    effect: str = ""
    """Of the bucket's policy about this very operation; empty for none."""
    principal: object = "*"


TO_OTHER = {"AWS": "222222222222"}
CALLERS = {
    "root": Column(lambda _: account_caller(ROOT), True, True),
    "owner": Column(lambda _: account_caller(OWNER), True, True),
    "user without a policy": Column(lambda _: user(OWNER), False, False),
    "user with the right": Column(lambda row: user(OWNER, allowing(row)), True, True),
    "user with every other right": Column(
        lambda row: user(OWNER, allowing_all_else(row)), False, False
    ),
    "user who is denied it": Column(lambda row: user(OWNER, denying(row)), False, False),
    "user beyond his boundary": Column(
        lambda row: user(OWNER, allowing(row), boundary=allowing_all_else(row)), False, False
    ),
    "role with the right": Column(lambda row: role(allowing(row)), True, True),
    "role without": Column(lambda row: role(allowing_all_else(row)), False, False),
    "session that is narrower than its role": Column(
        lambda row: session(role(allowing(row)), allowing_all_else(row)), False, False
    ),
    "session of the owner, narrowed": Column(
        lambda row: session(account_caller(OWNER), allowing_all_else(row)), False, False
    ),
    "session of root, narrowed": Column(
        lambda row: session(account_caller(ROOT), allowing_all_else(row)), False, False
    ),
    "other account": Column(lambda _: account_caller(OTHER), False, True),
    "other account that the bucket lets in": Column(
        lambda _: account_caller(OTHER), True, True, "Allow", TO_OTHER
    ),
    "user of another account with the right": Column(
        lambda row: user(OTHER, allowing(row)), False, True
    ),
    "the same, and the bucket lets his account in": Column(
        lambda row: user(OTHER, allowing(row)), True, True, "Allow", TO_OTHER
    ),
    "user without, and the bucket lets his account in": Column(
        lambda _: user(OTHER), False, False, "Allow", TO_OTHER
    ),
    "owner whom the bucket denies it": Column(lambda _: account_caller(OWNER), False, True, "Deny"),
    "root whom the bucket denies it": Column(lambda _: account_caller(ROOT), False, True, "Deny"),
    "nobody": Column(lambda _: account_caller(NOBODY), False, False),
    "nobody, and the bucket is public": Column(
        lambda _: account_caller(NOBODY), True, False, "Allow"
    ),
    "somebody with a token alone": Column(federated, False, False),
}
NEVER_DENIED = ("GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy")
"""To the owner and root, who could not mend the policy otherwise (s3 rule 7.4.4)."""


def expected(name: str, row: Operation, column: Column) -> bool:
    """Say what comes out."""
    if row.access is Access.PUBLIC:
        return True
    if row.access is Access.ACCOUNT:
        return column.may_use_account
    if column.effect and bucket_saying(column.effect, "*", row) is BUCKET:
        return name.startswith(("root", "owner"))  # as without a policy
    if column.effect == "Deny" and row.name in NEVER_DENIED:
        return True
    return column.may_use_bucket


def is_let_in(caller: Caller, row: Operation, bucket: BucketRecord | None) -> bool:
    raw = RawRequest(row.method, b"/photos/k", b"", [], "http")
    is_key = row.scope is Scope.OBJECT or row.name in {"DeleteObjects", "MergeVersions"}
    key = ObjectKey(b"k") if is_key else None  # each key of a batch is judged for itself
    request = S3Request(raw, row.method, "photos", key, Query((), {}), {})
    asked = AuthorizationContext(
        caller, row, bucket, key, request, Instant(0), peer="", object_tags=()
    )
    try:
        authorise(asked)
    except AccessDenied:
        return False
    return True


@pytest.mark.parametrize("name", CALLERS)
def test_every_operation_answers_every_kind_of_caller_as_the_table_says(name: str) -> None:
    """One row with a wrong permission opens what should be closed, or locks out whoever has the right."""
    column = CALLERS[name]
    wrong = {}
    for row in OPERATIONS:
        is_of_account = row.access is Access.ACCOUNT
        bucket = bucket_saying(column.effect, column.principal, row) if column.effect else BUCKET
        found = is_let_in(column.caller(row), row, None if is_of_account else bucket)
        if found is not expected(name, row, column):
            wrong[row.name] = found
    assert wrong == {}
