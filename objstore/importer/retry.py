"""Control of requests: retries with backoff, detection of outages, and the bandwidth limit."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

from objstore.model.instant import Clock
from objstore.model.reports.import_progress import TEXT_MAX, ImportProgress
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client

__all__ = ["OutageDetector", "Retry", "Throttle", "is_outage"]

_Result = TypeVar("_Result")
_FIRST_DELAY_S: Final = 0.25
_DELAY_MAX_S: Final = 30.0
_BURST_S: Final = 0.1
_REJECTED_KEYS: Final = (
    "InvalidAccessKeyId",
    "ExpiredToken",
    "NoCredentials",
    "RequestTimeTooSkewed",
)
_PROBE_AFTER_FAILURES: Final = 32
_TURNS_PER_S: Final = 200


def is_outage(error: Exception) -> bool:
    """Return whether an error may concern a whole server instead of one object."""
    return isinstance(error, OutboundError) and (
        (error.retryable and error.status in (0, 429, 502, 503, 504, 507))
        or error.code in _REJECTED_KEYS
    )


class OutageDetector:
    """Tells a server that is down from a series of broken objects or buckets, which must not stop the others."""

    def __init__(self, clients: Sequence[S3Client]) -> None:
        self._clients = clients
        self._failures = 0

    def reset(self) -> None:
        self._failures = 0

    async def count(self, error: Exception) -> None:
        """Count a version that failed as if in an outage. After many in a row, `check` the servers."""
        self._failures += 1
        if self._failures % _PROBE_AFTER_FAILURES == 0:
            await self.check(error)

    async def check(self, error: Exception) -> None:
        """Raise the error if the destination is full, or if one of the servers does not serve another request either."""
        if isinstance(error, OutboundError) and error.status == 507:
            raise error
        for client in self._clients:
            try:
                await client.request("GET")
            except OutboundError as other:
                if is_outage(other):
                    raise error from None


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
        # Short turns, so that a small object does not wait for the whole chunks of large ones.
        while self._rate and size:
            turn, now = min(size, self._rate // _TURNS_PER_S + 1), self._clock.monotonic_s()
            self._due_s = max(self._due_s, now - _BURST_S) + turn / self._rate
            await asyncio.sleep(self._due_s - now)
            self.total += turn
            size -= turn
        self.total += size
