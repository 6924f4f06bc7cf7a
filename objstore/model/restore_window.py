"""The restore window of a bucket, and the names under which the catalog keeps retired versions.

A *retired* version was overwritten or deleted while its bucket had a window. It stays in the table `versions`, under its key
behind the prefix `RETIRED`. Object keys are UTF-8 and never contain the byte 0xFF, so no request can address such a row and no
listing reaches it. Everything that maintains stored data treats it as an ordinary noncurrent version.

A removed version that only a snapshot needs is stored in the same way behind the prefix `KEPT`.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import ObjectKey, VersionId

__all__ = [
    "CHARGES",
    "KEPT",
    "NEVER",
    "RESERVED",
    "RETIRED",
    "TOTALS_KEY",
    "WINDOW_S_MAX",
    "RestoreWindow",
    "object_key_of",
    "parse_retired_id",
    "parse_totals",
    "retired_id",
    "totals_text",
]

RESERVED: Final = b"\xff"
"""The first byte of every catalog key that is not an object key."""
RETIRED: Final = RESERVED + b"\x01"
KEPT: Final = RESERVED + b"\x02"
CHARGES: Final = RESERVED + b"\x03"
"""The key of the totals of shared quota charges. The key of each charge adds 8 bytes and an object key."""
TOTALS_KEY: Final = ObjectKey(RESERVED + b"\x00")
"""The key of the row that counts the retired versions of one bucket partition."""
NEVER: Final = Instant(2**62)
"""The date of the totals row of a partition that has no window."""
WINDOW_S_MAX: Final = 365 * 24 * 3600


class RestoreWindow(Struct, frozen=True, array_like=True):
    """How long a bucket keeps retired versions."""

    seconds: int
    since: Instant = Instant(0)
    """Versions that were removed before this time may be missing."""
    confirmed_s: int = 0
    """The length that every partition is known to apply. It is below `seconds` while a longer window propagates."""

    def earliest(self, now: Instant) -> Instant:
        """Return the earliest time to which the bucket can be restored."""
        return Instant(max(self.since, now - self.confirmed_s * MS_PER_SECOND))


def object_key_of(key: bytes) -> ObjectKey:
    """Return the key of a catalog row without its reserved prefix."""
    if key.startswith(CHARGES):
        return ObjectKey(key[len(CHARGES) + 8 :])
    return ObjectKey(key[len(RETIRED) :] if key.startswith((RETIRED, KEPT)) else key)


def retired_id(at: Instant, sequence: int, original: str) -> VersionId:
    """Return the version ID of a retired row. It is unique, and gives a listing the time of the retirement."""
    return VersionId(f"{at}:{sequence}:{original}")


def parse_retired_id(version_id: str) -> tuple[Instant, VersionId]:
    """Return the time of the retirement and the original version ID."""
    at, _, original = version_id.split(":", 2)
    return Instant(int(at)), VersionId(original)


def totals_text(count: int, size_bytes: int) -> str:
    """Return the ETag of the totals row."""
    return f"{count}:{size_bytes}"


def parse_totals(etag: str) -> tuple[int, int]:
    count, _, size_bytes = etag.partition(":")
    return int(count), int(size_bytes)
