"""Object lock: the lock of a version, the configuration of a bucket, and the rules that protect a version. Pure.

Every `now` in this module is the earliest trusted time (`objstore.model.trusted_time`).
"""

from __future__ import annotations

from datetime import date, timedelta
from enum import Enum
from typing import Final

import msgspec

from objstore.model.instant import MS_PER_DAY, Instant

__all__ = [
    "LATEST_DATE",
    "LockConfiguration",
    "ObjectLock",
    "Retention",
    "RetentionMode",
    "is_protected",
    "may_replace",
]

LATEST_DATE: Final = Instant(253_402_300_799_999)
"""The end of the year 9999, the last date that ISO 8601 writes with four digits."""

_EPOCH: Final = date(1970, 1, 1)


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

    def default_retention(self, start: Instant) -> Retention | None:
        """Return the retention of a version that is written at `start` and requests none."""
        if self.mode is None:
            return None
        try:
            days = self.days + _days_in_years(start, self.years)
        except (OverflowError, ValueError):
            return Retention(self.mode, LATEST_DATE)
        return Retention(self.mode, Instant(min(start + days * MS_PER_DAY, LATEST_DATE)))


def _days_in_years(start: Instant, years: int) -> int:
    """Count calendar years. A period that starts on February 29 ends on March 1 of a common year."""
    first_of_month = (_EPOCH + timedelta(milliseconds=start)).replace(day=1)
    return (first_of_month.replace(year=first_of_month.year + years) - first_of_month).days


def is_protected(lock: ObjectLock | None, now: Instant, *, bypass_governance: bool = False) -> bool:
    """Return whether a lock forbids the removal of its version."""
    if lock is None:
        return False
    is_released = may_replace(lock.retention, None, now, bypass_governance=bypass_governance)
    return bool(lock.legal_hold) or not is_released


def may_replace(
    old: Retention | None, new: Retention | None, now: Instant, *, bypass_governance: bool = False
) -> bool:
    """Return whether a retention may be replaced or removed. An active one can only be extended (s3 rule 4.16.8)."""
    if old is None or old.until <= now:
        return True
    if bypass_governance and old.mode is RetentionMode.GOVERNANCE:
        return True
    return new is not None and new.mode is old.mode and new.until >= old.until
