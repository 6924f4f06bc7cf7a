"""The capacity check of a restore: its copies must fit the quotas and the drives before anything is deleted."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import starmap
from typing import Final, Protocol

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import read_drive_counts
from objstore.metadata.catalog import Catalog
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import ObjstoreError, OperationAborted, QuotaExceeded
from objstore.model.names import CanonicalId, DriveId
from objstore.model.objects import BucketRecord, ObjectVersion, Quota, Scheme, Usage
from objstore.s3.objects.storage_class import REDUCED
from objstore.service.pitr.records import Demand
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.bucket_quota import retention_note
from objstore.storage import Drive

__all__ = ["RestoreCapacity"]

_USAGE_S: Final = 5.0
_ANY_SIZE: Final = 2**62
_ORDER: Final = "Nothing was changed. A restore copies before it deletes, so both must fit at once."


class _Schemes(Protocol):
    def __call__(self, size: int, *, is_reduced: bool = False) -> Scheme: ...


@dataclass(frozen=True, kw_only=True)
class RestoreCapacity:
    """Adds up what a restore needs, and compares it with what is left. It reserves nothing."""

    control: ControlStore
    catalog: Catalog
    quota_of: Callable[[CanonicalId], Quota | None]
    quotas: AccountQuotas
    drives: Mapping[DriveId, Drive]
    scheme_of: _Schemes

    def add(
        self,
        demand: Demand,
        source: ObjectVersion,
        replaced: ObjectVersion | None,
        *,
        is_linked: bool = False,
        is_kept: bool = False,
        is_counted: bool = False,
    ) -> None:
        """Count the next copy. Parts count in full until their upload replaces the old object. Links need no drive space.

        `is_kept` means that quotas still count the replaced object's bytes, and `is_counted` that they already count the copy's.
        """
        size = 0 if is_counted else source.size
        growth = size - (0 if replaced is None or is_kept else replaced.size)
        needed = size if source.body.upload_id is not None else growth
        if needed > 0:
            peak = demand.net_bytes + needed
            demand.peak_bytes = peak if demand.peak_bytes is None else max(demand.peak_bytes, peak)
        demand.copies += 1
        demand.gross_bytes += source.size
        demand.net_bytes += growth
        demand.objects += replaced is None
        scheme = self.scheme_of(source.size, is_reduced=source.storage_class == REDUCED)
        demand.drive_bytes += 0 if is_linked else source.size * scheme.width // scheme.k

    async def require_quota(self, bucket: BucketRecord, demand: Demand) -> bool:
        """Raise `QuotaExceeded` unless the copies fit. Return True if they fit only one at a time, in key order."""
        is_tight = False
        if bucket.quota is not None:
            used = await self.catalog.usage(bucket)
            is_tight = _require_within("bucket", bucket.quota, used, demand)
        if (quota := self.quota_of(bucket.owner)) is not None:
            used = await self.quotas.used(bucket.owner)
            is_tight |= _require_within("account", quota, used, demand)
        return is_tight

    async def require_space(self, demand: Demand) -> None:
        """Raise `OperationAborted` if the drives lack the space. `StorageFull` would pause the restore instead of ending it."""
        if not demand.copies or await self._fits(demand, with_trash=False):
            return
        if not await self._fits(demand, with_trash=True):
            need = f"The copies need {demand.drive_bytes:,} bytes with redundancy, more than the drives have free."
            if not demand.drive_bytes:
                need = "The drives have reached their reserve, so they accept no copies, not even linked ones."
            remedy = "Free some space, add a drive, or restore a smaller prefix."
            raise OperationAborted(f"{need} Nothing was changed. {remedy}")

    async def _fits(self, demand: Demand, *, with_trash: bool) -> bool:
        """A full drive empties its trash, so that counts as free. Measuring it takes a directory scan."""
        scheme, sharing = self.scheme_of(_ANY_SIZE), await read_drive_counts(self.control)
        # A drive takes one shard of a block. A link only needs the drive to be above its reserve.
        share = max(1, -(-demand.drive_bytes // scheme.width))

        async def room(slot: DriveId, drive: Drive) -> int:
            try:
                async with asyncio.timeout(_USAGE_S):
                    usage = await drive.usage()
                trash = await drive.trash_bytes() if with_trash else 0
            except (ObjstoreError, TimeoutError):
                return share  # An outage is no reason to reject the restore.
            free = (usage.free_bytes - usage.reserve_bytes) // sharing.get(slot, 1) + trash
            return max(0, min(free, share))

        data = [(slot, one) for slot, one in self.drives.items() if not is_catalog_drive(slot)]
        rooms = await asyncio.gather(*starmap(room, data))
        rooms += [share] * (scheme.width - len(rooms))
        # Writes leave out full drives as long as they reach their quorum.
        shards = max(scheme.durable_shards_min, min(scheme.width, sum(map(bool, rooms))))
        return sum(rooms) >= share * shards


def _require_within(owner: str, quota: Quota, used: Usage, demand: Demand) -> bool:
    def exceeded(amount: str, note: str = "") -> QuotaExceeded:
        need = f"The copies add {amount}, which exceeds the quota of the {owner}."
        return QuotaExceeded(
            f"{need}{note} {_ORDER} Raise the quota, or restore one prefix at a time."
        )

    limit = quota.objects_max
    if limit is not None and demand.objects and used.versions + demand.objects > limit:
        raise exceeded(f"{demand.objects:,} to the number of objects")
    is_tight = limit is not None and used.versions + demand.copies > limit
    limit = quota.bytes_max
    if limit is None or demand.peak_bytes is None:
        return is_tight
    if used.used_bytes + demand.peak_bytes > limit:
        raise exceeded(f"up to {max(demand.peak_bytes, 0):,} bytes", retention_note(used))
    return is_tight or used.used_bytes + demand.gross_bytes > limit
