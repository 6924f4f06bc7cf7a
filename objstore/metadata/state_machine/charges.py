"""The rows that count the holders of shared quota charges (`objstore.model.charges`). Pure.

Every version counts in full in the usage counters. `shared_bytes` is the sum over all holders but one of each charge, and quotas
subtract it. A charge gets a row with its second holder, and loses it with its last one.
"""

from __future__ import annotations

from objstore.metadata.state_machine.records import VersionRow, version_row
from objstore.metadata.state_machine.removal import version_unless_lost
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.charges import Holders, charge_of
from objstore.model.instant import Instant
from objstore.model.names import NULL_VERSION, CanonicalId, ObjectKey
from objstore.model.objects import Charge, ObjectVersion
from objstore.model.restore_window import CHARGES, parse_totals, totals_text

__all__ = ["holders_of", "is_shared", "join_charge", "leave_charge", "load_charges"]


def holders_of(state: CatalogState, bucket: BucketPartition, charge: Charge) -> Holders:
    """Return the counts of a charge, which are zero if it has never been shared."""
    return Holders(*_counts(state, bucket, charge.key)) if bucket.charges else Holders()


def load_charges(state: CatalogState, bucket: BucketPartition) -> None:
    """Read the totals into a bucket partition that was just loaded."""
    bucket.usage.shared_bytes, bucket.charges = _counts(state, bucket, ObjectKey(CHARGES))


def is_shared(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> bool:
    """Return whether another version holds the charge of this one, so that removing it frees no quota."""
    version = version_unless_lost(bucket, row) if bucket.usage.shared_bytes else None
    return version is not None and holders_of(state, bucket, charge_of(version)).versions > 1


def join_charge(state: CatalogState, bucket: BucketPartition, charge: Charge, size: int) -> None:
    """Add a new version to the holders. Without a row, the only other holder is the version's source."""
    versions, rewritten = holders_of(state, bucket, charge)
    bucket.charges += not versions
    bucket.usage.shared_bytes += size
    _save(state, bucket, charge, Holders(max(versions, 1) + 1, rewritten + charge.is_rewritten))


def leave_charge(state: CatalogState, bucket: BucketPartition, version: ObjectVersion) -> None:
    """Remove a version from the holders when usage stops counting it."""
    charge = charge_of(version)
    versions, rewritten = holders_of(state, bucket, charge)
    if versions:
        bucket.charges -= versions == 1
        bucket.usage.shared_bytes -= version.size if versions > 1 else 0
        left = Holders(versions - 1, max(rewritten - charge.is_rewritten, 0))
        _save(state, bucket, charge, left if left.versions else Holders())


def _counts(state: CatalogState, bucket: BucketPartition, key: ObjectKey) -> tuple[int, int]:
    """If the record is lost, the row's plain column is used."""
    row = state.noncurrent(bucket, key, NULL_VERSION)
    try:
        return (
            (0, 0) if row is None else parse_totals((version_unless_lost(bucket, row) or row).etag)
        )
    except ValueError:
        return 0, 0


def _save(state: CatalogState, bucket: BucketPartition, charge: Charge, holders: Holders) -> None:
    """Store the counts of a charge and the totals of the bucket partition, each as a delete marker under a reserved key."""
    totals = bucket.usage.shared_bytes, bucket.charges
    for key, counts in ((charge.key, holders), (ObjectKey(CHARGES), totals)):
        etag = totals_text(*counts)
        marker = ObjectVersion(
            key, NULL_VERSION, Instant(0), CanonicalId(""), is_delete_marker=True, etag=etag
        )
        store = state.put_noncurrent if any(counts) else state.remove_noncurrent
        store(bucket, version_row(marker, None))
