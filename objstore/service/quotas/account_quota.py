"""Account quotas: a limit on the total usage of an account's buckets, enforced on all nodes.

A write in flight, in any process, counts with its full announced size from its first byte, so concurrent writes cannot exceed the
quota together. A write that certainly fits proceeds; far from the limit it needs no usage lookup (`writes_in_flight`). A write
that may not fit is checked at the commit, like a bucket quota, because an object that replaces another may fit after all.
Accounts without a quota incur no overhead.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count
from typing import TypeVar

import msgspec

from objstore.metadata.catalog import Catalog
from objstore.metadata.lookups import sum_usages
from objstore.model.errors import QuotaExceeded, Unavailable
from objstore.model.names import BucketId, CanonicalId
from objstore.model.objects import BucketRecord, Quota, Usage
from objstore.runtime.tasks import shielded
from objstore.service.quotas.bucket_quota import retention_note
from objstore.service.quotas.writes_in_flight import InFlight, WritesInFlight
from objstore.service.registry import BucketRegistry

__all__ = ["AccountQuotas"]

_Result = TypeVar("_Result")


class AccountQuotas:
    """Enforces account quotas on writes to the buckets of accounts that have one."""

    def __init__(
        self,
        quota_of: Callable[[CanonicalId], Quota | None],
        registry: BucketRegistry,
        catalog: Catalog,
        writes: InFlight,
    ) -> None:
        self._quota_of = quota_of
        self._registry = registry
        self._catalog = catalog
        self._numbers = count(1)
        self._writes = writes
        self._local = writes if isinstance(writes, WritesInFlight) else None
        """None in a worker, because only the main process reserves quota for later writes."""

    def applies_to(self, bucket: BucketRecord) -> bool:
        return self._quota_of(bucket.owner) is not None

    async def reserve(
        self,
        bucket: BucketRecord,
        size: int | None,
        write: Callable[[BucketRecord], Awaitable[_Result]],
    ) -> _Result:
        """Count one object of `size` bytes while `write` runs. `write` gets the bucket with the quota that the commit must
        enforce.
        """
        owner, number = bucket.owner, str(next(self._numbers))
        quota = self._quota_of(owner)
        if quota is None:
            return await write(bucket)
        try:
            if (
                self._local
                and size is not None
                and self._local.begin_kept(owner, number, size, quota)
            ):
                return await write(bucket)
            return await write(await self._look(bucket, number, quota, size))
        except QuotaExceeded as error:
            message = "The request would exceed the quota of the bucket or its account."
            if "objects_max" not in error.detail:
                with suppress(Unavailable):
                    message += retention_note(await self.used(owner))
            raise QuotaExceeded(message) from error
        finally:
            if self._local:
                self._local.remove(owner, number)
            else:
                await shielded(self._writes.end(owner, number))

    async def _look(
        self, bucket: BucketRecord, write: str, quota: Quota, size: int | None
    ) -> BucketRecord:
        """Register a write, check the usage, and reserve quota for later writes. Return the bucket with the quota to enforce."""
        owner, local = bucket.owner, self._local
        kept = local.keep(owner, quota) if local else None
        try:
            # Register before reading the usage: a write that ends in between is then counted twice, but never missed.
            begun = await self._writes.begin(owner, write, size or 0)
            while (judged := await self._with_room(bucket, quota, begun, size)) is not bucket:
                # The write may seem too large only because of a reservation, or of a finished write that was counted twice.
                left = await self._writes.before(owner, write)
                if left[0] >= begun[0] and left[1] >= begun[1]:
                    return judged
                begun = left
            if kept is not None:
                kept.is_open = True
            return bucket
        finally:
            if local and kept is not None and not kept.is_open:
                local.give_up(owner, kept)

    async def _with_room(
        self, bucket: BucketRecord, quota: Quota, begun: tuple[int, int], size: int | None
    ) -> BucketRecord:
        """Return the bucket unchanged if the write certainly fits. Otherwise, cap its quota at what the account has left."""
        elsewhere = await self.used(bucket.owner, but=bucket.bucket_id)
        here = await self._catalog.usage(bucket)
        taken = elsewhere.used_bytes + begun[0], elsewhere.versions + begun[1]
        if size is not None:
            size_then = taken[0] + here.used_bytes + size
            objects_then = taken[1] + here.versions + 1
            if _fits(size_then, quota.bytes_max) and _fits(objects_then, quota.objects_max):
                return bucket
        own = bucket.quota or Quota()
        left = Quota(
            _least(own.bytes_max, quota.bytes_max, taken[0]),
            _least(own.objects_max, quota.objects_max, taken[1]),
        )
        return msgspec.structs.replace(bucket, quota=left)

    async def used(self, owner: CanonicalId, *, but: BucketId | None = None) -> Usage:
        """Return the total usage of an account's buckets, except the bucket `but`."""
        buckets = [one for one in await self._registry.owned_by(owner) if one.bucket_id != but]
        return sum_usages([Usage(), *[await self._catalog.usage(one) for one in buckets]])


def _fits(amount: int, limit: int | None) -> bool:
    return limit is None or amount <= limit


def _least(own: int | None, of_account: int | None, used: int) -> int | None:
    if of_account is None:
        return own
    left = max(of_account - used, 0)
    return left if own is None else min(own, left)
