"""Answers of IAM, read back by botocore's own parser."""

from __future__ import annotations

import botocore.parsers
import botocore.session
import pytest

from objstore.api.query_api import is_query_request, refusal, result
from objstore.iam.errors import NoSuchEntity
from objstore.model.errors import InvalidAccessKeyId, InvariantError


def seen(reply, action):
    model = botocore.session.get_session().get_service_model("iam").operation_model(action)
    response = {"status_code": reply.status, "headers": {}, "body": reply.body}
    return botocore.parsers.create_parser("query").parse(response, model.output_shape)


def test_lists_flags_and_texts_arrive_as_they_are():
    """Names may have any character that IAM allows, and documents all others (s3 rule 7.1.3)."""
    users = [{"UserName": "a+b=c", "Path": "/<&>/"}, {"UserName": "d"}]
    reply = result("iam", "ListUsers", {"Users": users, "IsTruncated": False}, "id")
    found = seen(reply, "ListUsers")
    assert found["Users"] == users
    assert found["IsTruncated"] is False
    assert found["ResponseMetadata"]["RequestId"] == "id"
    assert seen(result("iam", "DeleteUser", {}, "id"), "DeleteUser")["ResponseMetadata"]


@pytest.mark.parametrize(
    ("error", "status", "code"),
    [
        (NoSuchEntity("no <user>"), 404, "NoSuchEntity"),
        (InvalidAccessKeyId(aws_access_key_id="AK"), 403, "InvalidClientTokenId"),
        (InvariantError("inside"), 500, "InternalError"),
    ],
)
def test_refusals_have_the_codes_of_iam(error, status, code):
    """Faults of ours show nothing of what is inside (s3 rule 7.1.4)."""
    reply = refusal("iam", error, "id")
    found = seen(reply, "GetUser")["Error"]
    assert (reply.status, found["Code"]) == (status, code)
    assert "inside" not in found["Message"]


@pytest.mark.parametrize(
    ("method", "kind", "query", "expected"),
    [
        ("POST", b"application/x-www-form-urlencoded; charset=utf-8", b"", True),
        ("POST", b"multipart/form-data; boundary=x", b"", False),
        ("GET", b"application/x-www-form-urlencoded", b"", False),
        ("GET", b"", b"Version=2011-06-15&Action=GetCallerIdentity", True),
        ("POST", b"", b"Action=AssumeRoleWithWebIdentity&WebIdentityToken=x", True),
        ("GET", b"", b"prefix=Action=", False),
        ("PUT", b"", b"Action=x", False),
    ],
)
def test_other_requests_for_the_root_stay_with_s3(method, kind, query, expected):
    """One listener has both (s3 rule 7.1.2)."""
    scope = {"method": method, "headers": [(b"content-type", kind)], "query_string": query}
    assert is_query_request(scope) is expected
