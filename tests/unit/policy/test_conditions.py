"""The condition operators of the policy language."""

from __future__ import annotations

import pytest

from objstore.policy.conditions import compile_condition

NOW = "2026-03-01T12:00:00Z"


@pytest.mark.parametrize(
    ("operator", "wanted", "matching", "other"),
    [
        ("StringEquals", ["Red"], "Red", "red"),
        ("StringEqualsIgnoreCase", ["Red"], "rED", "reds"),
        ("StringLike", ["r*d", "?"], "r//d", "red "),
        ("NumericEquals", ["10"], "10.0", "11"),
        ("NumericLessThan", ["10"], "9", "10"),
        ("NumericLessThanEquals", ["10"], "10", "11"),
        ("NumericGreaterThan", ["10"], "11", "many"),
        ("NumericGreaterThanEquals", ["10"], "10", "9"),
        ("DateEquals", [NOW], "1772366400", "2026-03-01T12:00:01Z"),
        ("DateLessThan", [NOW], "2026-03-01T12:59:59+01:00", NOW),
        ("DateLessThanEquals", [NOW], NOW, "2026-03-02"),
        ("DateGreaterThan", [NOW], "2027", "2026"),
        ("DateGreaterThanEquals", [NOW], NOW, "2025-01-01"),
        ("Bool", ["true"], "True", "false"),
        ("BinaryEquals", ["QmluYXJ5"], "QmluYXJ5", "no base64"),
        ("IpAddress", ["10.0.0.0/8", "2001:db8::/32"], "::ffff:10.1.2.3", "11.0.0.1"),
        (
            "ArnEquals",
            ["arn:aws:iam::1:user/*"],
            "arn:aws:iam::1:user/a/b",
            "arn:aws:iam::2:user/a",
        ),
        ("ArnLike", ["arn:aws:*:1:user/a"], "no ARN", "arn:aws:iam::1:user/a"),
    ],
)
def test_operator_and_its_negation_give_opposite_results(operator, wanted, matching, other) -> None:
    """s3 rule 6.3.6."""
    if operator == "ArnLike":  # a wildcard does not match a colon
        matching, wanted = "arn:aws:iam::1:user/a", ["arn:aws:*:*:1:user/a"]
        other = "arn:aws:iam:x:y:1:user/a"
    negated = {"IpAddress": "NotIpAddress"}.get(
        operator, operator.replace("Equals", "NotEquals", 1).replace("Like", "NotLike")
    )
    has_negation = "Than" not in operator and operator not in ("Bool", "BinaryEquals")
    for value, expected in ((matching, True), (other, False)):
        condition = compile_condition(operator, "k", wanted, has_variables=False)
        assert condition.holds({"k": (value,)}.get) is expected
        if has_negation:
            condition = compile_condition(negated, "k", wanted, has_variables=False)
            assert condition.holds({"k": (value,)}.get) is not expected


@pytest.mark.parametrize(
    ("operator", "missing", "one_of_two", "none_of_two"),
    [
        ("StringEquals", False, True, False),
        ("StringNotEquals", True, False, True),
        ("StringEqualsIfExists", True, True, False),
        ("ForAllValues:StringEquals", True, False, False),
        ("ForAnyValue:StringEquals", False, True, False),
        ("ForAllValues:StringNotEquals", True, False, True),
        ("ForAnyValue:StringNotEquals", False, True, True),
        ("ForAnyValue:StringEqualsIfExists", True, True, False),
    ],
)
def test_string_operators_follow_the_aws_rules_for_missing_and_multivalued_condition_keys(
    operator, missing, one_of_two, none_of_two
) -> None:
    """Missing keys cause most policy mistakes (s3 rule 6.3.6)."""
    condition = compile_condition(operator, "K", ["a"], has_variables=False)
    assert condition.holds({}.get) is missing
    assert condition.holds({"k": ("a", "b")}.get) is one_of_two
    assert condition.holds({"k": ("b", "c")}.get) is none_of_two


def test_null_operator_tests_for_the_presence_of_a_key() -> None:
    """Policies use it to require a header."""
    is_missing = compile_condition("Null", "k", ["true"], has_variables=False)
    assert is_missing.holds({}.get)
    assert not is_missing.holds({"k": ("",)}.get)


def test_condition_values_substitute_policy_variables() -> None:
    condition = compile_condition(
        "StringLike", "s3:prefix", ["home/${aws:username}/*"], has_variables=True
    )
    said = {"aws:username": ("a*",), "s3:prefix": ("home/a*/x",)}
    assert condition.holds(said.get)
    assert not condition.holds(
        {**said, "s3:prefix": ("home/ab/x",)}.get
    )  # a `*` in the user name is not a wildcard
    assert not condition.holds({"s3:prefix": ("home//x",)}.get)
