"""The time of a server under test."""

from __future__ import annotations

from objstore.model.instant import Instant
from objstore.testing.process.controlled_clock import ControlledClock


class Real:
    """A machine's clock."""

    def now(self):
        return Instant(1000)

    def monotonic_s(self):
        return 5.0


def test_time_is_that_of_the_machine_until_a_test_says_otherwise():
    """And durations stay real, or no timeout would end."""
    clock = ControlledClock(Real())
    clock.observe_signature(Instant(7), is_request_only=False)
    assert (clock.now(), clock.monotonic_s()) == (1000, 5.0)
    clock.freeze(Instant(3))
    assert (clock.now(), clock.monotonic_s()) == (3, 5.0)
    clock.freeze(Instant(0))  # where many freeze it
    assert clock.now() == 0
    clock.freeze(None)
    assert clock.now() == 1000


def test_time_follows_whoever_signs():
    """Code under frozen time signs with it; what is not signed with a date, as a presigned URL, meets the last one."""
    clock = ControlledClock(Real())
    clock.follow()
    assert clock.now() == 1000
    clock.observe_signature(Instant(7), is_request_only=False)
    assert clock.now() == 7
    clock.observe_signature(None, is_request_only=False)
    assert clock.now() == 7


def test_a_request_can_have_a_date_of_its_own():
    """An object that is old today: nobody else's time changes, nor that of the next request on the connection."""
    clock = ControlledClock(Real())
    clock.observe_signature(Instant(7), is_request_only=True)
    assert clock.now() == 7
    clock.observe_signature(Instant(8), is_request_only=False)
    assert clock.now() == 1000
