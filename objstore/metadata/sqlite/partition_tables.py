"""The tables that make up the state of a partition, as the schema declares them.

A table with a `shard` column is kept per bucket, and one with only a `partition` column per partition. That column is the table's
*owner* column, and the rest of the primary key is the *key* of a row. Owners and row IDs are local to a file, so a copy of a
partition carries the bucket ID and the inline bytes instead. It also carries every record in the plain form.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, TypeAlias

import apsw
import msgspec

from objstore.metadata.sqlite.packed_records import unpacked
from objstore.sqlite.format_versions import format_of

__all__ = ["OF_BUCKET", "OF_PARTITION", "QUEUES", "TABLES", "Key", "Table", "present"]

Key: TypeAlias = tuple[Any, ...]
"""The values of `Table.key`. Python orders these tuples as SQLite does."""

_LOCAL: Final = {"shards": {"number", "bucket_id"}, "partitions": {"epoch"}}


class Table(msgspec.Struct, frozen=True, array_like=True):
    """One entry of `tables.json`."""

    name: str
    columns: tuple[str, ...]
    primary_key: tuple[str, ...]
    file_format: int
    """The catalog format version that introduced this table. Files in an earlier format do not have the table."""

    @property
    def owner(self) -> str:
        return self.primary_key[0]

    @property
    def key(self) -> tuple[str, ...]:
        return self.primary_key[1:]

    @property
    def key_list(self) -> str:
        """The key columns in SQL, for the table under the alias `t`."""
        return ", ".join(f't."{name}"' for name in self.key)

    @property
    def one_row(self) -> str:
        """The SQL condition that selects one row of the alias `t`. Its parameters are the owner and the key."""
        return " AND ".join(f't."{name}"=?' for name in self.primary_key)

    @property
    def copied(self) -> tuple[str, ...]:
        """The columns that a copy carries: all except those whose values are valid only in one catalog file."""
        local = {"shard", "partition"} | _LOCAL.get(self.name, set())
        return tuple(name for name in self.columns if name not in local)

    @property
    def has_inline(self) -> bool:
        return "inline_id" in self.columns

    @property
    def select(self) -> str:
        """The query for the copied form of the rows, up to and including `WHERE`."""
        join = "LEFT JOIN inline i ON i.id=t.inline_id" if self.has_inline else ""
        return self._select("i.digest, i.data", join)

    @property
    def select_ids(self) -> str:
        """Like `select`, with the ID of the inline data instead of its digest and bytes."""
        return self._select("t.inline_id", "")

    def _select(self, inline: str, join: str) -> str:
        resolved = {"inline_id": inline, "record": unpacked(self.name, "t")}
        columns = ", ".join(resolved.get(name, f't."{name}"') for name in self.copied)
        return f"SELECT {columns} FROM {self.name} t {join} WHERE"  # noqa: S608 - constants

    def key_of(self, row: tuple[Any, ...]) -> Key:
        """Return the key of a row that `select` has read."""
        return tuple(row[self.copied.index(name)] for name in self.key)


TABLES: Final = {
    table.name: table
    for table in msgspec.json.decode(
        Path(__file__).with_name("tables.json").read_bytes(), type=list[Table]
    )
}
OF_BUCKET: Final = sorted(
    (table for table in TABLES.values() if table.owner == "shard"),
    key=lambda table: not table.has_inline,
)
QUEUES: Final = [
    table
    for table in TABLES.values()
    if "partition" in table.columns and table.name not in {"partitions", "shards"}
]
"""The tables that can have many rows with the same value in the column `partition`."""
OF_PARTITION: Final = [table for table in QUEUES if table.owner == "partition"]


def present(connection: apsw.Connection, tables: Iterable[Table]) -> list[Table]:
    """Return those of the tables that the file's format has."""
    found = format_of(connection)
    return [table for table in tables if table.file_format <= found]
