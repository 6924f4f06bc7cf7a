"""One answer from two who could give it."""

from __future__ import annotations

import asyncio

from objstore.model.errors import DriveUnavailable
from objstore.replication.hedged_read import hedged_read


class Asked:
    """Somebody who answers when the test says so, and knows whether he was asked, and let go."""

    def __init__(self):
        self.answer = asyncio.Event()
        self.error = None
        self.is_asked = asyncio.Event()
        self.is_let_go = False

    async def __call__(self):
        self.is_asked.set()
        try:
            await self.answer.wait()
        except asyncio.CancelledError:
            self.is_let_go = True
            raise
        if self.error is not None:
            raise self.error
        return self


def play(scenario, *, retry_timeout_s=0.0, allowed=True):
    """Ask two; the scenario decides what comes of it."""

    async def run():
        first, second = Asked(), Asked()
        async with asyncio.timeout(60), asyncio.TaskGroup() as group:
            group.create_task(scenario(first, second))
            try:
                answer = await hedged_read(
                    first, second, retry_timeout_s=retry_timeout_s, may_ask_again=lambda: allowed
                )
            except DriveUnavailable as error:
                answer = error
        return answer, first, second

    return asyncio.run(run())


def test_a_quick_answer_costs_one_request() -> None:
    """All reads would be made twice otherwise."""

    async def scenario(first, _second):
        first.answer.set()

    answer, first, second = play(scenario, retry_timeout_s=60)
    assert answer is first
    assert not second.is_asked.is_set()


def test_the_second_helps_where_the_first_is_slow() -> None:
    """The client does not care which machine is well."""

    async def scenario(_first, second):
        await second.is_asked.wait()
        second.answer.set()

    answer, first, second = play(scenario)
    assert answer is second
    assert first.is_let_go


def test_one_that_fails_does_not_spoil_the_answer_of_the_other() -> None:
    """Both are asked because either may be in trouble."""

    async def scenario(first, second):
        await second.is_asked.wait()
        first.error = DriveUnavailable("gone")
        first.answer.set()
        second.answer.set()

    answer, _, second = play(scenario)
    assert answer is second


def test_without_an_answer_the_first_error_is_told() -> None:
    """It says what is wrong with the shard that was wanted."""

    async def scenario(first, second):
        first.error, second.error = DriveUnavailable("first"), DriveUnavailable("second")
        await second.is_asked.wait()
        first.answer.set()
        second.answer.set()

    answer, first, _ = play(scenario)
    assert answer is first.error


def test_a_read_that_may_not_be_repeated_is_waited_for() -> None:
    """Its answer is as good as another one's."""

    async def scenario(first, _second):
        first.answer.set()

    answer, first, second = play(scenario, allowed=False)
    assert answer is first
    assert not second.is_asked.is_set()
