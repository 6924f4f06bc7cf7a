"""The schema of `catalog.sqlite`, in SQLAlchemy Core. `docs/formats/catalog.md` describes the columns.

Importing SQLAlchemy takes 250 ms, so a server reads files that are generated from this module: the SQL that creates the tables,
and `tables.json`, from which replica images take their tables and columns. `python -m objstore.metadata.sqlite.schema` writes
these files, and a test keeps them current. The order of tables and columns is part of the replica image format.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from sqlalchemy import (
    CheckConstraint,
    Column,
    Index,
    Integer,
    LargeBinary,
    MetaData,
    PrimaryKeyConstraint,
    Table,
    Text,
    UniqueConstraint,
)
from sqlalchemy.dialects import sqlite
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.schema import CreateIndex, CreateTable

from objstore.metadata.sqlite.file import (
    BASE_FORMAT,
    CHANGES_FORMAT,
    FORMAT_VERSION,
    PACKED_FORMAT,
    SETTINGS_FORMAT,
    SNAPSHOTS_FORMAT,
    TOMBSTONES_FORMAT,
)
from objstore.metadata.sqlite.packed_records import triggers

__all__ = ["METADATA", "ddl", "generated_files"]

METADATA: Final = MetaData()
REPLICA_METADATA: Final = MetaData()


@compiles(PrimaryKeyConstraint, "sqlite")
def _primary_key(constraint: PrimaryKeyConstraint, compiler: Any, **_: Any) -> str:
    """Compile a primary key, with its last column descending if the table is marked `newest_first`."""
    names = [compiler.preparer.format_column(column) for column in constraint.columns]
    if constraint.table.info.get("newest_first"):
        names[-1] += " DESC"
    return f"PRIMARY KEY ({', '.join(names)})"


def _integer(name: str, *, nullable: bool = False) -> Column[int]:
    return Column(name, Integer, nullable=nullable)


def _text(name: str, *, nullable: bool = False) -> Column[str]:
    return Column(name, Text, nullable=nullable)


def _blob(name: str, *, nullable: bool = False) -> Column[bytes]:
    return Column(name, LargeBinary, nullable=nullable)


def _clustered(
    name: str, *parts: Any, info: dict[str, Any] | None = None, metadata: MetaData = METADATA
) -> Table:
    """Declare a `WITHOUT ROWID` table, whose rows SQLite stores in the B-tree of the primary key."""
    return Table(name, metadata, *parts, sqlite_with_rowid=False, info=info or {})


def _version_columns() -> list[Column[Any]]:
    return [
        _integer("shard"),
        _blob("key"),
        _integer("sequence"),
        _text("version_id"),
        _integer("is_delete_marker"),
        _integer("last_modified"),
        _integer("size"),
        _text("etag"),
        _text("storage_class"),
        _text("checksum_algorithm", nullable=True),
        _text("checksum_type", nullable=True),
        _text("owner"),
        _integer("inline_id", nullable=True),
        _blob("record"),
    ]


PARTITIONS: Final = _clustered(
    "partitions",
    _integer("partition"),
    _integer("epoch"),
    _integer("applied"),
    _integer("next_sequence"),
    _integer("fence"),
    _blob("state_hash"),
    PrimaryKeyConstraint("partition"),
)

SHARDS: Final = Table(
    "shards",
    METADATA,
    Column("number", Integer, primary_key=True),
    _blob("bucket_id"),
    _integer("partition"),
    _integer("is_open"),
    _text("versioning"),
    _integer("objects"),
    _integer("versions"),
    _integer("delete_markers"),
    _integer("size_bytes"),
    _integer("uploads"),
    _integer("part_bytes"),
    UniqueConstraint("bucket_id", "partition"),
    CheckConstraint("objects >= 0 AND versions >= 0 AND size_bytes >= 0 AND part_bytes >= 0"),
)

OBJECTS: Final = _clustered("objects", *_version_columns(), PrimaryKeyConstraint("shard", "key"))

VERSIONS: Final = _clustered(
    "versions",
    *_version_columns(),
    PrimaryKeyConstraint("shard", "key", "sequence"),
    info={"newest_first": True},
)
Index("versions_by_id", VERSIONS.c.shard, VERSIONS.c.key, VERSIONS.c.version_id, unique=True)

INLINE: Final = Table(
    "inline",
    METADATA,
    Column("id", Integer, primary_key=True),
    _blob("digest"),
    _blob("data"),
)

UPLOADS: Final = _clustered(
    "uploads",
    _integer("shard"),
    _blob("key"),
    _text("upload_id"),
    _integer("is_touched"),
    _blob("record"),
    PrimaryKeyConstraint("shard", "key", "upload_id"),
)

PARTS: Final = _clustered(
    "parts",
    _integer("shard"),
    _text("upload_id"),
    _integer("number"),
    _integer("size"),
    _text("etag"),
    _blob("checksum", nullable=True),
    _blob("crc64nvme"),
    _integer("inline_id", nullable=True),
    _blob("record"),
    PrimaryKeyConstraint("shard", "upload_id", "number"),
)

FINISHED: Final = _clustered(
    "finished",
    _integer("shard"),
    _text("upload_id"),
    _integer("partition"),
    _integer("at"),
    _blob("record"),
    PrimaryKeyConstraint("shard", "upload_id"),
)
Index("finished_by_time", FINISHED.c.partition, FINISHED.c.at)

GC: Final = _clustered(
    "gc",
    _integer("partition"),
    _integer("sequence"),
    _integer("since"),
    _integer("is_part"),
    _blob("record"),
    PrimaryKeyConstraint("partition", "sequence"),
)

REPAIR: Final = _clustered(
    "repair",
    _integer("partition"),
    _blob("data_id"),
    _integer("part"),
    _integer("since"),
    _blob("bucket_id"),
    _blob("key"),
    _text("version_id", nullable=True),
    _text("upload_id", nullable=True),
    _blob("record"),
    PrimaryKeyConstraint("partition", "data_id", "part"),
)

# Despite its names, this table holds the pieces of packed records (`packed_records.py`).
LOG: Final = _clustered(
    "log",
    _integer("partition"),
    _integer("index"),
    _integer("epoch"),
    _blob("payload"),
    PrimaryKeyConstraint("partition", "index"),
    info={"is_local": True},
)

RESULTS: Final = _clustered(
    "results",
    _integer("partition"),
    _integer("index"),
    _integer("at"),
    _blob("record"),
    PrimaryKeyConstraint("partition", "index"),
)

SETTINGS: Final = Table(
    "settings",
    METADATA,
    Column("shard", Integer, primary_key=True),
    _blob("record"),
    info={"format": SETTINGS_FORMAT},
)

# It has no `partition` column, because installing a replica image would have to rewrite that in every row.
DUE: Final = _clustered(
    "due",
    _integer("shard"),
    _blob("key"),
    _integer("kind"),
    _text("id"),
    _integer("lane"),
    _integer("at"),
    _integer("sequence"),
    _blob("position"),
    PrimaryKeyConstraint("shard", "key", "kind", "id"),
    info={"format": SETTINGS_FORMAT},
)
Index("due_by_time", DUE.c.lane, DUE.c.shard, DUE.c.at, DUE.c.sequence)

CHANGE_LOGS: Final = Table(
    "change_logs",
    METADATA,
    Column("shard", Integer, primary_key=True),
    _blob("record"),
    info={"format": CHANGES_FORMAT},
)

CHANGES: Final = _clustered(
    "changes",
    _integer("shard"),
    _integer("number"),
    _integer("at"),
    _integer("total_bytes"),
    _blob("record"),
    PrimaryKeyConstraint("shard", "number"),
    info={"format": CHANGES_FORMAT},
)

TOMBSTONES: Final = _clustered(
    "tombstones",
    _integer("shard"),
    _blob("key"),
    _text("version_id"),
    _integer("check_at"),
    _blob("record"),
    PrimaryKeyConstraint("shard", "key", "version_id"),
    info={"format": TOMBSTONES_FORMAT},
)
Index("tombstones_by_time", TOMBSTONES.c.shard, TOMBSTONES.c.check_at)

SNAPSHOTS: Final = _clustered(
    "snapshots",
    _integer("shard"),
    _integer("id"),
    _integer("cut"),
    _integer("state"),
    _text("name"),
    _integer("objects"),
    _integer("size_bytes", nullable=True),
    _integer("retained_bytes"),
    _blob("record"),
    PrimaryKeyConstraint("shard", "id"),
    info={"format": SNAPSHOTS_FORMAT},
)

SNAPSHOT_ENTRIES: Final = _clustered(
    "snapshot_entries",
    _integer("shard"),
    _blob("key"),
    _integer("snapshot"),
    _integer("sequence"),
    _text("version_id"),
    _integer("last_modified"),
    _integer("size"),
    _text("etag"),
    _text("storage_class"),
    _text("checksum_algorithm", nullable=True),
    _text("checksum_type", nullable=True),
    _text("owner"),
    _text("retired_id"),
    _blob("record"),
    PrimaryKeyConstraint("shard", "key", "snapshot"),
    info={"format": SNAPSHOTS_FORMAT},
)
Index("entries_by_snapshot", SNAPSHOT_ENTRIES.c.shard, SNAPSHOT_ENTRIES.c.snapshot)


REPLICAS: Final = _clustered(
    "replicas",
    _integer("partition"),
    _integer("epoch"),
    _text("leader"),
    _integer("committed"),
    _integer("compacted_index"),
    _integer("compacted_epoch"),
    _blob("membership"),
    PrimaryKeyConstraint("partition"),
    metadata=REPLICA_METADATA,
)

REPLICA_LOG: Final = _clustered(
    "replica_log",
    _integer("partition"),
    _integer("entry"),
    _integer("epoch"),
    _integer("kind"),
    _blob("payload"),
    PrimaryKeyConstraint("partition", "entry"),
    metadata=REPLICA_METADATA,
)


def _format(table: Table) -> int:
    return int(table.info.get("format", BASE_FORMAT))


def ddl(tables: Iterable[Table], *, if_not_exists: bool = False) -> str:
    """Return the statements that create tables, all of them `STRICT`. SQLAlchemy 1.4 has no option for that."""
    dialect = sqlite.dialect()
    statements = []
    for table in tables:
        create = str(
            CreateTable(table, if_not_exists=if_not_exists).compile(dialect=dialect)
        ).strip()
        statements.append(f"{create}{'' if create.endswith(')') else ','}\n STRICT")
        statements += [
            str(CreateIndex(index).compile(dialect=dialect))
            for index in sorted(table.indexes, key=lambda index: str(index.name))
        ]
    return "".join(f"{statement.strip()};\n" for statement in statements)


def generated_files() -> dict[Path, str]:
    """Return the content of each file that is generated from the schema: the SQL scripts, and `tables.json`.

    `tables.json` lists only the tables that the replica image of a partition copies.
    """
    tables = [
        json.dumps(
            [table.name, table.columns.keys(), table.primary_key.columns.keys(), _format(table)]
        )
        for table in METADATA.tables.values()
        if not table.info.get("is_local")
    ]
    folder = Path(__file__).parent
    return {
        **{
            folder / f"catalog-{version}.sql": ddl(
                table for table in METADATA.sorted_tables if _format(table) == version
            )
            + (triggers() if version == PACKED_FORMAT else "")
            for version in range(BASE_FORMAT, FORMAT_VERSION + 1)
        },
        folder / "replicas.sql": ddl(REPLICA_METADATA.sorted_tables, if_not_exists=True),
        folder / "tables.json": "[\n" + ",\n".join(tables) + "\n]\n",
    }


if __name__ == "__main__":
    for path, text in generated_files().items():
        path.write_text(text, encoding="utf-8")
