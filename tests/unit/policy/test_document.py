"""Parsing of policy documents: errors, their messages, and equivalent spellings."""

from __future__ import annotations

import json

import pytest

from objstore.model.errors import MalformedPolicy
from objstore.policy.document import compile_bucket_policy, compile_identity_policy

GOOD = {
    "Sid": "one",
    "Effect": "Allow",
    "Principal": "*",
    "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::box/*",
}
NOT_JSON = "Policies must be valid JSON and the first byte must be '{'"


def document(statement=None, **changes):
    """Return a policy with one statement. A member that is set to None is omitted."""
    merged = {**GOOD, **(statement or {}), **changes}
    members = {name: value for name, value in merged.items() if value is not None}
    return json.dumps({"Version": "2012-10-17", "Statement": [members]}).encode()


def condition(operator, key, value):
    return document(Condition={operator: {key: value}})


def refusal(text, *, bucket="box"):
    with pytest.raises(MalformedPolicy) as caught:
        compile_bucket_policy(text, bucket)
    return caught.value.message, caught.value.detail["detail"]


@pytest.mark.parametrize(
    ("text", "message", "element"),
    [
        (b"", NOT_JSON, "Policy: line 1, column 1: Expecting value"),
        (b'{\n  "Statement" []\n}', NOT_JSON, "Policy: line 2, column 15: Expecting ':' delimiter"),
        (b" {}", NOT_JSON, "Policy: line 1, column 1: white space before the first '{'"),
        (b"[]", NOT_JSON, "Policy: the document is not a JSON object"),
        (b'{"Id":"","Id":""}', NOT_JSON, "Policy: the member Id occurs twice in one object"),
        (b'{"\xff":1}', NOT_JSON, "Policy: the text is not UTF-8"),
        (b'{"\\ud800\\u001b":1}', "Unknown field \\ud800\\x1b", "\\ud800\\x1b"),
        (b"{}", "Missing required field Statement", "Statement"),
        (b'{"Statement":[]}', "Could not parse the policy: Statement is empty!", "Statement"),
        (b'{"Statement":[],"Extra":1}', "Unknown field Extra", "Extra"),
        (b'{"Version":"2020-01-01"}', "The policy must contain a valid version string", "Version"),
        (b'{"Statement":[1]}', "Invalid policy syntax.", "Statement[0]"),
        (document(Effect=None), "Missing required field Effect", "Statement[0].Effect"),
        (document(Principal=None), "Missing required field Principal", "Statement[0].Principal"),
        (document(Action=None), "Missing required field Action", "Statement[0].Action"),
        (document(Resource=None), "Missing required field Resource", "Statement[0].Resource"),
        (document(Effect="allow"), "Invalid effect: allow", "Statement[0].Effect"),
        (document(Effects="Allow"), "Unknown field Effects", "Statement[0].Effects"),
        (document(Action=[]), "Invalid policy syntax.", "Statement[0].Action"),
        (document(NotAction="s3:*"), "Invalid policy syntax.", "Statement[0].NotAction"),
        (document(Condition=[]), "Invalid policy syntax.", "Statement[0].Condition"),
    ],
)
def test_malformed_policy_error_names_the_element(text: bytes, message: str, element: str) -> None:
    """The author of a long policy must be able to find the mistake (s3 rule 6.3.1)."""
    assert refusal(text) == (message, element)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (document(Action="s3:Fly"), "Policy has invalid action"),
        (document(Action="ec2:RunInstances"), "Policy has invalid action"),
        (document(Resource="arn:aws:s3:::other/*"), "Policy has invalid resource"),
        (document(Resource="*"), "Policy has invalid resource"),
        (document(Resource="box/*"), "Policy has invalid resource"),
        (
            document(Resource="arn:aws:s3:::box"),
            "Action does not apply to any resource(s) in statement",
        ),
        (document(Action="s3:ListBucket"), "Action does not apply to any resource(s) in statement"),
        (document(Principal="ann"), "Invalid principal in policy"),
        (document(Principal={}), "Invalid principal in policy"),
        (document(Principal={"AWS": []}), "Invalid principal in policy"),
        (
            document(Principal={"AWS": "arn:aws:iam::123456789012:user/*x y"}),
            "Invalid principal in policy",
        ),
        (document(Principal={"AWS": "ann"}), "Invalid principal in policy"),
        (
            document(Principal={"Service": "logging.s3.amazonaws.comkaboom"}),
            "Invalid principal in policy",
        ),
        (document(Principal={"People": "ann"}), "Invalid principal in policy"),
        (condition("StringEquals", "colour", "red"), "Policy has an invalid condition key"),
        (condition("StringsEqual", "aws:username", "ann"), "Invalid Condition type : StringsEqual"),
        (
            condition("NullIfExists", "aws:username", "true"),
            "Invalid Condition type : NullIfExists",
        ),
        (condition("IpAddress", "aws:SourceIp", "10.0.0.300"), "Invalid IP address in Conditions"),
        (condition("Bool", "aws:SecureTransport", "yes"), "Invalid value in Conditions"),
        (condition("NumericLessThan", "s3:max-keys", "ten"), "Invalid value in Conditions"),
        (condition("DateLessThan", "aws:CurrentTime", "soon"), "Invalid value in Conditions"),
        (condition("StringEquals", "aws:username", {}), "Invalid policy syntax."),
        (condition("StringEquals", "aws:username", []), "Invalid policy syntax."),
    ],
)
def test_statement_with_an_invalid_action_resource_principal_or_condition_is_rejected(
    text: bytes, message: str
) -> None:
    """A policy that silently does nothing could leak data."""
    assert refusal(text)[0] == message


def test_bucket_policy_above_20_kib_is_rejected() -> None:
    """s3 rule 6.3.1."""
    text = document()
    full = text[:-1] + b" " * (20 * 1024 - len(text)) + b"}"
    assert compile_bucket_policy(full, "box")
    assert refusal(full + b" ")[0] == "Policy exceeds the maximum allowed document size."


def test_duplicate_statement_id_is_rejected() -> None:
    text = json.dumps({"Statement": [GOOD, GOOD]}).encode()
    assert refusal(text)[1] == "Sid"


@pytest.mark.parametrize(
    "changes",
    [
        {"Principal": {"AWS": ["123456789012", "arn:aws:iam::123456789012:role/team/builder"]}},
        {"Principal": {"CanonicalUser": "a" * 64, "Service": "logging.s3.amazonaws.com"}},
        {"Principal": None, "NotPrincipal": {"AWS": "123456789012"}, "Effect": "Deny"},
        {"Action": None, "NotAction": "s3:DeleteBucket"},
        {"Action": ["s3:*"], "Resource": ["arn:aws:s3:::b?x", "arn:aws:s3:::*/*"]},
        {"Action": "s3:ListBucket", "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"]},
        {
            "Condition": {
                "NumericLessThan": {"s3:max-keys": 10},
                "Bool": {"aws:SecureTransport": True},
            }
        },
    ],
)
def test_alternative_principal_action_resource_and_condition_forms_that_s3_accepts_compile(
    changes,
) -> None:
    """Tools write the same policy in many ways (s3 rules 6.3.2 to 6.3.4)."""
    assert compile_bucket_policy(document(**changes), "box").statements


def test_identity_policy_has_no_principal_and_may_name_any_service() -> None:
    text = document(Principal=None, Action=["s3:*", "iam:*", "*"], Resource="*")
    assert compile_identity_policy(text).statements[0].principals is None
    with pytest.raises(MalformedPolicy, match="should not specify a principal"):
        compile_identity_policy(document())
    with pytest.raises(MalformedPolicy, match="invalid resource"):
        compile_identity_policy(document(Principal=None, Resource="box/*"))


@pytest.mark.parametrize("depth", [1500, 9000, 100_000])
@pytest.mark.parametrize("element", ["Sid", "Principal", "Action", "Condition"])
def test_a_deeply_nested_element_is_refused(element: str, depth: int) -> None:
    """Since Python 3.14, the size of the stack decides how deep a document the JSON parser accepts."""
    text = document({element: "deep"}).replace(b'"deep"', b"[" * depth + b"]" * depth)
    with pytest.raises(MalformedPolicy):
        compile_bucket_policy(text, "box")
