"""Incremental ring computation: derives a balanced table from the previous one with the fewest moves.

The problem is a minimum-cost flow. Every partition needs `width` slots. A slot flows through the caps of its partition (drive,
node, zone) to a drive, and a drive takes its share, rounded up or down. A slot costs 0 if the drive held the partition before and
1 otherwise. The solver uses successive shortest paths, which is exact, in a specialized form:

- Each partition keeps a largest set of its old drives that obeys the caps. The remaining slots are holes.
- A step `d -> e in p` gives the slot of d in partition p to e, if the caps allow it. A hole is a slot of the drive `HOLE`.
- A path of steps from an overloaded drive (or from `HOLE`) to one with spare capacity changes two loads by one. The cheapest path
  is taken first. Most paths are a single step; longer ones are found by a search over drives, not over slots.
- The first phase fills all holes and brings every drive down to its rounded-up share. The second brings every drive up to its
  rounded-down share.

The caps of one partition form a laminar matroid. Single steps suffice because of the exchange property of matroids: two steps in
one partition that are only allowed together are equivalent to two steps that are each allowed alone.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

import xxhash

from objstore.model.errors import check
from objstore.placement.shares import Domains, Shares

__all__ = ["align_row", "next_rows"]

Step = tuple[int, int, int]
"""The move of one slot: the partition, the drive that gives the slot up, and the drive that takes it."""

_COST_UNKNOWN = 1 << 30


def next_rows(
    kept: Sequence[Sequence[int | None]], domains: Domains, shares: Shares
) -> list[list[int]]:
    """Return balanced rows that differ from `kept` in as few slots as possible.

    `kept` has the previous drive of each slot, or None. A drive that stays in a partition keeps its slot.
    """
    table = _Table(kept, domains, shares.high)
    _level_out(table, shares.high)
    _level_out(table, shares.low)
    return [align_row(old, row) for old, row in zip(kept, table.rows, strict=True)]


class _Table:
    """A table that is being rebalanced. It always obeys the caps."""

    def __init__(
        self, kept: Sequence[Sequence[int | None]], domains: Domains, highs: Sequence[int]
    ) -> None:
        self.domains = domains
        self.hole = len(domains.node_of)
        self.drives = domains.drives
        self.loads: dict[int, int] = dict.fromkeys((*domains.drives, self.hole), 0)
        self.old = [dict.fromkeys(drive for drive in row if drive is not None) for row in kept]
        self.partitions_of: dict[int, dict[int, None]] = {drive: {} for drive in self.loads}
        self.in_node = [[0] * domains.nodes_count for _ in kept]
        self.in_zone = [[0] * domains.zones_count for _ in kept]
        # Sets of drives are bit masks, so that a search tests all takers of a slot at once.
        self.all_drives = _mask(domains.drives)
        self.old_drives = [_mask(row) for row in self.old]
        self._node_drives = [
            _mask(drive for drive in self.drives if domains.node_of[drive] == node)
            for node in range(domains.nodes_count)
        ]
        self._zone_drives = [
            _mask(drive for drive in self.drives if domains.zone_of[drive] == zone)
            for zone in range(domains.zones_count)
        ]
        self._blocked: dict[int, tuple[int, int, int]] = {}
        """For each partition, three drive masks: its own drives, those in nodes at their cap, and those in zones at their cap."""
        self.rows: list[list[int]] = [[] for _ in kept]
        crowding = [-high for high in highs]
        for row in self.old:
            for drive in row:
                crowding[drive] += 1
        for partition in sorted(range(len(kept)), key=_mixed):
            self._keep(partition, len(kept[partition]), crowding)

    def _keep(self, partition: int, width: int, crowding: list[int]) -> None:
        """Keep as many drives of a partition's old row as the caps allow, and drop the most overloaded drives first."""
        row = self.rows[partition]
        for drive in sorted(self.old[partition], key=crowding.__getitem__):
            if self._has_room(partition, drive):
                row.append(drive)
                self._count(partition, drive, 1)
            else:
                crowding[drive] -= 1
        for _ in range(width - len(row)):
            row.append(self.hole)
            self._count(partition, self.hole, 1)

    def _has_room(self, partition: int, drive: int) -> bool:
        domains = self.domains
        return (
            self.in_node[partition][domains.node_of[drive]] < domains.node_cap
            and self.in_zone[partition][domains.zone_of[drive]] < domains.zone_cap
        )

    def cost(self, partition: int, drive: int) -> int:
        """Return 1 if the drive did not hold the partition before, and otherwise 0. A hole costs 0."""
        return int(drive != self.hole and drive not in self.old[partition])

    def allows(self, partition: int, giver: int, taker: int) -> bool:
        """Return whether `taker` may take over the slot that `giver` holds in the partition."""
        if partition in self.partitions_of[taker]:
            return False
        if giver == self.hole:
            return self._has_room(partition, taker)
        domains = self.domains
        node, zone = domains.node_of[taker], domains.zone_of[taker]
        if node == domains.node_of[giver]:
            return True
        if self.in_node[partition][node] >= domains.node_cap:
            return False
        return zone == domains.zone_of[giver] or self.in_zone[partition][zone] < domains.zone_cap

    def takers(self, partition: int, giver: int) -> int:
        """Return the mask of all drives for which `allows` is true."""
        if partition not in self._blocked:
            self._blocked[partition] = self._find_blocked(partition)
        held, in_full_nodes, in_full_zones = self._blocked[partition]
        if giver != self.hole:
            in_full_nodes &= ~self._node_drives[self.domains.node_of[giver]]
            in_full_zones &= ~self._zone_drives[self.domains.zone_of[giver]]
        return self.all_drives & ~(held | in_full_nodes | in_full_zones)

    def _find_blocked(self, partition: int) -> tuple[int, int, int]:
        domains = self.domains
        row = [drive for drive in self.rows[partition] if drive != self.hole]
        in_full_nodes = in_full_zones = 0
        for drive in row:
            node, zone = domains.node_of[drive], domains.zone_of[drive]
            if self.in_node[partition][node] >= domains.node_cap:
                in_full_nodes |= self._node_drives[node]
            if self.in_zone[partition][zone] >= domains.zone_cap:
                in_full_zones |= self._zone_drives[zone]
        return _mask(row), in_full_nodes, in_full_zones

    def move(self, partition: int, giver: int, taker: int) -> None:
        row = self.rows[partition]
        row[row.index(giver)] = taker
        self._blocked.pop(partition, None)
        self._count(partition, giver, -1)
        self._count(partition, taker, 1)

    def _count(self, partition: int, drive: int, change: int) -> None:
        self.loads[drive] += change
        if change > 0:
            self.partitions_of[drive][partition] = None
        elif drive not in self.rows[partition]:
            del self.partitions_of[drive][partition]
        if drive != self.hole:
            self.in_node[partition][self.domains.node_of[drive]] += change
            self.in_zone[partition][self.domains.zone_of[drive]] += change


def _level_out(table: _Table, bounds: Sequence[int]) -> None:
    """Move slots along cheapest paths until no drive is above its bound and no hole is left, or no drive is below its bound."""
    cost_now = 0
    while True:
        spare = {drive: table.loads[drive] - bounds[drive] for drive in table.drives}
        room = {drive: -surplus for drive, surplus in spare.items() if surplus < 0}
        spare = {drive: surplus for drive, surplus in spare.items() if surplus > 0}
        if table.loads[table.hole]:
            spare = {table.hole: table.loads[table.hole], **spare}
        if not spare or not room:
            return
        if cost_now == 0 or not _step_directly(table, spare, room):
            cost_now = _follow_path(table, spare, room, cost_now)


def _step_directly(table: _Table, spare: dict[int, int], room: dict[int, int]) -> bool:
    """Move every slot that one step can take to a drive with room, and update `room`. Return whether any slot moved."""
    is_moved = False
    for giver, surplus in spare.items():
        left = surplus
        for partition in sorted(table.partitions_of[giver], key=_mixed):
            while left and giver in table.rows[partition]:
                taker = _most_room(table, partition, giver, room)
                if taker is None:
                    break
                table.move(partition, giver, taker)
                is_moved = True
                left -= 1
                room[taker] -= 1
    return is_moved


def _most_room(table: _Table, partition: int, giver: int, room: dict[int, int]) -> int | None:
    best, best_room = None, 0
    for taker, space in room.items():
        if space > best_room and table.allows(partition, giver, taker):
            best, best_room = taker, space
    return best


def _follow_path(
    table: _Table, spare: dict[int, int], room: dict[int, int], cost_enough: int
) -> int:
    """Move slots along a cheapest path. Return its cost, but at least `cost_enough`."""
    banned: set[Step] = set()
    while True:
        path, cost = _Search(table, spare, room, banned).run(cost_enough, cost_enough)
        if not path:
            path, cost = _Search(table, spare, room, banned).run(cost_enough, _COST_UNKNOWN - 1)
        check(path, "no path leads to balance")
        clash = _apply(table, path)
        if clash is None:
            _repeat(table, path, min(spare[path[0][1]], room[path[-1][2]]) - 1)
            return max(cost, cost_enough)
        banned.add(clash)


def _repeat(table: _Table, path: list[Step], times_max: int) -> None:
    """Move more slots along the drives of `path`, in other partitions and at the same cost.

    A change of many weights needs thousands of paths, and a search for each one would take minutes.
    """
    candidates = [_equal_steps(table, step) for step in path]
    for steps in islice(zip(*candidates, strict=False), times_max):
        _apply(table, list(steps))


def _equal_steps(table: _Table, step: Step) -> Iterator[Step]:
    """Yield the steps between the same two drives that have the same cost. Each is allowed at the time when it is yielded."""
    first, giver, taker = step
    cost = table.cost(first, taker) - table.cost(first, giver)
    for partition in sorted(table.partitions_of[giver], key=_mixed):
        if (
            table.cost(partition, taker) - table.cost(partition, giver) == cost
            and giver in table.rows[partition]
            and table.allows(partition, giver, taker)
        ):
            yield partition, giver, taker


def _apply(table: _Table, path: list[Step]) -> Step | None:
    """Apply all steps of a path. If an earlier step has made one impossible, undo them all and return that step."""
    for taken, (partition, giver, taker) in enumerate(path):
        if giver not in table.rows[partition] or not table.allows(partition, giver, taker):
            for undone, back_to, back_from in reversed(path[:taken]):
                table.move(undone, back_from, back_to)
            return path[taken]
        table.move(partition, giver, taker)
    return None


class _Search:
    """A label-correcting search for a cheapest path from any overloaded drive, or a hole, to any drive with room."""

    def __init__(
        self, table: _Table, spare: dict[int, int], room: dict[int, int], banned: set[Step]
    ) -> None:
        self.table = table
        self.room = room
        self.banned = banned
        self.costs = dict.fromkeys(table.loads, _COST_UNKNOWN) | dict.fromkeys(spare, 0)
        self.steps: dict[int, Step] = {}
        self.queue = deque(spare)
        self._above: dict[int, int] = {}

    def run(self, cost_enough: int, cost_max: int) -> tuple[list[Step], int]:
        """Return the first path that costs at most `cost_enough`, or else the cheapest one, and its cost. The path may be empty.

        Labels above `cost_max` are not followed. A prefix of a cheapest path can cost more than the whole path, so a bounded
        search is only a fast first attempt: if it finds nothing, a path may still exist.
        """
        while self.queue:
            giver = self.queue.popleft()
            found = self._extend(giver, cost_enough, cost_max)
            if found is not None:
                return self._path_to(found), self.costs[found]
        reached = min(self.room, key=self.costs.__getitem__)
        if self.costs[reached] == _COST_UNKNOWN:
            return [], _COST_UNKNOWN
        return self._path_to(reached), self.costs[reached]

    def _extend(self, giver: int, cost_enough: int, cost_max: int) -> int | None:
        """Label the drives that are one step from `giver`. Return one that has room and costs at most `cost_enough`, if any."""
        table, costs = self.table, self.costs
        for partition in table.partitions_of[giver]:
            old = table.old_drives[partition]
            base = costs[giver] - table.cost(partition, giver)
            improved = old & self._costlier_than(base)
            if base < cost_max:
                improved |= self._costlier_than(base + 1)
            for taker in _drives_in(improved and improved & table.takers(partition, giver)):
                cost = base + table.cost(partition, taker)
                if (partition, giver, taker) in self.banned:
                    continue
                self._label(partition, giver, taker, cost)
                if taker in self.room and cost <= cost_enough:
                    return taker
        return None

    def _costlier_than(self, cost: int) -> int:
        if cost not in self._above:
            self._above[cost] = _mask(d for d in self.table.drives if self.costs[d] > cost)
        return self._above[cost]

    def _label(self, partition: int, giver: int, taker: int, cost: int) -> None:
        self._above.clear()
        self.costs[taker] = cost
        self.steps[taker] = (partition, giver, taker)
        if taker not in self.queue:
            self.queue.append(taker)

    def _path_to(self, taker: int) -> list[Step]:
        path: list[Step] = []
        at = taker
        while at in self.steps:
            check(len(path) <= len(self.costs), "the steps run in a circle")
            step = self.steps[at]
            path.append(step)
            at = step[1]
        return path[::-1]


def align_row(old: Sequence[int | None], row: list[int]) -> list[int]:
    """Order a row so that drives that stay keep their old slots, and new drives fill the other slots in order."""
    held = frozenset(row)
    aligned = [drive if drive in held else None for drive in old]
    stayed = frozenset(drive for drive in aligned if drive is not None)
    newcomers = iter([drive for drive in row if drive not in stayed])
    return [next(newcomers) if drive is None else drive for drive in aligned]


def _mask(drives: Iterable[int]) -> int:
    return sum(1 << drive for drive in drives)


def _drives_in(mask: int) -> Iterator[int]:
    while mask:
        lowest = mask & -mask
        yield lowest.bit_length() - 1
        mask ^= lowest


def _mixed(partition: int) -> int:
    """A pseudo-random sort key, which spreads the moved slots over all partitions."""
    return xxhash.xxh3_64_intdigest(partition.to_bytes(4, "big"))
