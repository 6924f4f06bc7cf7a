"""Headers that must never be dropped."""

import pytest

from objstore.model.errors import (
    AccessControlListNotSupported,
    BadRequestError,
    InvalidArgument,
    NotImplementedByStore,
)

WRITES = ["PutObject", "CreateMultipartUpload", "CopyObject"]
SSE = "x-amz-server-side-encryption"


def _headers(operation, headers):
    return headers | ({"x-amz-copy-source": "source/k"} if operation == "CopyObject" else {})


@pytest.mark.parametrize("operation", WRITES)
@pytest.mark.parametrize(
    ("name", "value"),
    [
        (SSE, "aws:kms:dsse"),
        ("x-amz-write-offset-bytes", "10"),
        ("x-amz-object-lock-event-hold", "ON"),
    ],
)
def test_writes_refuse_what_they_would_not_do(decode, operation, name, value):
    """Stored in clear, or overwritten by its own tail, is worse than refused (s3 rules 4.17.2, 8.3.1)."""
    with pytest.raises(NotImplementedByStore) as caught:
        decode(operation, headers=_headers(operation, {name: value}))
    assert caught.value.detail == {"header": name}


@pytest.mark.parametrize("operation", [*WRITES, "CreateBucket"])
def test_acls_that_are_not_kept_are_refused(decode, operation):
    """Whether a bucket takes a canned list is judged with the bucket at hand; the rest here (s3 rules 4.18.1, 4.18.3)."""

    def attempt(headers):
        return decode(operation, headers=_headers(operation, headers))

    assert attempt({"x-amz-acl": "private"})
    assert attempt({"x-amz-acl": "bucket-owner-full-control"})
    with pytest.raises(AccessControlListNotSupported, match="does not allow ACLs"):
        attempt({"x-amz-acl": "log-delivery-write"})
    with pytest.raises(InvalidArgument, match="Invalid group uri"):
        attempt({"x-amz-grant-read": 'uri="x"'})
    with pytest.raises(InvalidArgument) as caught:
        attempt({"x-amz-acl": "wide-open"})
    assert caught.value.message == ""
    assert caught.value.detail == {"argument_name": "x-amz-acl", "argument_value": "wide-open"}
    with pytest.raises(BadRequestError, match="both Canned ACLs and Header Grants"):
        attempt({"x-amz-acl": "private", "x-amz-grant-read": 'id="x"'})
