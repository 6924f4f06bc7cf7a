"""Wildcards and variables in policy patterns."""

from __future__ import annotations

import time

import pytest

from objstore.policy.patterns import Patterns

SAID = {"aws:username": ("Ann",), "aws:tagkeys": ("a", "b")}


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        ("box", ["box"], ["box/", "Box", ""]),
        ("*", ["", "a/b\n"], []),
        ("?", ["a", "\n"], ["", "ab"]),
        ("a?c*", ["abc", "a/c/d"], ["ac", "abd"]),
        ("a*b*c", ["abc", "aabbcc", "a/b/c"], ["ab", "acb"]),
        ("ab*ba", ["abba", "abxba"], ["aba"]),
        ("*.?p?", ["x.jpg", ".mp4.mp4"], ["x.jpeg"]),
        ("[a]*", ["[a]b"], ["ab"]),
        ("${aws:username}", ["Ann"], ["${aws:username}", "ann"]),
        ("${ AWS:UserName }/*", ["Ann/", "Ann/x"], ["Anna/x"]),
        ("*/${aws:username}/?", ["a/b/Ann/c"], ["Ann/c", "a/Ann/cd"]),
        ("${aws:userid}", [], ["", "${aws:userid}"]),
        ("${aws:userid, 'none'}", ["none"], [""]),
        ("${aws:tagkeys}", [], ["a", "b"]),
        ("${*}${?}${$}", ["*?$"], ["ab$"]),
    ],
)
def test_wildcards_and_policy_variables_match_the_expected_strings_and_no_others(
    pattern, matching, others
) -> None:
    """s3 rule 6.3.4."""
    patterns = Patterns(["never", pattern], has_variables=True)
    assert [text for text in matching if not patterns.matches(text, SAID.get)] == []
    assert [text for text in others if patterns.matches(text, SAID.get)] == []


def test_variable_is_literal_text_if_variables_are_disabled() -> None:
    """That is the case in policy version 2008-10-17 (s3 rule 6.3.2)."""
    assert Patterns(["${aws:username}"]).matches("${aws:username}", SAID.get)


def test_case_folding_applies_to_patterns_and_variables() -> None:
    """Action names are case-insensitive."""
    patterns = Patterns(["S3:Get*", "${aws:username}"], has_variables=True, folds_case=True)
    assert patterns.matches("s3:GETOBJECT", SAID.get)
    assert patterns.matches("ANN", SAID.get)


def test_pattern_with_thousands_of_wildcards_is_evaluated_within_half_a_second() -> None:
    """20 KiB of wildcards and a crafted key must not block the event loop."""
    patterns = Patterns(["a*" * 9000 + "b"])
    started = time.process_time()
    assert not patterns.matches("a" * 1024, SAID.get)
    assert not Patterns(["*a" * 500 + "?b"]).matches("a" * 1024, SAID.get)
    assert time.process_time() - started < 0.5
