"""Sizes that operators see: where the space goes, usable space, and the notation of byte counts."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil
from typing import Final

import msgspec

__all__ = ["Contents", "SpaceBreakdown", "UsableSpace", "format_size"]

_RECENT_S: Final = 5


class UsableSpace(msgspec.Struct, frozen=True):
    """The free space for the objects of one redundancy scheme."""

    object_bytes_max: int
    """The largest object that has this scheme."""
    free_bytes: int
    """The bytes of such objects that fit before the first drive reaches its reserve."""


class Contents(msgspec.Struct, frozen=True, kw_only=True):
    """The bytes in one or several buckets by kind, before redundancy and compression. Every copy counts in full."""

    current_bytes: int = 0
    noncurrent_bytes: int = 0
    retained_bytes: int = 0
    """Deleted and overwritten versions that restore windows and snapshots keep."""
    upload_bytes: int = 0
    """Parts of incomplete multipart uploads."""
    is_estimate: bool = False
    """The noncurrent bytes come from a sample, or a bucket's restore window and snapshots may keep different versions."""


class SpaceBreakdown(msgspec.Struct, frozen=True, kw_only=True):
    """Where the space of the data directories goes. The parts, less `saved_bytes`, add up to `total_bytes`."""

    contents: Contents
    saved_bytes: int | None = None
    """What compression and copies that share their data save, and what was written since the measurement. An estimate."""
    redundancy_bytes: int | None = None
    """Replicas and parity shards. An estimate."""
    trash_bytes: int = 0
    """Deleted shards, with their redundancy. A drive that needs the space purges them early."""
    other_bytes: int | None = None
    """Metadata, ballast files, the control store, etcd and the quarantine."""
    total_bytes: int = 0
    is_partial: bool = False
    """A drive is offline or not measured yet, or a node runs an older release. The trash and the total then omit those drives,
    and the figures that derive from them are null."""
    age_s: int = 0
    """The age of the measurement."""
    trash_retention_s: float = 0.0
    available_bytes: int | None = None
    """The bytes of large objects that fit before the first drive reaches its reserve. This includes the space of the trash."""
    available_small_bytes: int | None = None
    """The same for the smallest objects that are not inline, which can need more redundancy."""
    is_catalog_full: bool = False
    """Full catalog drives make uploads fail, so there is no room, whatever the data drives have."""

    def lines(self) -> Iterator[str]:
        contents = self.contents
        about = "about " * contents.is_estimate
        at_least = "at least " * self.is_partial
        is_old = self.age_s > _RECENT_S
        saved = "saved by compression and shared copies" + ", or not measured yet" * is_old
        rows = [
            ("current objects", about, contents.current_bytes),
            ("noncurrent versions", about, contents.noncurrent_bytes),
            ("kept by restore windows and snapshots", about, contents.retained_bytes),
            ("incomplete uploads", "", contents.upload_bytes),
            *([(saved, "about -", self.saved_bytes)] if self.saved_bytes else []),
            ("redundancy", "about ", self.redundancy_bytes),
            ("trash", at_least, self.trash_bytes),
            ("metadata and other files", "", self.other_bytes),
        ]
        age = f", measured in the last {ceil(self.age_s / 60)} min" * is_old
        gap = " (a drive is offline or not measured yet, or a node runs an older release)"
        yield f"Space used: {at_least}{format_size(self.total_bytes)}{age}{gap * self.is_partial}"
        width = max(len(row[0]) for row in rows)
        for name, prefix, size in rows:
            text = (
                "unknown"
                if size is None
                else prefix * bool(size or prefix == at_least) + format_size(size)
            )
            yield f"  {name:<{width}}  {text}"
        if self.is_catalog_full:
            yield "Room for new objects: none until the full catalog drives have space again"
            return
        if self.available_bytes is None:
            yield "Room for new objects: unknown while a drive is offline or not measured yet"
            return
        large, small = map(format_size, (self.available_bytes, self.available_small_bytes or 0))
        less = f", or {small} of small ones" * (small != large)
        yield f"Room for new objects: about {large}{less} (after redundancy and reserves)"


def format_size(size_bytes: float, *, is_decimal: bool = False) -> str:
    """Return a size such as `1.5 GiB`, or `1.6 GB` in decimal units."""
    step, suffix = (1000, "B") if is_decimal else (1024, "iB")
    text = f"{size_bytes:.0f} B"
    for prefix in "KMGTP":
        if size_bytes < step:
            break
        size_bytes /= step
        text = f"{size_bytes:.1f} {prefix}{suffix}"
    return text
