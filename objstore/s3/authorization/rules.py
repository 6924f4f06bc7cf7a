"""The checks that can deny a well-formed, authenticated request.

The S3 pipeline and the console both use this list.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from objstore.model.errors import AccessDenied, MethodNotAllowed
from objstore.s3.authorization.access import authorise, check_expected_owner
from objstore.s3.authorization.acl import judge_headers
from objstore.s3.authorization.auth_context import AuthorizationContext

__all__ = ["RULES", "AuthorizationContext", "Rule", "judge"]


_WITH_LIST: Final = frozenset(
    {
        *("CopyObject", "CreateMultipartUpload", "PostObject", "PutObject"),
        *("PutBucketAcl", "PutObjectAcl"),
    }
)
_ON_POLICY: Final = frozenset({"DeleteBucketPolicy", "GetBucketPolicy", "PutBucketPolicy"})

Rule = Callable[[AuthorizationContext], None]
"""Raises the error for the client. It runs for every request, so it must be fast and must not wait.

A rule that needs a lookup raises `FactAway`. The pipeline then fetches the value and evaluates the rules again.
"""


def _is_for_its_owner(asked: AuthorizationContext) -> None:
    expected = asked.request.headers.get("x-amz-expected-bucket-owner")
    if expected is not None and asked.bucket is not None:
        check_expected_owner(expected, asked.bucket)


def _has_an_initiator(asked: AuthorizationContext) -> None:
    """Anonymous callers cannot start a multipart upload, because it needs an initiator (s3 rule 6.12.2)."""
    row = asked.operation
    if (
        row.name == "CreateMultipartUpload"
        and asked.caller.identity.is_anonymous
        and not row.allows_anonymous_initiator
    ):
        raise AccessDenied


def _keeps_policy_in_account(asked: AuthorizationContext) -> None:
    """As on AWS, no policy can hand the bucket policy to another account or to anonymous callers (s3 rule 7.4.4)."""
    if asked.bucket is not None and asked.operation.name in _ON_POLICY:
        principal = asked.caller.principal
        if principal.account != asked.bucket.owner and not asked.caller.identity.is_root:
            raise MethodNotAllowed(method=asked.request.method, resource_type="BUCKETPOLICY")


def _takes_its_list(asked: AuthorizationContext) -> None:
    """Reject ACL headers unless the bucket accepts them (s3 rule 4.18.1)."""
    if asked.bucket is not None and asked.operation.name in _WITH_LIST:
        judge_headers(asked.request.headers, asked.bucket)


RULES: Final[list[Rule]] = [
    _is_for_its_owner,
    _has_an_initiator,
    authorise,
    _keeps_policy_in_account,
    _takes_its_list,
]
"""In order of evaluation."""


def judge(asked: AuthorizationContext) -> None:
    """Raise the error of the first rule that denies the request."""
    for rule in RULES:
        rule(asked)
