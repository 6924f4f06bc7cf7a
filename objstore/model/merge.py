"""Versions that were first written in another store, and the rules by which two copies of a version converge. Pure.

The tags, the retention and the legal hold of a version each carry the time of their last change. Merging keeps the greater
value of each under a total order, so the result does not depend on the order of arrival.
"""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.model.instant import Instant
from objstore.model.names import VersionId
from objstore.model.object_lock import Retention, RetentionMode

__all__ = [
    "NO_ORIGIN",
    "NO_STAMPS",
    "REPLICA_ORIGIN",
    "SMALL_BYTES_MAX",
    "Origin",
    "Provenance",
    "Stamps",
    "retention_rank",
]

REPLICA_ORIGIN: Final = "replica"
"""The origin, in the change log, of a change that another site has sent."""
SMALL_BYTES_MAX: Final = 256 * 1024
"""A larger replica is streamed, and its stamps follow in a second request."""


class Stamps(msgspec.Struct, frozen=True, array_like=True):
    """When each mutable attribute was last changed or removed, in milliseconds. 0 means that it is as first written."""

    tags: int = 0
    retention: int = 0
    legal_hold: int = 0


NO_STAMPS: Final = Stamps()


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """The replication state of a version. Only `stamps` travels to other sites."""

    is_replica: bool = False
    stamps: Stamps = NO_STAMPS
    change: int = 0
    """The number of its last row in the change log that a replication rule covers; 0 for none."""
    revision: int = 0
    """The revision of the bucket settings at that change."""
    destinations: tuple[str, ...] = ()
    """Where the rules send it."""
    failed: tuple[str, ...] = ()
    """The destinations that rejected it."""


NO_ORIGIN: Final = Origin()


class Provenance(msgspec.Struct, frozen=True, array_like=True):
    """The identity that a write keeps from another store."""

    version_id: VersionId
    last_modified: Instant
    etag: str = ""
    """Empty keeps the ETag that this store computes."""
    is_replica: bool = False


def retention_rank(retention: Retention | None, stamp: int) -> tuple[int, bool, int, int]:
    """Order retention changes. A compliance period counts as changed at its end, so nothing earlier can replace it."""
    if retention is None:
        return stamp, False, -1, stamp
    is_compliance = retention.mode is RetentionMode.COMPLIANCE
    return max(stamp, retention.until * is_compliance), is_compliance, retention.until, stamp
