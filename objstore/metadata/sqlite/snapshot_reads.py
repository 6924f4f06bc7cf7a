"""Listings of a bucket snapshot. One SQL statement merges the current objects with the snapshot's entries.

An entry records the object that a key held before it changed. `objstore.metadata.state_machine.snapshot_entries` defines which
object a snapshot shows for each key.
"""

# ruff: noqa: S608 - text is put together from constants of this module only

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum
from functools import cache
from itertools import chain
from typing import Final, NamedTuple

import apsw

from objstore.metadata.listing import Position, Row
from objstore.metadata.sqlite.statements import LIST_COLUMNS

__all__ = ["Cut", "Selection", "SnapshotCursor"]

_REACH_MIN: Final = 32
# Parameters: ?1 first key, ?2 snapshot ID, ?3 upper bound, ?4 limit, then the number and the cut of each bucket partition.
_NO_ENTRY: Final = "NOT EXISTS (SELECT 1 FROM snapshot_entries n WHERE n.shard=t.shard AND n.key=t.key AND n.snapshot>=?2{})"
_UNCHANGED: Final = _NO_ENTRY.format("")
_FIRST: Final = _NO_ENTRY.format(" AND n.snapshot<t.snapshot")
_KEY_AHEAD: Final = "coalesce((SELECT key FROM {} WHERE shard=?1 AND key>?2 AND key<?3 ORDER BY key LIMIT 1 OFFSET ?4), ?3)"
_HORIZON: Final = (
    f"SELECT min({_KEY_AHEAD.format('objects')}, {_KEY_AHEAD.format('snapshot_entries')})"
)


class Cut(NamedTuple):
    """Defines what a bucket snapshot contains in one bucket partition. `number` is the ID of that bucket partition.

    The snapshot contains only object versions whose commit sequence number is below `sequence`.
    """

    number: int
    sequence: int


class Selection(Enum):
    """The kinds of bucket snapshot listing.

    Each value has three SQL fragments: the columns to select, the filter on `objects` and the filter on `snapshot_entries`.
    """

    OBJECTS = (LIST_COLUMNS, "sequence<{cut}", "sequence<{cut}")
    VERSIONS = (f"{LIST_COLUMNS}, version_id, 0, sequence", "sequence<{cut}", "sequence<{cut}")
    CHANGES = (LIST_COLUMNS, "sequence>={cut}", "TRUE")
    """Selects the object keys that were written or deleted after the bucket snapshot was taken."""


class SnapshotCursor:
    """A listing cursor (`objstore.metadata.listing`) over a bucket snapshot. It covers the partitions in one catalog file."""

    def __init__(
        self,
        execute: Callable[[str, apsw.Bindings], apsw.Cursor],
        snapshot: int,
        cuts: Sequence[Cut],
        selection: Selection,
        rows_max: int | None,
    ) -> None:
        self.rows_max = rows_max
        self.cuts = cuts
        self._execute = execute
        self._snapshot = snapshot
        self._statement = _listing(len(cuts), selection)
        self._partitions = tuple(chain.from_iterable(cuts))

    def scan(self, start: Position, upper: bytes, limit: int) -> Sequence[Row]:
        # A snapshot has one version of a key, so continuing after a row means continuing after its key.
        key = start.key if start.sub is None else start.key + b"\x00"
        terms = (key, self._snapshot, upper, limit, *self._partitions)
        return self._execute(self._statement, terms).fetchall()

    def horizon(self, key: bytes, upper: bytes, rows: int) -> bytes:
        """Return an end key, at most `upper`, such that a scan from `key` to that end key reads about `rows` rows.

        The estimate reads only the first bucket partition, because hashing spreads the keys evenly over the partitions.
        """
        terms = (self.cuts[0].number, key, upper, _REACH_MIN + rows // len(self.cuts))
        found: bytes = self._execute(_HORIZON, terms).get
        return found


@cache
def _listing(count: int, selection: Selection) -> str:
    columns, of_objects, of_entries = selection.value
    tables = (
        ("objects", f"{of_objects} AND {_UNCHANGED}"),
        ("snapshot_entries", f"snapshot>=?2 AND {of_entries} AND {_FIRST}"),
    )
    terms = (
        f"SELECT {columns} FROM {table} t WHERE shard=?{number} AND key>=?1 AND key<?3 "
        f"AND {where.format(cut=f'?{number + 1}')}"
        for number in range(5, 5 + 2 * count, 2)
        for table, where in tables
    )
    return f"{' UNION ALL '.join(terms)} ORDER BY key LIMIT ?4"
