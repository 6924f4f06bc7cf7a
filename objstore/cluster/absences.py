"""Absences: control store items that count how long a node or a drive has been offline.

The coordinator adds the time that it has observed. Its successor continues the count, and time in which the whole store was
stopped does not count. No wall clock is involved.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from objstore.cluster.control.keys import ABSENT_DRIVES, ABSENT_NODES
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import Unavailable
from objstore.model.features import DRIVE_TOLERANCE
from objstore.model.instant import Clock
from objstore.model.versioned import RecordCodec

__all__ = [
    "ABSENCE_CODEC",
    "ABSENT_DRIVES",
    "ABSENT_NODES",
    "Absence",
    "AbsenceTimer",
    "read_absences",
]


class Absence(Struct, frozen=True, array_like=True):
    """The state of an offline node, or of an offline or retired drive."""

    offline_s: float = 0.0
    obstacle: str = ""
    """Why the drive's contents cannot move to other drives."""
    is_empty: bool = False
    """The drive's shards and catalog replicas have moved to other drives."""


ABSENCE_CODEC: Final = RecordCodec(Absence, version=1)


async def read_absences(control: ControlStore, prefix: str) -> dict[str, Absence]:
    items = await control.list(prefix)
    return {item.key.removeprefix(prefix): ABSENCE_CODEC.decode(item.value) for item in items}


class AbsenceTimer:
    """Maintains the items of one prefix. While a node runs an older release, they are kept only in memory."""

    def __init__(self, control: ControlStore, prefix: str, clock: Clock, limit_s: float) -> None:
        """A count stops at `limit_s`, so that a lasting absence causes no further writes."""
        self._control = control
        self._prefix = prefix
        self._clock = clock
        self._limit_s = limit_s
        self._known: Mapping[str, Absence] = {}
        self._counted_s = 0.0
        self.is_stored = False

    async def count(
        self, offline: Collection[str], paused: Collection[str] = ()
    ) -> dict[str, Absence]:
        """Return the absences with the time since the last call added, except for `paused`. Pass the result to `save`."""
        now_s, stored = self._clock.monotonic_s(), await read_absences(self._control, self._prefix)
        elapsed_s, self._counted_s = now_s - self._counted_s, now_s
        if offline or paused or stored:
            self.is_stored = await FeatureGate(self._control).is_supported(DRIVE_TOLERANCE)
        before = stored if self.is_stored else self._known
        found = {name: before.get(name, Absence()) for name in (*offline, *paused)}
        for name in offline:
            # If another coordinator has counted meanwhile, the elapsed time is already included.
            if (old := found[name]) == self._known.get(name) and name in before:
                found[name] = replace(old, offline_s=min(self._limit_s, old.offline_s + elapsed_s))
        return found

    async def save(self, absences: Mapping[str, Absence]) -> None:
        self._known, stored = absences, await read_absences(self._control, self._prefix)
        with suppress(Unavailable):  # Nothing can be marked out while the control store is down.
            for name in stored.keys() - absences.keys():
                await self._control.delete(self._prefix + name)
            for name, absence in absences.items():
                if self.is_stored and absence != stored.get(name):
                    await self._control.put(self._prefix + name, ABSENCE_CODEC.encode(absence))
