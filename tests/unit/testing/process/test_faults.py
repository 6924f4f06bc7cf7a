"""What is rules to go wrong, and for whom."""

from __future__ import annotations

import pytest

from objstore.model.errors import NoSuchKey, SlowDown
from objstore.testing.process.faults import (
    FaultRule,
    FaultRules,
    RequestInfo,
    error_named,
)

PUT = RequestInfo("PutObject", "photos", "a")


def test_an_intervention_is_for_what_it_names():
    """A test that breaks one upload wants all others to work."""
    rules = FaultRules()
    for narrowed in ({}, {"bucket": "photos"}, {"key": "a"}, {"bucket": "other"}, {"key": "b"}):
        rules.add(FaultRule(operation="PutObject", **narrowed))
    rules.add(FaultRule(operation="*", delay_s=1))
    rules.add(FaultRule(operation="GetObject"))
    assert len(rules.take(PUT)) == 4
    assert len(rules.take(RequestInfo("Unknown", None, None))) == 1
    rules.clear()
    assert not rules


def test_times_are_counted_for_each():
    """Twice means that the third try of a client goes through."""
    rules = FaultRules()
    rules.add(FaultRule(operation="PutObject", error="SlowDown", times=2))
    assert [len(rules.take(PUT)) for _ in range(4)] == [1, 1, 0, 0]
    rules.add(FaultRule(operation="PutObject", error="SlowDown", times=0))
    assert not rules


def test_errors_have_the_name_of_their_code_or_class():
    """Users know the codes of S3; who reads our sources knows the classes."""
    assert error_named("SlowDown") == SlowDown()
    assert error_named("NoSuchKey") == NoSuchKey()
    assert isinstance(error_named("InternalError"), Exception)


@pytest.mark.parametrize("wrong", [{"operation": "Put"}, {"operation": "*", "error": "Slow"}])
def test_a_typing_error_is_told(wrong):
    """An arrangement that never comes true would make a test pass for no reason."""
    with pytest.raises(ValueError, match="is not an S3 "):
        FaultRules().add(FaultRule(**wrong))


@pytest.mark.parametrize("wrong", [{"times": -1}, {"delay_s": -0.1}, {"cut_after_bytes": -1}])
def test_less_than_nothing_is_told(wrong):
    """It would do something, and hardly what was meant."""
    with pytest.raises(ValueError, match="must not be negative"):
        FaultRules().add(FaultRule(operation="*", **wrong))


@pytest.mark.parametrize(
    ("operation", "rule", "message"),
    [
        ("ListObjectsV2", {"key": "a"}, "has no key"),
        ("PostObject", {"key": "a"}, "has no key"),
        ("DeleteObjects", {"key": "a", "loses_response": True}, "has no key"),
        ("ListBuckets", {"bucket": "box"}, "has no bucket"),
        ("*", {"bucket": "s3://box"}, "not a bucket name"),
        ("*", {"key": ["a"]}, "not the name"),
        ("*", {"error": ""}, "not an S3 error"),
        ("*", {"cut_after_bytes": 1.5}, "integers"),
        ("PutObject", {"key": "a", "error": "AccessDenied"}, "an earlier fault"),
    ],
)
def test_a_rule_without_effect_is_rejected(operation, rule, message):
    rules = FaultRules()
    rules.add(FaultRule(operation="PutObject", error="SlowDown"))
    with pytest.raises(ValueError, match=message):
        rules.add(FaultRule(operation=operation, **rule))


def test_errors_take_turns_and_delays_always_apply():
    rules = FaultRules()
    for error in ("SlowDown", "AccessDenied"):
        rules.add(FaultRule(operation="PutObject", error=error, times=1))
    rules.add(FaultRule(operation="*", delay_s=1))
    taken = [[rule.error for rule in rules.take(PUT)] for _ in range(3)]
    assert taken == [[None, "SlowDown"], [None, "AccessDenied"], [None]]


def test_a_deprecated_operation_matches_its_successor():
    rules = FaultRules()
    rules.add(FaultRule(operation="GetBucketLifecycle", error="SlowDown"))
    assert rules.take(RequestInfo("GetBucketLifecycleConfiguration", "box", None))
