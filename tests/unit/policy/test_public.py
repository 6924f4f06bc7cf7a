"""Detection of public bucket policies."""

from __future__ import annotations

import pytest

from objstore.policy.public import is_public


@pytest.mark.parametrize(
    ("principal", "condition", "expected"),
    [
        ("*", {}, True),
        ({"AWS": "*"}, {}, True),
        ({"AWS": ["123456789012", "*"]}, {}, True),
        ({"AWS": "123456789012"}, {}, False),
        ({"Service": "logging.s3.amazonaws.com"}, {}, False),
        ("*", {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, False),
        ("*", {"IpAddress": {"aws:SourceIp": ["10.0.0.0/8", "0.0.0.0/1"]}}, True),
        ("*", {"IpAddress": {"aws:SourceIp": "2001::/16"}}, True),
        ("*", {"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, True),
        ("*", {"StringEquals": {"aws:SourceVpc": "vpc-1"}}, False),
        ("*", {"StringLike": {"aws:SourceVpc": "vpc-*"}}, True),
        ("*", {"StringEquals": {"aws:SourceVpc": "${aws:PrincipalTag/vpc}"}}, True),
        ("*", {"StringEquals": {"aws:Referer": "https://example.com/"}}, True),
    ],
)
def test_wildcard_principal_is_public_unless_a_condition_restricts_it(
    principal, condition, expected
) -> None:
    """Block Public Access rejects exactly these policies (s3 rule 6.2.4)."""
    statement = {"Effect": "Allow", "Principal": principal, "Condition": condition}
    assert is_public([{"Effect": "Deny", "Principal": "*"}, statement]) is expected
    assert not is_public([{**statement, "Effect": "Deny"}])
