"""The progress of an unfinished sweep. It is kept in the control store, so that any coordinator can continue the sweep.

It only tells a sweep which directories to leave out, so a wrong or outdated item cannot cost a shard.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from objstore.cluster.control.keys import SWEEP_KEY
from objstore.cluster.control.store import ControlStore
from objstore.model.errors import CorruptRecord, UnknownFormat
from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.names import DriveId
from objstore.model.versioned import RecordCodec
from objstore.storage.format import DIRECTORIES_COUNT

__all__ = ["SweepProgress", "forget_progress", "load_progress", "save_progress"]


class SweepProgress(msgspec.Struct, array_like=True):
    """The remaining work of a sweep."""

    before: Instant
    """T: data with an older timestamp is swept."""
    saved: Instant = Instant(0)
    pending: set[int] = msgspec.field(default_factory=lambda: set(range(DIRECTORIES_COUNT)))
    """The fan-out directories that the current attempt has yet to visit."""
    skipped: dict[DriveId, set[int]] = {}
    """The directories that were visited without finishing them on that drive."""
    visited: Instant = Instant(0)
    """The end of the first attempt that reached the last directory; 0 before that."""

    def is_current(self, now: Instant, interval_ms: int) -> bool:
        """Return whether to continue. Retries end after an interval, so that one offline drive does not stop all sweeps."""
        if self.visited:
            return abs(now - self.visited) < interval_ms
        return abs(now - self.saved) < MS_PER_DAY

    def begin(self, directory: int) -> None:
        """Forget the earlier failures in a directory that is visited again."""
        remaining = ((drive, skipped - {directory}) for drive, skipped in self.skipped.items())
        self.skipped = {drive: skipped for drive, skipped in remaining if skipped}


_CODEC: Final = RecordCodec(SweepProgress, version=1)


async def load_progress(control: ControlStore) -> SweepProgress | None:
    """Return None if the item is missing or damaged."""
    # A listing reads only the mirror, whereas `get` asks etcd for a missing item.
    for item in await control.list(SWEEP_KEY, limit=1):
        with suppress(CorruptRecord, UnknownFormat):
            return _CODEC.decode(item.value)
    return None


async def save_progress(control: ControlStore, progress: SweepProgress) -> None:
    await control.put(SWEEP_KEY, _CODEC.encode(progress))


async def forget_progress(control: ControlStore) -> None:
    if await control.list(SWEEP_KEY, limit=1):
        await control.delete(SWEEP_KEY)
