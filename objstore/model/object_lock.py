"""Object lock: the retention and legal hold of a version, a bucket's lock configuration, and the protection check."""

from __future__ import annotations

from enum import Enum

import msgspec

from objstore.model.instant import Instant

__all__ = ["LockConfiguration", "ObjectLock", "Retention", "RetentionMode", "is_protected"]


class RetentionMode(Enum):
    """Whether a privileged caller may end a retention period early."""

    GOVERNANCE = "GOVERNANCE"
    COMPLIANCE = "COMPLIANCE"


class Retention(msgspec.Struct, frozen=True, array_like=True):
    """A retention period."""

    mode: RetentionMode
    until: Instant


class ObjectLock(msgspec.Struct, frozen=True, array_like=True):
    """The lock of one version. `legal_hold` is None if it was never set."""

    retention: Retention | None = None
    legal_hold: bool | None = None


class LockConfiguration(msgspec.Struct, frozen=True, array_like=True):
    """The configuration of a bucket that has object lock enabled. Without a `mode`, it has no default retention."""

    mode: RetentionMode | None = None
    days: int = 0
    years: int = 0


def is_protected(lock: ObjectLock | None, now: Instant, *, bypass_governance: bool = False) -> bool:
    """Return whether a lock forbids the removal of its version."""
    if lock is None:
        return False
    retention = lock.retention
    if lock.legal_hold or retention is None or retention.until <= now:
        return bool(lock.legal_hold)
    return retention.mode is RetentionMode.COMPLIANCE or not bypass_governance
