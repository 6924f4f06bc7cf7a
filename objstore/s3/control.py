"""Bucket tagging through the S3 Control API, which addresses a bucket by ARN: `/v20180820/tags/ARN`.

Terraform's provider reads and writes tags this way. Its requests name the account in a header that no other S3 request has, and
as a host prefix, where a bucket name would be. They are treated as requests to the bucket that the ARN names.
"""

from __future__ import annotations

import re
from types import MappingProxyType
from typing import Final
from urllib.parse import unquote

import msgspec

from objstore.model.errors import NotImplementedByStore
from objstore.s3.operation import Access, BodyKind, Operation, row
from objstore.s3.reply import Reply
from objstore.s3.request import Query, S3Request

__all__ = ["ACCOUNT", "CONTROL_OPERATIONS", "addressed", "is_control", "wrapped"]

ACCOUNT: Final = "x-amz-account-id"
"""The header by which these requests are known."""
_PATH: Final = b"/v20180820/tags/"
_BUCKET_ARN: Final = re.compile(r"arn:aws:s3:::([^/]+)")
_FLAG: Final = "/v20180820/tags"
"""The sub-resource that such a request becomes; no client calls a parameter so."""

CONTROL_OPERATIONS: Final[tuple[Operation, ...]] = (
    row(
        "ListTagsForResource",
        f"GET /B?{_FLAG}",
        "s3:ListTagsForResource",
        Access.OWNER,
        handler="list_tags_for_resource",
    ),
    row(
        "TagResource",
        f"POST /B?{_FLAG}",
        "s3:TagResource",
        Access.OWNER,
        body=BodyKind.XML,
        success_status=204,
        handler="tag_resource",
    ),
    row(
        "UntagResource",
        f"DELETE /B?{_FLAG}",
        "s3:UntagResource",
        Access.OWNER,
        parameters="tagKeys",
        handler="untag_resource",
    ),
)


def addressed(request: S3Request) -> S3Request:
    """Return the request for a bucket that a request with an account means. Raises `NotImplementedByStore`."""
    path = request.raw.raw_path
    if not path.startswith(_PATH):
        return request
    found = _BUCKET_ARN.fullmatch(unquote(path.removeprefix(_PATH).decode("latin-1")))
    if found is None:
        raise NotImplementedByStore(
            "The only S3 Control operations that are implemented are those for bucket tags."
        )
    query = Query(
        ((_FLAG, ""), *request.query.pairs), MappingProxyType({_FLAG: "", **request.query.first})
    )
    return msgspec.structs.replace(
        request, bucket=found[1], key=None, query=query, is_virtual_host=False, is_host_open=False
    )


def is_control(request: S3Request) -> bool:
    return _FLAG in request.query


def wrapped(refusal: Reply) -> Reply:
    """Return a refusal as clients of S3 Control read it: without the outer element they see no code."""
    body = refusal.body.replace(b"<Error>", b"<ErrorResponse><Error>", 1) + b"</ErrorResponse>"
    return Reply(refusal.status, refusal.headers, body)
