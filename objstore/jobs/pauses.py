"""Paused jobs: a restored backup deletes nothing and contacts no other system until an operator resumes each kind of job.

Only `restore` pauses a store, before its first start. A node that finds nothing paused therefore never reads the record again.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Literal, get_args

import msgspec

from objstore.cluster.control.keys import PAUSED_KEY
from objstore.cluster.control.store import ControlStore
from objstore.model.errors import Corrupt
from objstore.model.instant import Instant
from objstore.model.versioned import RecordCodec
from objstore.observability.metrics import Gauge

__all__ = ["KINDS", "Kind", "Pauses", "pause_all"]

Kind = Literal["lifecycle", "replication", "notifications"]
KINDS: Final[tuple[Kind, ...]] = get_args(Kind)


class _Record(msgspec.Struct, frozen=True, array_like=True):
    paused: tuple[str, ...] = ()
    resumed: Instant = Instant(0)
    """The time of the last resumption."""


_CODEC: Final = RecordCodec(_Record, version=1)


async def pause_all(control: ControlStore) -> None:
    await control.put(PAUSED_KEY, _CODEC.encode(_Record(KINDS)))


class Pauses:
    """One node's view of the paused kinds. Call `refresh` before using it."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control
        self._record = _Record()

    @property
    def paused(self) -> list[Kind]:
        """As of the last read."""
        return [kind for kind in KINDS if kind in self._record.paused]

    async def refresh(self) -> int | None:
        """Read the record and return its revision. A damaged record pauses everything, until a resumption replaces it."""
        try:
            # A listing reads only the mirror, whereas `get` asks etcd for a missing item.
            items = await self._control.list(PAUSED_KEY, limit=1)
            self._record = _CODEC.decode(items[0].value) if items else _Record()
        except Corrupt:
            self._record = _Record(KINDS)
            return None
        return items[0].revision if items else 0

    async def current(self) -> list[Kind]:
        """Return the paused kinds, including what other nodes have resumed."""
        if self.paused:
            await self.refresh()
        return self.paused

    async def resume(self, kinds: Collection[Kind], now: Instant) -> None:
        while True:
            revision = await self.refresh()
            left = tuple(kind for kind in self._record.paused if kind not in kinds)
            if left == self._record.paused:
                return
            value = _CODEC.encode(_Record(left, now))
            await self._control.put(PAUSED_KEY, value, expected_revision=revision)

    def holds_changes(self, since: Instant) -> bool:
        """Return whether a consumer of the change logs is paused, or may have been paused after a time."""
        return any(kind != "lifecycle" for kind in self.paused) or self._record.resumed > max(
            0, since
        )

    def notice(self) -> str:
        if not self.paused:
            return ""
        return (
            f"this store was restored from a backup, and these jobs are paused: {', '.join(self.paused)}. "
            "Leave them paused in a temporary store. "
            f"Otherwise check their rules and targets, then run `objstore-node job resume {' '.join(self.paused)}`"
        )

    def gauge(self) -> Gauge:
        return Gauge(
            "objstore_jobs_paused",
            "1 while this kind of job is paused, because the store was restored from a backup.",
            lambda: {kind: float(kind in self.paused) for kind in KINDS},
            label="kind",
        )
