"""Ring assignment: the single function that maps partitions to drives.

Guarantees, for any members and any previous ring:

- The drives of a partition are always distinct.
- Its nodes are distinct if there are enough nodes. Otherwise no node exceeds its fair cap.
- The largest number of its slots in one zone is as small as possible.
- Every drive holds its weighted share, rounded up or down.
- A shard that stays on its drive keeps its slot.
- No other table with these properties moves fewer slots.

The same input gives the same table in every process. `validate` checks all of this except the number of moves, which the tests
compare with a plain minimum-cost flow.
"""

from __future__ import annotations

from collections.abc import Iterable

from objstore.model.errors import InvalidArgument
from objstore.placement.members import Member, sort_members
from objstore.placement.moves import next_rows
from objstore.placement.ring import PARTITIONS_MAX, Ring, pack_table
from objstore.placement.sample import first_rows
from objstore.placement.shares import find_domains, find_shares

__all__ = ["assign", "kept_rows"]


def assign(
    members: Iterable[Member],
    previous: Ring | None,
    *,
    partitions_count: int,
    width: int,
    version: int,
) -> Ring:
    """Return the ring of `members` that moves the fewest slots from `previous`.

    The partition count never changes. The width may, as when one drive grows to three, and the slots that both rings have are
    then kept. Raises `InvalidArgument` for invalid members, counts or versions, and `NotEnoughDrives` if fewer than `width`
    members are active.
    """
    ordered = sort_members(members)
    _refuse(_problems(previous, partitions_count=partitions_count, width=width, version=version))
    domains = find_domains(ordered, width=width)
    shares = find_shares(ordered, domains, partitions_count=partitions_count, width=width)
    if previous is None:
        rows = first_rows(ordered, domains, shares, partitions_count=partitions_count, width=width)
    else:
        rows = next_rows(kept_rows(ordered, previous, width=width), domains, shares)
    return Ring(version, partitions_count, width, ordered, pack_table(rows))


def kept_rows(
    members: tuple[Member, ...], previous: Ring, *, width: int
) -> list[tuple[int | None, ...]]:
    """Return the previous table as indices into `members`. A slot is None if it is new, or its drive is gone or draining."""
    index_of = {m.drive: at for at, m in enumerate(members) if not m.is_draining}
    today = [index_of.get(member.drive) for member in previous.members]
    fresh: tuple[int | None, ...] = (None,) * max(0, width - previous.width)
    return [tuple(today[index] for index in row[:width]) + fresh for row in previous.rows()]


def _problems(
    previous: Ring | None, *, partitions_count: int, width: int, version: int
) -> list[str]:
    problems = []
    is_power = partitions_count > 0 and partitions_count & (partitions_count - 1) == 0
    if not is_power or partitions_count > PARTITIONS_MAX:
        problems.append(f"{partitions_count} partitions: not a power of two up to {PARTITIONS_MAX}")
    if width < 1:
        problems.append(f"width {width}: a partition needs at least one drive")
    if previous is not None and previous.partitions_count != partitions_count:
        problems.append(f"the ring's partition count, {previous.partitions_count}, cannot change")
    if previous is not None and version <= previous.version:
        problems.append(f"version {version} is not the successor of {previous.version}")
    return problems


def _refuse(problems: list[str]) -> None:
    if problems:
        raise InvalidArgument("; ".join(problems), argument_name="ring")
