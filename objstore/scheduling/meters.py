"""Meters, which count the usage of each tenant in each bucket and apply their rate limits, for the requests of one process.

A limit is found by its *key*. That is the text of its `Subject`, such as `ACCOUNT_ID/user/NAME` or `/bucket/NAME`. The limit of
an account covers all its principals, and its key is the account ID alone.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from time import monotonic
from typing import Final, NamedTuple, TypeAlias

from objstore.model.errors import ObjstoreError, SlowDown
from objstore.model.limits import KIB, MIB
from objstore.model.objects import BucketRecord
from objstore.model.rate_limits import RateLimit, Subject
from objstore.policy.tenants import subjects_of
from objstore.runtime.tasks import until_tick, wait_for_event
from objstore.scheduling.limits import WAIT_S_MAX, Demand, TokenBucket
from objstore.scheduling.usage import WINDOW_S, Usage, UsageReport

__all__ = ["Demands", "Meter", "Meters", "RateName"]

RateName: TypeAlias = tuple[str, str]
"""The key of a limit, and the *unit* of one of its two rates. The unit is the name of a field of `RateLimit`."""
Demands: TypeAlias = dict[RateName, Demand]

_REQUESTS: Final = "requests_per_s"
_BYTES: Final = "bytes_per_s"
_OVER_LIMIT: Final = "The request rate or bandwidth of this user or bucket is above its limit."

_METERS_MAX: Final = 4096
"""The most meters that a process caches, which bounds their memory."""
_ACTIVE_BUCKETS_MAX: Final = 4096
"""The most buckets whose limits are reloaded in one round, which bounds the number of lookups."""
_USAGE_ENTRIES_MAX: Final = 32_768
"""The most per-second counters that a process keeps, which bounds their memory. The oldest are dropped first."""

_PIECE_BYTES_MIN: Final = KIB
"""The smallest piece of a limited transfer. It is one second's worth of the lowest limit that can be set."""
_PIECE_BYTES_MAX: Final = MIB
"""The largest piece of a limited transfer, and the piece of a transfer without a bandwidth limit."""
_PIECES_PER_S_MIN: Final = 16
"""A limited bandwidth is cut into at least this many pieces per second, because a large piece stalls the other transfers."""
_PIECES_PER_S_PER_TRANSFER: Final = 2
"""Each waiting transfer adds this many pieces per second, so that all of them advance at least about once a second."""

_EXCHANGE_INTERVAL_S: Final = 0.5
"""The interval at which a process exchanges its demands with the others, while it uses any limit."""
_EXCHANGE_PAUSE_S: Final = 0.1
"""The least time between two exchanges, which bounds the messages when many limits come into use."""
_RELOAD_INTERVAL_S: Final = 1
"""The interval at which the limits of the buckets in use are reloaded, so that a change soon reaches running transfers."""


class Meter:
    """Counts the usage of one tenant in one bucket, and applies every rate limit that covers its requests."""

    __slots__ = ("_limit_keys", "_meters", "_usage", "_usage_ends_at", "bucket", "subjects")

    def __init__(self, meters: Meters, tenant: str, bucket: str) -> None:
        self._meters = meters
        self.bucket = bucket
        """The bucket's name. It is empty for requests that name no existing bucket."""
        principals = subjects_of(tenant)
        self.subjects = [str(principals[0])]
        """The subjects under which the usage is shown: the tenant's first principal, and the bucket if there is one."""
        if bucket:
            self.subjects.append(_bucket_key(bucket))
        self._limit_keys = _limit_keys(principals, bucket)
        self._usage = Usage()
        """The counters of the second that ends at `_usage_ends_at`."""
        self._usage_ends_at = 0

    @property
    def is_limited(self) -> bool:
        """Whether any rate limit covers these requests, so that `pace` must be called. It can change during a request."""
        limits = self._meters.limits
        if not limits:
            return False
        return not limits.keys().isdisjoint(self._limit_keys)

    @property
    def piece_bytes(self) -> int:
        """The most bytes that a transfer should pass to one call of `pace`.

        A lower bandwidth limit and more waiting transfers make the piece smaller, so that all transfers keep advancing.
        """
        size_bytes: float = _PIECE_BYTES_MAX
        for token_bucket in self._token_buckets(_BYTES):
            transfer_count = len(token_bucket.waiters) + 1  # The caller is about to wait too.
            pieces_per_s = _PIECES_PER_S_MIN + _PIECES_PER_S_PER_TRANSFER * transfer_count
            size_bytes = min(size_bytes, token_bucket.rate(transfer_count) / pieces_per_s)
        return int(max(_PIECE_BYTES_MIN, size_bytes))

    async def pace(self, requests: float, size_bytes: int, *, may_reject: bool) -> None:
        """Wait until all limits allow this many more requests and bytes, and charge them.

        With `may_reject`, this raises `SlowDown` after `WAIT_S_MAX`, or at once if too many requests are waiting.
        """
        timeout_s = WAIT_S_MAX if may_reject else None
        try:
            async with asyncio.timeout(timeout_s):
                # Even with 0 bytes, a bandwidth limit with a long backlog can reject the request.
                await self._take(_BYTES, size_bytes, may_reject=may_reject)
                if requests:
                    await self._take(_REQUESTS, requests, may_reject=may_reject)
        except (TimeoutError, SlowDown):
            raise SlowDown(_OVER_LIMIT) from None

    def record(
        self, requests: int, size_bytes: int, cost_s: float, waited_s: float, rejected: int
    ) -> None:
        """Add finished work to the usage of the current second.

        `waited_s` includes the time in `pace`. `rejected` says how many of the `requests` got `SlowDown`.
        """
        now = monotonic()
        if now >= self._usage_ends_at:
            second = int(now)
            self._usage_ends_at = second + 1
            self._usage = self._meters.start_second(self, second)
        usage = self._usage
        usage.requests += requests
        usage.size_bytes += size_bytes
        usage.cost_s += cost_s
        usage.waited_s += waited_s
        usage.shed += rejected

    async def _take(self, unit: str, amount: float, *, may_reject: bool) -> None:
        """Take `amount` tokens from each limit that has a rate in this unit, one limit after the other."""
        for token_bucket in self._token_buckets(unit):
            await token_bucket.take(amount, may_reject=may_reject)

    def _token_buckets(self, unit: str) -> Iterator[TokenBucket]:
        """Yield the token bucket of each limit that covers these requests and has a rate in this unit, the narrowest first."""
        for key in self._limit_keys:
            token_bucket = self._meters.token_bucket(key, unit)
            if token_bucket is not None:
                yield token_bucket


class _UsageEntry(NamedTuple):
    """The usage of one meter in one second of the monotonic clock."""

    second: int
    meter: Meter
    usage: Usage


class Meters:
    """The meters of one process, their recent usage, and the rate limits that the process knows."""

    def __init__(self) -> None:
        self.limits: dict[str, RateLimit] = {}
        """The limits by their keys."""
        self._meters: dict[tuple[str, str], Meter] = {}
        """The cached meters, by tenant and bucket."""
        self._token_buckets: dict[RateName, TokenBucket] = {}
        """A token bucket for each rate that requests have used recently."""
        self._has_new_token_bucket = asyncio.Event()
        self._recent_usage: deque[_UsageEntry] = deque(maxlen=_USAGE_ENTRIES_MAX)
        self._active_buckets: set[str] = set()
        """The names of the S3 buckets that have had traffic since their limits were last reloaded."""
        self._has_active_buckets = asyncio.Event()

    def of(self, tenant: str, bucket: str) -> Meter:
        """Return the meter for a tenant's requests to a bucket. `bucket` is the name of an existing bucket, or empty."""
        meter = self._meters.get((tenant, bucket))
        if meter is None:
            if len(self._meters) >= _METERS_MAX:
                # Nothing is lost, because the usage and the token buckets are stored outside the meters.
                self._meters.clear()
            meter = Meter(self, tenant, bucket)
            self._meters[tenant, bucket] = meter
        return meter

    # --- limits

    def set_limit(self, subject: Subject, limit: RateLimit | None) -> None:
        """Set the limit of a principal, an account or a bucket. None removes it."""
        key = subject.account_id if subject.kind == "account" else str(subject)
        if limit is None:
            self.limits.pop(key, None)
        else:
            self.limits[key] = limit

    def set_bucket_limit(self, name: str, record: BucketRecord | None) -> None:
        """Take the limit of a bucket from its record. None means that the bucket does not exist, and removes the limit."""
        limit = None if record is None else record.rate_limit
        self.set_limit(Subject(account_id="", kind="bucket", name=name), limit)

    def token_bucket(self, key: str, unit: str) -> TokenBucket | None:
        """Return the token bucket for one rate of a limit, or None if that rate is not set.

        This first brings the token bucket in line with `limits`. It creates a missing one, applies a changed rate, and drops
        the token bucket of a removed rate after admitting its waiters.
        """
        limit = self.limits.get(key)
        rate: int | None = None if limit is None else getattr(limit, unit)
        token_bucket = self._token_buckets.get((key, unit))
        if rate is None:
            if token_bucket is not None:
                del self._token_buckets[key, unit]
                token_bucket.admit_all()
            return None
        if token_bucket is None:
            token_bucket = TokenBucket(rate)
            self._token_buckets[key, unit] = token_bucket
            self._has_new_token_bucket.set()
        elif token_bucket.limit != rate:
            token_bucket.change_limit(rate)
        return token_bucket

    async def share_limits(self, exchange: Callable[[Demands], Awaitable[Demands]]) -> None:
        """Keep this process's share of each limit in line with the demand in the whole store. This runs until it is cancelled.

        `exchange` reports the demands of this process, and returns those of the whole store for the same limits. The loop sleeps
        while no limit is in use.
        """
        had_new_token_bucket = False
        while True:
            timeout_s: float | None
            if had_new_token_bucket:
                # Other processes may have begun to use the limit at the same moment, so a first exchange is soon repeated.
                timeout_s = 0
            elif self._token_buckets:
                timeout_s = until_tick(_EXCHANGE_INTERVAL_S)
            else:
                timeout_s = None
            await wait_for_event(self._has_new_token_bucket, timeout_s)
            had_new_token_bucket = self._has_new_token_bucket.is_set()
            self._has_new_token_bucket.clear()

            self._refresh_token_buckets()
            await self._exchange_demands(exchange)
            await asyncio.sleep(_EXCHANGE_PAUSE_S)

    def _refresh_token_buckets(self) -> None:
        """Apply changed and removed limits to all token buckets, and drop the idle ones."""
        for key, unit in list(self._token_buckets):
            token_bucket = self.token_bucket(key, unit)
            if token_bucket is not None and token_bucket.is_idle:
                del self._token_buckets[key, unit]

    async def _exchange_demands(self, exchange: Callable[[Demands], Awaitable[Demands]]) -> None:
        """Report the demand of each token bucket, and update its share from the response. A failure changes no share."""
        local_demands = {
            name: token_bucket.report() for name, token_bucket in self._token_buckets.items()
        }
        try:
            store_demands = await exchange(local_demands)
        except ObjstoreError:
            return
        for name, store_demand in store_demands.items():
            # The limit may have been removed during the exchange.
            if name in self._token_buckets:
                self._token_buckets[name].update_share(local_demands[name], store_demand)

    async def follow_buckets(self, find: Callable[[str], Awaitable[BucketRecord | None]]) -> None:
        """Reload the limits of the buckets in use once a second, so that changes reach running transfers.

        `find` returns the record of a bucket by its name. The loop sleeps while no bucket is in use, and runs until
        it is cancelled.
        """
        while True:
            await self._has_active_buckets.wait()
            await asyncio.sleep(until_tick(_RELOAD_INTERVAL_S))
            self._has_active_buckets.clear()
            names = self._active_buckets
            self._active_buckets = set()
            # After a failed lookup, the remaining buckets keep their limits until the next round.
            with suppress(ObjstoreError):
                for name in names:
                    self.set_bucket_limit(name, await find(name))

    # --- usage

    def start_second(self, meter: Meter, second: int) -> Usage:
        """Return new counters for a meter's usage in the given second, and keep them for `usage`.

        This also drops the counters that have left the window, and marks the meter's bucket as in use for `follow_buckets`.
        """
        while self._recent_usage and self._recent_usage[0].second < second - WINDOW_S:
            self._recent_usage.popleft()
        usage = Usage()
        self._recent_usage.append(_UsageEntry(second, meter, usage))
        if meter.bucket and len(self._active_buckets) < _ACTIVE_BUCKETS_MAX:
            self._active_buckets.add(meter.bucket)
            self._has_active_buckets.set()
        return usage

    def usage(self) -> UsageReport:
        """Return this process's usage per second, averaged over the last `WINDOW_S` whole seconds and the current one."""
        now = monotonic()
        first_second = int(now) - WINDOW_S
        weight = 1 / (now - first_second)  # It turns the sums into rates.
        report = UsageReport()
        for entry in self._recent_usage:
            if entry.second < first_second:
                continue
            report.total.add(entry.usage, weight)
            for subject in entry.meter.subjects:
                report.count(subject, entry.usage, weight)
        return report.busiest()


def _bucket_key(bucket: str) -> str:
    """Return the text of a bucket's `Subject`, which is also the key of its limit."""
    return f"/bucket/{bucket}"


def _limit_keys(principals: list[Subject], bucket: str) -> tuple[str, ...]:
    """Return the keys of all limits that can cover a request: those of its principals, of their accounts, and of its bucket.

    The narrowest limit comes first, so that work which waits for it takes nothing from a limit that others share.
    """
    keys = [str(principal) for principal in principals]
    keys += [principal.account_id for principal in principals if principal.account_id]
    if bucket:
        keys.append(_bucket_key(bucket))
    # A user and the role that it has assumed often have the same account, which must be charged once.
    without_duplicates = dict.fromkeys(keys)
    return tuple(without_duplicates)
