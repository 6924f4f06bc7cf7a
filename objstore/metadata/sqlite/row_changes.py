"""Change tracking for the copy of a partition: which rows has the writer changed since the copy last asked?

Temporary triggers append the key of each changed row to a temporary table. Both exist only in the memory of the writer's
connection, and only while a copy runs. They see every statement, and a rollback also undoes their entries.
"""

# ruff: noqa: S608 - text is put together from the schema only

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

import apsw

from objstore.metadata.sqlite.partition_tables import (
    OF_BUCKET,
    OF_PARTITION,
    TABLES,
    Key,
    Table,
    present,
)

__all__ = ["ChangedRows", "RowChanges"]

ChangedRows: TypeAlias = dict[tuple[str, int], list[Key]]
"""The keys of the rows that were added, changed or deleted, by table and owner."""

_KEY_COLUMNS: Final = max(len(table.key) for table in TABLES.values())
_EVENTS: Final = {"INSERT": ("NEW",), "UPDATE": ("OLD", "NEW"), "DELETE": ("OLD",)}
_CREATE: Final = (
    # Without this pragma, a row that `INSERT OR REPLACE` displaces would fire no trigger.
    "PRAGMA recursive_triggers=ON;"
    "CREATE TEMP TABLE IF NOT EXISTS watched (kind, owner, copy, PRIMARY KEY (kind, owner, copy)) WITHOUT ROWID;"
    "CREATE TEMP TABLE IF NOT EXISTS changed (copy, name, owner, "
    f"{', '.join(f'key{number}' for number in range(_KEY_COLUMNS))})"
)
_WATCH: Final = (
    "INSERT INTO temp.watched SELECT 'partition', ?2, ?1 "
    "UNION ALL SELECT 'shard', number, ?1 FROM shards WHERE partition=?2"
)


class RowChanges:
    """Tracks changed rows for any number of copies. Call it on the writer's thread, between transactions."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._connection = connection
        self._execute = connection.execute
        self._copies: set[int] = set()
        self._tracked: set[str] = set()
        """The tables that have triggers."""

    def take(self, copy: int, partition: int) -> ChangedRows:
        """Return the rows of the partition that changed since the last call for `copy`, and track the changes from now on.

        Buckets and tables that are created later are tracked from the next call on.
        """
        if not self._copies:
            self._execute(_CREATE, can_cache=False).fetchall()
        self._copies.add(copy)
        for table in present(self._connection, (*OF_BUCKET, *OF_PARTITION)):
            if table.name not in self._tracked:
                self._execute(_triggers(table), can_cache=False)
                self._tracked.add(table.name)
        changed: ChangedRows = defaultdict(list)
        rows: Iterable[Any] = self._execute(
            "SELECT DISTINCT * FROM temp.changed WHERE copy=?", (copy,)
        )
        for _, name, owner, *key in rows:
            changed[name, owner].append(tuple(key[: len(TABLES[name].key)]))
        self._clear(copy)
        self._execute(_WATCH, (copy, partition))
        return changed

    def stop(self, copy: int) -> None:
        """Stop tracking changes for `copy`."""
        if copy in self._copies:
            self._copies.remove(copy)
            self._clear(copy)
        while self._tracked and not self._copies:
            name = self._tracked.pop()
            for event in _EVENTS:
                self._execute(f"DROP TRIGGER temp.{name}_{event}", can_cache=False)

    def _clear(self, copy: int) -> None:
        self._execute("DELETE FROM temp.changed WHERE copy=?", (copy,))
        self._execute("DELETE FROM temp.watched WHERE copy=?", (copy,))


def _triggers(table: Table) -> str:
    def note(row: str) -> str:
        key = [f'{row}."{name}"' for name in table.key]
        key += ["NULL"] * (_KEY_COLUMNS - len(key))
        # The unary plus removes the column's affinity, which would keep SQLite from using the index.
        return (
            f"INSERT INTO changed SELECT copy, '{table.name}', owner, {', '.join(key)} "
            f"FROM watched WHERE kind='{table.owner}' AND owner=+{row}.{table.owner};"
        )

    return "".join(
        f"CREATE TEMP TRIGGER {table.name}_{event} AFTER {event} ON main.{table.name} "
        f"BEGIN {''.join(map(note, rows))} END;"
        for event, rows in _EVENTS.items()
    )
