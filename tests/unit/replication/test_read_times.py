"""When bytes of another node are asked for a second time: late enough to be rare, soon enough to help."""

from __future__ import annotations

import pytest

from objstore.replication.hedged_read import DELAY_S_MIN, WINDOW_S, ReadTimes


def after(times, now_s=0.0):
    """Return when a read is asked again after others took so long."""
    read = ReadTimes()
    for took_s in times:
        read.note(took_s, now_s)
    return read


@pytest.mark.parametrize(
    ("times", "retry_timeout_s"),
    [
        ([0.001] * 100, DELAY_S_MIN),
        ([0.1] * 90 + [3.0] * 10, 3.0),
        ([0.1] * 98 + [3.0] * 2, 0.1),
    ],
)
def test_a_read_is_asked_again_when_it_is_slower_than_nearly_all(times, retry_timeout_s) -> None:
    """Sooner it would double the load of a network that is merely busy."""
    assert after(times).retry_timeout_s(1.0) == retry_timeout_s


def test_what_was_long_ago_says_nothing() -> None:
    """After an hour of trouble readers would go on waiting as they did then."""
    read = after([5.0] * 100)
    assert read.retry_timeout_s(1.0) == 5.0
    for _ in range(50):
        read.note(0.05, WINDOW_S + 10)
    assert read.retry_timeout_s(WINDOW_S + 20) == 0.05


def test_at_most_one_read_of_twenty_is_asked_twice() -> None:
    """Where everything is slow, more requests make it slower."""
    read = after([])
    asked = 0
    for number in range(2_000):
        read.retry_timeout_s(float(number))
        asked += read.may_ask_again()
    assert 95 <= asked <= 2_000 / 20 + 1
