"""The polling helpers of the test suite."""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

from tests.kit.waiting import until, wait_until


def test_polling_returns_the_first_accepted_value():
    numbers = count()

    async def next_number():
        return next(numbers)

    assert wait_until(lambda: next(numbers)) == 1
    assert wait_until(lambda: next(numbers), accept=lambda number: number > 3) == 4
    assert asyncio.run(until(next_number, accept=lambda number: number > 6)) == 7
    assert asyncio.run(until(lambda: next(numbers))) == 8


def test_timeout_reports_the_last_value_and_the_context():
    with pytest.raises(TimeoutError, match=r"last value: \[\]\nthe log"):
        wait_until(list, lambda: "the log", 0.01)
    with pytest.raises(TimeoutError, match=r"last value: \[\]\nthe subject"):
        asyncio.run(until(list, "the subject", 0.01))


def test_timeout_cancels_a_probe_that_hangs():
    with pytest.raises(TimeoutError, match="last value: None"):
        asyncio.run(until(asyncio.Event().wait, timeout_s=0.01))
