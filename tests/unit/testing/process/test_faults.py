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
