"""Leader balancing: spreads leaders evenly over healthy drives, for example after a drive returns. Does no I/O.

A leadership transfer pauses the writes of its partition for a few milliseconds, so needless transfers are avoided:

* A replica is eligible after it has been healthy for a while. That period doubles with each failure and shrinks again over time,
  so a flapping drive causes no transfers.
* Transfers start when the leader counts of the drives differ clearly, and continue until they differ by at most one.
* Only a few transfers run at a time.

A partition that has a healthy voter on a catalog drive is first *promoted* to that drive. Leaders are then leveled only among
drives of the same role. If a promotion does not last, as with a damaged replica, the pauses between its attempts double.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from functools import partial
from typing import Final, NamedTuple

from objstore.consensus import ReplicaId
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import PartitionId

__all__ = ["LeaderBalance", "balancing_moves"]

STEADY_S: Final = 5.0
STEADY_S_MAX: Final = 900.0
FORGIVEN_S: Final = 900.0
"""The seconds of uninterrupted health after which leader balancing forgets one of a replica's past failures.

Each remembered failure doubles how long the replica must be healthy before balancing gives it leadership.
"""
GAP_MIN: Final = 4
MOVES_MAX: Final = 8
EVERY_S: Final = 0.4
"""The minimum interval between leader balancing runs. It is under 0.5 s, so a run is due on every cluster coordinator tick."""
PROMOTION_S: Final = 2.0
"""How long one attempt at a promotion is repeated. A planned transfer can be dropped, or find its target behind."""


class _Promotion(NamedTuple):
    started_at: float
    pause_s: float

    def is_over(self, now: float) -> bool:
        return now >= self.started_at + PROMOTION_S + self.pause_s


class LeaderBalance:
    """Plans leadership transfers that spread partition leaders evenly over drives. Call `observe` regularly."""

    def __init__(self, *, steady_s: float = STEADY_S) -> None:
        self._steady_s = steady_s
        self._healthy_since: dict[ReplicaId, float] = {}
        self._failures: dict[ReplicaId, float] = {}
        """The number of recent failures of each replica. It can be fractional, because it decays while the replica is healthy."""
        self._is_moving = False
        self._next_at = 0.0
        self._promotions: dict[PartitionId, _Promotion] = {}

    @property
    def has_promotions(self) -> bool:
        """Whether time alone can change the next `moves`."""
        return bool(self._promotions)

    def observe(self, healthy: Collection[ReplicaId], now: float) -> None:
        """Record which replicas are currently healthy."""
        for replica in [known for known in self._healthy_since if known not in healthy]:
            forgiven = (now - self._healthy_since.pop(replica)) / FORGIVEN_S
            self._failures[replica] = max(0.0, self._failures.get(replica, 0.0) - forgiven) + 1
        for replica in healthy:
            self._healthy_since.setdefault(replica, now)

    def fit(self, now: float) -> set[ReplicaId]:
        """Return the replica stores that have been healthy for long enough to take over the leadership of more partitions."""
        return {
            replica
            for replica, since in self._healthy_since.items()
            if now - since
            >= min(STEADY_S_MAX, self._steady_s * 2 ** self._failures.get(replica, 0.0))
        }

    def is_due(self, now: float) -> bool:
        """Return whether it is time to plan leadership transfers again."""
        return now >= self._next_at

    def moves(
        self,
        leaders: Mapping[PartitionId, ReplicaId],
        voters_of: Mapping[PartitionId, Collection[ReplicaId]],
        now: float,
    ) -> dict[PartitionId, ReplicaId]:
        """Return the next leadership transfers, as a mapping from partition to new leader."""
        self._next_at = now + EVERY_S
        fit = self.fit(now)
        if promoted := self._promote(leaders, voters_of, fit, now):
            return promoted
        gap_max = 1 if self._is_moving else GAP_MIN - 1
        found = balancing_moves(leaders, voters_of, fit, gap_max=gap_max, moves_max=MOVES_MAX)
        self._is_moving = bool(found)
        return found

    def _promote(
        self,
        leaders: Mapping[PartitionId, ReplicaId],
        voters_of: Mapping[PartitionId, Collection[ReplicaId]],
        fit: Collection[ReplicaId],
        now: float,
    ) -> dict[PartitionId, ReplicaId]:
        catalog = set(filter(is_catalog_drive, fit))
        if not (catalog or self._promotions):
            return {}
        load = Counter(leaders.values())
        moves: dict[PartitionId, ReplicaId] = {}
        for partition, leader in leaders.items():
            last, targets = self._promotions.get(partition), catalog & {*voters_of[partition]}
            if is_catalog_drive(leader) or not targets:
                if last and last.is_over(now):
                    del self._promotions[partition]
            elif len(moves) < MOVES_MAX:
                if last is None or last.is_over(now):
                    pause_s = min(STEADY_S_MAX, 2 * last.pause_s if last else self._steady_s)
                    last = self._promotions[partition] = _Promotion(now, pause_s)
                if now < last.started_at + PROMOTION_S:
                    moves[partition] = target = min(sorted(targets), key=load.__getitem__)
                    load[target] += 1
        return moves


def balancing_moves(
    leaders: Mapping[PartitionId, ReplicaId],
    voters_of: Mapping[PartitionId, Collection[ReplicaId]],
    fit: Collection[ReplicaId],
    *,
    gap_max: int,
    moves_max: int,
) -> dict[PartitionId, ReplicaId]:
    """Return up to `moves_max` leadership transfers, from the drives that lead the most partitions to those that lead the fewest.

    Only the drives in `fit` take part, and nothing moves unless two leader counts of one role differ by more than `gap_max`.
    Each transfer goes to a voter of the partition with the same role, and reduces the imbalance.
    """
    catalog = set(filter(is_catalog_drive, fit))
    level = partial(_leveling_moves, leaders, voters_of, gap_max=gap_max, moves_max=moves_max)
    return level(catalog) or level(set(fit) - catalog)


def _leveling_moves(
    leaders: Mapping[PartitionId, ReplicaId],
    voters_of: Mapping[PartitionId, Collection[ReplicaId]],
    fit: Collection[ReplicaId],
    *,
    gap_max: int,
    moves_max: int,
) -> dict[PartitionId, ReplicaId]:
    load = Counter(dict.fromkeys(fit, 0))
    load.update(leader for leader in leaders.values() if leader in load)
    if not load or max(load.values()) - min(load.values()) <= gap_max:
        return {}
    moves: dict[PartitionId, ReplicaId] = {}
    for partition, leader in sorted(leaders.items(), key=lambda item: (-load[item[1]], item[0])):
        if len(moves) == moves_max:
            break
        others = [voter for voter in voters_of[partition] if voter in load and voter != leader]
        if leader not in load or not others:
            continue
        target = min(others, key=lambda voter: (load[voter], voter))
        if load[leader] - load[target] > 1:
            moves[partition] = target
            load[leader] -= 1
            load[target] += 1
    return moves
