"""Tracking of writes in flight, for account quotas.

Whoever looks for room for a write counts those before it. Several nodes agree on what is before what without a common clock
(Lamport, "Time, Clocks, and the Ordering of Events in a Distributed System"): a write gets a number above all that its node has
heard of, and then asks the other nodes, which hear of it by that. So of two writes the later one always knows of the other.

Far from the limit nobody has to ask: a node keeps a small part of a quota for itself, which counts as if it were written already.
Who finds too little room has all such parts given up, and counts again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from objstore.model.names import CanonicalId
from objstore.model.objects import Quota

__all__ = ["KEPT_PARTS", "InFlight", "QuotaReservation", "Turn", "WritesInFlight"]

KEPT_PARTS: Final = 64
"""A node keeps one of so many parts of a quota."""


class InFlight(Protocol):
    """What all processes that write have begun, wherever that is known."""

    async def begin(self, account: CanonicalId, write: str, size: int) -> tuple[int, int]:
        """Announce the bytes of a write; return those of all that began before it and have not ended, and their number."""
        ...

    async def before(self, account: CanonicalId, write: str) -> tuple[int, int]:
        """Return those again, because room is short; fewer, where some have ended since, or had kept more than they need."""
        ...

    async def end(self, account: CanonicalId, write: str) -> None:
        """Take a write back, whatever became of it. One that is not known is none."""
        ...


class Turn(NamedTuple):
    """The place of a write among those of all nodes."""

    number: int
    node: str


AskOthers = Callable[[CanonicalId, Turn, bool], Awaitable[tuple[int, int]]]


class _Begun(NamedTuple):
    turn: Turn
    size: int


@dataclass(slots=True)
class QuotaReservation:
    """A part of a quota that a node may fill without asking."""

    turn: Turn
    quota: Quota
    size: int
    objects: int
    is_open: bool = False
    """Whether a look has found that it is there."""


class WritesInFlight:
    """Knows those of a node, and asks the others. Where another process writes, the name begins with its own and a colon."""

    def __init__(self, ask_others: AskOthers | None, node: str = "", first: int = 0) -> None:
        """`ask_others` sums `count_for` of all other nodes, and is None on a standalone server.

        `first` is above all numbers that the node used before a restart.
        """
        self._ask_others = ask_others
        self._node = node
        self._latest = first
        self._begun: dict[CanonicalId, dict[str, _Begun]] = {}
        self._kept: dict[CanonicalId, QuotaReservation] = {}

    async def begin(self, account: CanonicalId, write: str, size: int) -> tuple[int, int]:
        turn = self._next()
        self._begun.setdefault(account, {})[write] = _Begun(turn, size)
        return await self._count_all(account, turn, is_short=False)

    async def before(self, account: CanonicalId, write: str) -> tuple[int, int]:
        begun = self._begun.get(account, {}).get(write)
        turn = self._next() if begun is None else begun.turn
        return await self._count_all(account, turn, is_short=True)

    async def end(self, account: CanonicalId, write: str) -> None:
        self.remove(account, write)

    def remove(self, account: CanonicalId, write: str) -> None:
        """Do what `end` does at once."""
        begun = self._begun.get(account, {})
        begun.pop(write, None)
        if not begun:
            self._begun.pop(account, None)

    def forget(self, process: str) -> None:
        """Take back the writes of a process that ended."""
        for begun in self._begun.values():
            for write in [one for one in begun if one.startswith(f"{process}:")]:
                del begun[write]

    # --- room that is kept

    def keep(self, account: CanonicalId, quota: Quota) -> QuotaReservation | None:
        """Keep room for later writes, if there is hardly any; the next write that begins looks whether it is there."""
        size, objects = (
            limit and limit // KEPT_PARTS for limit in (quota.bytes_max, quota.objects_max)
        )
        if size == 0 or objects == 0:
            return None
        size, objects = size or 0, objects or 0
        known = self._kept.get(account)
        if known is not None and known.quota == quota:
            is_enough = 2 * known.size >= size and 2 * known.objects >= objects
            if is_enough or not known.is_open:
                return None
        room = self._kept[account] = QuotaReservation(self._next(), quota, size, objects)
        return room

    def give_up(self, account: CanonicalId, room: QuotaReservation) -> None:
        """Keep a room no longer."""
        if self._kept.get(account) is room:
            del self._kept[account]

    def begin_kept(self, account: CanonicalId, write: str, size: int, quota: Quota) -> bool:
        """Announce a write for which there is room that was kept; False where there is too little."""
        room = self._kept.get(account)
        if room is None or not room.is_open or room.quota != quota:
            return False
        if quota.bytes_max is not None:
            if size > room.size:
                return False
            room.size -= size
        if quota.objects_max is not None:
            if not room.objects:
                return False
            room.objects -= 1
        self._begun.setdefault(account, {})[write] = _Begun(room.turn, size)
        return True

    # --- counting

    def count_for(self, account: CanonicalId, turn: Turn, *, is_short: bool) -> tuple[int, int]:
        """Return bytes and number of what is before a write of another node; what begins here from now on is behind it."""
        self._latest = max(self._latest, turn.number)
        return self._count(account, turn, is_short=is_short)

    async def _count_all(
        self, account: CanonicalId, turn: Turn, *, is_short: bool
    ) -> tuple[int, int]:
        own = self._count(account, turn, is_short=is_short)
        if self._ask_others is None:
            return own
        others = await self._ask_others(account, turn, is_short)
        return own[0] + others[0], own[1] + others[1]

    def _count(self, account: CanonicalId, turn: Turn, *, is_short: bool) -> tuple[int, int]:
        if is_short:
            self._kept.pop(account, None)
        sizes = [one.size for one in self._begun.get(account, {}).values() if one.turn < turn]
        room = self._kept.get(account)
        if room is None or room.turn > turn:
            return sum(sizes), len(sizes)
        return sum(sizes) + room.size, len(sizes) + room.objects

    def _next(self) -> Turn:
        self._latest += 1
        return Turn(self._latest, self._node)
