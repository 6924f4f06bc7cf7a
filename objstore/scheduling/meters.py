"""Usage accounting and rate limits for the requests of one process."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from time import monotonic
from typing import Final, TypeAlias

from objstore.model.errors import ObjstoreError, SlowDown
from objstore.model.limits import MIB
from objstore.model.objects import BucketRecord
from objstore.model.rate_limits import RateLimit, Subject
from objstore.policy.tenants import subjects_of
from objstore.runtime.tasks import until_tick, wait_for_event
from objstore.scheduling.limits import WAIT_S_MAX, Demand, TokenBucket
from objstore.scheduling.usage import WINDOW_S, Usage, UsageReport

__all__ = ["Demands", "Meter", "Meters"]

Demands: TypeAlias = dict[tuple[str, str], Demand]
"""By the key of a limit and the name of its field in `RateLimit`."""

_REQUESTS: Final = "requests_per_s"
_BYTES: Final = "bytes_per_s"
_METERS_MAX: Final = 4096
_RECENT_MAX: Final = 32_768
_PIECE_BYTES_MIN: Final = 1024
_EXCHANGE_S: Final = 0.5
_EXCHANGE_S_MIN: Final = 0.1
_OVER_LIMIT: Final = "The request rate or bandwidth of this user or bucket is above its limit."


class Meter:
    """The usage and the limits of one tenant in one bucket."""

    __slots__ = ("_keys", "_meters", "_until_s", "_usage", "bucket", "subjects")

    def __init__(self, meters: Meters, tenant: str, bucket: str) -> None:
        self._meters = meters
        self.bucket = bucket
        principals = subjects_of(tenant)
        shared = [f"/bucket/{bucket}"] if bucket else []
        self.subjects = (str(principals[0]), *shared)
        """For whom its usage is shown."""
        # The narrowest limit comes first, so that work which waits for it takes nothing from a shared one.
        owners = filter(None, (one.account_id for one in principals))
        self._keys = tuple(dict.fromkeys((*map(str, principals), *owners, *shared)))
        self._usage = Usage()
        self._until_s = 0

    @property
    def is_limited(self) -> bool:
        """Whether `pace` must be called. It can change during a request."""
        limits = self._meters.limits
        return bool(limits) and not limits.keys().isdisjoint(self._keys)

    @property
    def piece_bytes(self) -> int:
        """The most bytes for one call of `pace`. All waiting transfers then advance about once a second."""
        queues = ((one, len(one.waiters) + 1) for one in self._token_buckets(_BYTES))
        sizes = (one.rate(waiting) / (16 + 2 * waiting) for one, waiting in queues)
        return int(max(_PIECE_BYTES_MIN, min([MIB, *sizes])))

    async def pace(self, requests: float, size_bytes: int, *, may_reject: bool) -> None:
        """Wait until the limits allow the work. With `may_reject`, raise `SlowDown` instead of waiting over 5 seconds."""
        try:
            async with asyncio.timeout(WAIT_S_MAX if may_reject else None):
                await self._take(_BYTES, size_bytes, may_reject=may_reject)  # 0 can only reject.
                if requests:
                    await self._take(_REQUESTS, requests, may_reject=may_reject)
        except (TimeoutError, SlowDown):
            raise SlowDown(_OVER_LIMIT) from None

    def record(
        self, requests: int, size_bytes: int, cost_s: float, waited_s: float, shed: int = 0
    ) -> None:
        """Count finished work. `waited_s` includes the time in `pace`. `shed` says how many of the requests were rejected."""
        if (now_s := monotonic()) >= self._until_s:
            self._until_s = int(now_s) + 1
            self._usage = self._meters.new_usage(self, int(now_s))
        usage = self._usage
        usage.requests += requests
        usage.size_bytes += size_bytes
        usage.cost_s += cost_s
        usage.waited_s += waited_s
        usage.shed += shed

    async def _take(self, unit: str, amount: float, *, may_reject: bool) -> None:
        for tokens in self._token_buckets(unit):
            await tokens.take(amount, may_reject=may_reject)

    def _token_buckets(self, unit: str) -> Iterator[TokenBucket]:
        return filter(None, (self._meters.token_bucket(key, unit) for key in self._keys))


class Meters:
    """The meters of one process, and the limits that it knows."""

    def __init__(self) -> None:
        self.limits: dict[str, RateLimit] = {}
        """By the text of the subject. An account's limit covers all its principals, and its key is the account ID."""
        self._meters: dict[tuple[str, str], Meter] = {}
        self._token_buckets: dict[tuple[str, str], TokenBucket] = {}
        self._recent: deque[tuple[int, Meter, Usage]] = deque(maxlen=_RECENT_MAX)
        self._active_buckets: set[str] = set()
        self._is_active = asyncio.Event()
        self._needs_share = asyncio.Event()

    def of(self, tenant: str, bucket: str) -> Meter:
        """Return the meter for an authorized request. `bucket` is empty or exists."""
        meter = self._meters.get((tenant, bucket))
        if meter is None:
            if len(self._meters) >= _METERS_MAX:
                self._meters.clear()  # They hold no state that a new one lacks.
            meter = self._meters[tenant, bucket] = Meter(self, tenant, bucket)
        return meter

    # --- limits

    def set_limit(self, subject: Subject, limit: RateLimit | None) -> None:
        key = subject.account_id if subject.kind == "account" else str(subject)
        if limit is None:
            self.limits.pop(key, None)
        else:
            self.limits[key] = limit

    def set_bucket_limit(self, name: str, record: BucketRecord | None) -> None:
        self.set_limit(Subject("", "bucket", name), record.rate_limit if record else None)

    def token_bucket(self, key: str, unit: str) -> TokenBucket | None:
        """Return the token bucket of a limit, or None if the limit is not set."""
        limit: int | None = getattr(self.limits.get(key), unit, None)
        tokens = self._token_buckets.get((key, unit))
        if limit is None:
            if tokens is not None:
                self._token_buckets.pop((key, unit)).open()
            return None
        if tokens is None:
            tokens = self._token_buckets[key, unit] = TokenBucket(limit)
            self._needs_share.set()
        elif tokens.limit != limit:
            tokens.change_limit(limit)
        return tokens

    async def share_limits(self, exchange: Callable[[Demands], Awaitable[Demands]]) -> None:
        """Adapt this process's shares to the demand, until cancelled. It sleeps while no limit is in use.

        `exchange` reports the demands of this process, and returns those of the whole store for the same limits.
        """
        is_new = False
        while True:
            # Other processes may have begun at the same moment, so a first exchange is soon repeated.
            timeout_s = 0 if is_new else until_tick(_EXCHANGE_S) if self._token_buckets else None
            await wait_for_event(self._needs_share, timeout_s)
            is_new = self._needs_share.is_set()
            self._needs_share.clear()
            for key, tokens in list(self._token_buckets.items()):
                if self.token_bucket(*key) is not None and tokens.is_idle:
                    del self._token_buckets[key]
            own = {key: tokens.report() for key, tokens in self._token_buckets.items()}
            with suppress(ObjstoreError):  # The last shares stay.
                for key, total in (await exchange(own)).items():
                    if key in self._token_buckets:
                        self._token_buckets[key].share(own[key], total)
            await asyncio.sleep(_EXCHANGE_S_MIN)

    async def follow_buckets(self, find: Callable[[str], Awaitable[BucketRecord | None]]) -> None:
        """Reload the limits of the buckets in use once a second, so that changes reach running transfers."""
        while await self._is_active.wait():
            await asyncio.sleep(until_tick(1))
            self._is_active.clear()
            names, self._active_buckets = self._active_buckets, set()
            with suppress(ObjstoreError):
                for name in names:
                    self.set_bucket_limit(name, await find(name))

    # --- usage

    def new_usage(self, meter: Meter, second: int) -> Usage:
        """Return the counters of a meter for one second."""
        while self._recent and self._recent[0][0] < second - WINDOW_S:
            self._recent.popleft()
        self._recent.append((second, meter, usage := Usage()))
        if meter.bucket and len(self._active_buckets) < _METERS_MAX:
            self._active_buckets.add(meter.bucket)
            self._is_active.set()
        return usage

    def usage(self) -> UsageReport:
        """Return this process's rates over the last 5 to 6 seconds."""
        now_s, report = monotonic(), UsageReport()
        first = int(now_s) - WINDOW_S
        weight = 1 / (now_s - first)
        for second, meter, usage in self._recent:
            if second >= first:
                report.total.add(usage, weight)
                for subject in meter.subjects:
                    report.count(subject, usage, weight)
        return report.merged()
