"""Control of requests: retries with backoff, and the bandwidth limit."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from objstore.model.import_progress import TEXT_MAX, ImportProgress
from objstore.model.instant import Clock
from objstore.outbound.errors import OutboundError

__all__ = ["Retry", "Throttle", "is_outage"]

_Result = TypeVar("_Result")
_FIRST_DELAY_S: Final = 0.25
_DELAY_MAX_S: Final = 30.0
_BURST_S: Final = 0.1
_REJECTED_KEYS: Final = ("InvalidAccessKeyId", "ExpiredToken", "RequestTimeTooSkewed")


def is_outage(error: Exception) -> bool:
    """Return whether an error concerns a whole server instead of one object."""
    return isinstance(error, OutboundError) and (
        (error.retryable and error.status in (0, 429, 502, 503, 504, 507))
        or error.code in _REJECTED_KEYS
    )


class Retry:
    """Repeats an action after retryable errors, and shows their cause in the progress meanwhile."""

    def __init__(self, retries: int, progress: ImportProgress) -> None:
        self._retries = retries
        self._progress = progress

    async def __call__(self, action: Callable[[], Awaitable[_Result]]) -> _Result:
        attempt = 0
        while True:
            try:
                result = await action()
            except OutboundError as error:
                if not error.retryable or attempt >= self._retries:
                    raise
                self._progress.error = str(error)[:TEXT_MAX]
                await asyncio.sleep(min(_FIRST_DELAY_S * 2 ** min(attempt, 10), _DELAY_MAX_S))
                attempt += 1
            else:
                if attempt:
                    self._progress.error = ""
                return result


class Throttle:
    """Counts transferred bytes, and limits their rate unless `bytes_per_s` is 0."""

    def __init__(self, bytes_per_s: int, clock: Clock) -> None:
        self.total = 0
        self._rate = bytes_per_s
        self._clock = clock
        self._due_s = 0.0

    async def take(self, size: int) -> None:
        if self._rate:
            now = self._clock.monotonic_s()
            self._due_s = max(self._due_s, now - _BURST_S) + size / self._rate
            await asyncio.sleep(self._due_s - now)
        self.total += size
