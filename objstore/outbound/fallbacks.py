"""Fallbacks for the parts of S3 that some stores lack: a rejected request is repeated without them.

No table says what a store supports, because that changes. Each bucket is asked, and its answers are remembered for an hour.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Final, NamedTuple, TypeAlias, TypeVar

from objstore.model.instant import Clock
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import is_unsupported

__all__ = ["Extra", "Fallbacks", "Omitted"]

T = TypeVar("T")

_REMEMBERED_S: Final = 3600.0


class Extra(NamedTuple):
    """A call, parameter or header that a request can do without."""

    name: str
    effect: str
    """What its omission means for the operator."""
    mentions: tuple[str, ...] = ()
    """Words in lower case. An error with one of them rejects the extra for all objects."""
    codes: tuple[str, ...] = ()
    """Error codes that reject it, possibly only for one object."""
    varies: bool = False
    """Whether its value depends on the object, so that an unexplained rejection says nothing about other objects."""
    value: str = ""
    """Set if a store can support only some values."""

    def is_named_by(self, error: OutboundError) -> bool:
        return error.code in self.codes or self.is_mentioned_by(error)

    def is_mentioned_by(self, error: OutboundError) -> bool:
        text = str(error).partition(" responded with ")[2] or str(error)  # Without the host.
        return is_unsupported(error) and any(word in text.lower() for word in self.mentions)


Omitted: TypeAlias = Mapping[Extra, OutboundError]
"""The extras that a request leaves out, each with its rejection."""


class Fallbacks:
    """What one bucket of a store accepts."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._answers: dict[Extra, tuple[float, OutboundError | None]] = {}
        self.used: dict[Extra, str] = {}
        """Every extra that a successful request has left out, with the first cause."""

    def knows(self, extra: Extra) -> bool:
        return extra in self._answers and self._answers[extra][0] > self._clock.monotonic_s()

    def rejected(self, extras: Sequence[Extra]) -> dict[Extra, OutboundError]:
        """Return those that the bucket is known to reject."""
        return {
            one: error for one in extras if self.knows(one) and (error := self._answers[one][1])
        }

    async def attempt(
        self,
        extras: Sequence[Extra],
        send: Callable[[Omitted], Awaitable[T]],
        *,
        guesses: bool = True,
    ) -> tuple[T, Omitted]:
        """Call `send` until it succeeds, and leave out as few extras as possible. Raises the last error.

        If an error does not name its cause, `guesses` tries the combinations, smallest first.
        A rejected request must change nothing.
        """
        named = self.rejected(extras)
        omitted, combined = dict(named), _combinations(extras)
        while True:
            try:
                result = await send(omitted)
            except OutboundError as error:
                left = [one for one in extras if one not in omitted]
                if cause := next((one for one in left if one.is_named_by(error)), None):
                    named[cause] = error
                    omitted, combined = dict(named), _combinations(extras)
                    continue
                fresh = (some for some in combined if named.keys().isdisjoint(some))
                if not (guesses and is_unsupported(error) and (guess := next(fresh, None))):
                    raise
                first = next((e for one, e in omitted.items() if one not in named), error)
                omitted = named | dict.fromkeys(guess, first)
            else:
                self._learn(extras, omitted)
                return result, omitted

    async def call(self, extra: Extra, request: Callable[[], Awaitable[T]]) -> T | None:
        """Return the result of a whole call that is optional, or None if the store rejects it."""

        async def send(omitted: Omitted) -> T | None:
            return None if omitted else await request()

        return (await self.attempt([extra], send))[0]

    def _learn(self, extras: Sequence[Extra], omitted: Omitted) -> None:
        until_s = self._clock.monotonic_s() + _REMEMBERED_S
        for extra in extras:
            if (error := omitted.get(extra)) is None:
                self._answers[extra] = until_s, None
                continue
            self.used.setdefault(extra, str(error))
            is_general = error.status == 501 or extra.is_mentioned_by(error)
            is_general |= not extra.varies and error.status != 403
            if is_general and not self.rejected([extra]):
                self._answers[extra] = until_s, error.with_traceback(None)


def _combinations(extras: Sequence[Extra]) -> Iterator[tuple[Extra, ...]]:
    for size in range(1, len(extras) + 1):
        yield from combinations(extras, size)
