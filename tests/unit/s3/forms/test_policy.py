"""What the signer of a form allows, in the words of S3 (s3 rules 2.6.4 to 2.6.7)."""

import base64
import json

import pytest

from objstore.model.errors import AccessDenied, InvalidPolicyDocument
from objstore.model.instant import Instant
from objstore.s3.forms.policy import parse_policy

NOW = Instant(1_750_000_000_000)
LATER = "2030-01-01T00:00:00Z"
BUCKET = {"bucket": "box"}


def encoded(document):
    text = document if isinstance(document, str) else json.dumps(document)
    return base64.b64encode(text.encode()).decode()


def judge(fields, *conditions, expiration=LATER):
    policy = parse_policy(encoded({"expiration": expiration, "conditions": [BUCKET, *conditions]}))
    return policy.judge(fields, bucket="box", now=NOW)


@pytest.mark.parametrize(
    ("condition", "value", "holds"),
    [
        ({"acl": "private"}, "private", True),
        ({"AcL": "private"}, "Private", False),
        (["eq", "$acl", "private"], "private", True),
        (["eq", "acl", "private"], "private", False),
        (["StArTs-WiTh", "$aCl", "pri"], "private", True),
        (["starts-with", "$acl", "x"], "private", False),
        (["starts-with", "$acl", ""], "anything", True),
        (["eq", "$acl", ""], "private", False),
    ],
)
def test_conditions(condition, value, holds):
    """Names and operators are read in any case, values as they are (2.6.5)."""
    if holds:
        assert judge({"acl": value}, condition) is None
        return
    with pytest.raises(AccessDenied, match="Policy Condition failed") as caught:
        judge({"acl": value}, condition)
    if isinstance(condition, list):
        assert json.dumps(condition) in caught.value.message
    else:
        assert '["eq", "$AcL", "private"]' in caught.value.message


def test_each_of_several_types_must_match():
    """A browser may send a list of types; one that is not allowed must not hide behind another (2.6.5)."""
    images = ["starts-with", "$Content-Type", "image/"]
    assert judge({"Content-Type": "image/png, image/jpeg"}, images) is None
    with pytest.raises(AccessDenied):
        judge({"Content-Type": "image/png,text/html"}, images)


def test_every_field_needs_a_condition():
    """Else the sender could choose what the signer did not think of. Fields are named as they were sent (2.6.6)."""
    free = {
        "policy": "",
        "AWSAccessKeyId": "",
        "signature": "",
        "X-Amz-Signature": "",
        "x-ignore-a": "",
    }
    assert judge(free) is None
    with pytest.raises(AccessDenied) as caught:
        judge({**free, "Content-Type": "text/html"})
    assert caught.value.message == "Invalid according to Policy: Extra input fields: Content-Type"
    policy = parse_policy(encoded({"expiration": LATER, "conditions": []}))
    with pytest.raises(AccessDenied, match="Extra input fields: bucket"):
        policy.judge({}, bucket="box", now=NOW)
    with pytest.raises(AccessDenied, match="bucket"):
        parse_policy(encoded({"expiration": LATER, "conditions": [BUCKET]})).judge(
            {}, bucket="other", now=NOW
        )


def test_sizes_and_time():
    """Bounds may be written as text, as some SDKs do (2.6.7)."""
    assert judge({}, ["content-length-range", 1, 10]) == (1, 10)
    assert judge({}, ["content-length-range", "1", "10"]) == (1, 10)
    with pytest.raises(AccessDenied) as caught:
        judge({}, ["content-length-range", "test", "10"])
    assert '["content-length-range", "test", "10"]' in caught.value.message
    with pytest.raises(AccessDenied, match="Invalid according to Policy: Policy expired."):
        judge({}, expiration="2020-01-01T00:00:00.000Z")


def with_condition(condition):
    return {"expiration": LATER, "conditions": [condition]}


@pytest.mark.parametrize(
    ("document", "text"),
    [
        ("no json", "Invalid JSON."),
        ("[" * 15_000, "Invalid JSON."),
        ("[]", "Invalid JSON."),
        ({"conditions": []}, "Policy missing expiration."),
        ({"expiration": LATER}, "Policy missing conditions."),
        ({"EXPIRATION": LATER, "conditions": []}, "Unexpected: 'EXPIRATION'"),
        ({"expiration": "2030-01-01 00:00:00+00:00", "conditions": []}, "Invalid 'expiration' value"),
        ({"expiration": "2030-02-30T00:00:00Z", "conditions": []}, "Invalid 'expiration' value"),
        ({"expiration": LATER, "conditions": {}}, "must be a List."),
        (with_condition({}), "exactly one property"),
        (with_condition({"a": "b", "c": "d"}), "exactly one property"),
        (with_condition({"a": 1}), "value must be a string."),
        (with_condition([]), "missing operation identifier."),
        (with_condition(["like", "$a", "b"]), "unknown operation 'like'."),
        (with_condition(["content-length-range", 0]), "wrong number of arguments."),
        (with_condition(["content-length-range", 0, 512.0]), "Invalid JSON."),
        (with_condition(["content-length-range", True, 5]), "Invalid JSON."),
        (with_condition(["eq", "$a", 1]), "Invalid JSON."),
        (with_condition("eq"), "must be a List or Object."),
    ],
)  # fmt: skip
def test_what_is_no_policy(document, text):
    """S3's texts: people search for them (2.6.4)."""
    with pytest.raises(InvalidPolicyDocument) as caught:
        parse_policy(encoded(document))
    assert caught.value.message.startswith("Invalid Policy: ")
    assert text in caught.value.message
