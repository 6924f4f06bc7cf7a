"""A partition that changes while it is copied arrives as it was in the last read transaction."""

from __future__ import annotations

import os
import random
from contextlib import closing
from itertools import islice

import pytest

from objstore.metadata.sqlite import partition_rows
from objstore.metadata.sqlite.file import FORMAT, open_catalog_writer
from objstore.metadata.sqlite.image_stage import ImageStage
from objstore.metadata.sqlite.partition_rows import PartitionScan, read_slices
from objstore.metadata.sqlite.partition_tables import OF_BUCKET, OF_PARTITION, present
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.sqlite.row_changes import RowChanges
from objstore.sqlite.format_versions import extend, format_of

PARTITION, OTHER, COPY = 7, 8, ("source", 1)
HISTORIES = int(os.environ.get("OBJSTORE_HISTORIES", "40"))


class Writer:
    """Changes random rows of any table in the schema, from so few values that keys and unique indexes often collide."""

    def __init__(self, connection, seed):
        self.connection, self.random = connection, random.Random(seed)
        self.execute = connection.execute
        self.execute("INSERT INTO partitions VALUES (?,0,1,1,0,x'')", (PARTITION,))
        for _ in range(4):
            self.add_bucket()

    def buckets(self):
        return self.execute("SELECT number, partition FROM shards").fetchall()

    def add_bucket(self):
        self.execute(
            "INSERT OR IGNORE INTO shards VALUES (NULL,?,?,1,'',0,0,0,0,0,0)",
            (b"%d" % self.random.randrange(4), self.random.choice([PARTITION, PARTITION, OTHER])),
        )

    def drop_bucket(self):
        """The next bucket can get the same number."""
        number, _ = self.random.choice(self.buckets())
        self.execute("DELETE FROM shards WHERE number=?", (number,))
        for table in present(self.connection, OF_BUCKET):
            self.execute(f"DELETE FROM {table.name} WHERE shard=?", (number,))
        self.add_bucket()

    def value(self, kind):
        number = self.random.randrange(12)
        return {"INTEGER": number, "TEXT": "aé"[number % 2] * number, "BLOB": b"k%d" % number}[kind]

    def change_row(self):
        table = self.random.choice(present(self.connection, [*OF_BUCKET, *OF_PARTITION]))
        kinds = {row[1]: row[2] for row in self.execute(f"PRAGMA table_info({table.name})")}
        row = {name: self.value(kind) for name, kind in kinds.items()}
        row["shard"], row["partition"] = self.random.choice(self.buckets())
        if table.has_inline:
            self.execute("INSERT INTO inline VALUES (NULL, x'', ?)", (self.value("BLOB"),))
            row["inline_id"] = self.connection.last_insert_rowid()
        column = self.random.choice(table.key or ["record"])
        chosen = f'WHERE {table.owner}=:{table.owner} AND "{column}"=:{column}'
        values = ",".join(f":{name}" for name in kinds)
        statements = [f"INSERT OR REPLACE INTO {table.name} VALUES ({values})"] * 6 + [
            f"DELETE FROM {table.name} {chosen}",
            f'UPDATE OR REPLACE {table.name} SET "{column}"=:new {chosen}',
        ]
        self.execute(self.random.choice(statements), row | {"new": self.value(kinds[column])})

    def write(self, steps):
        for _ in range(steps):
            self.execute("BEGIN")
            chance = self.random.random()
            if chance < 0.01:
                self.drop_bucket()
            elif chance < 0.02:
                self.add_bucket()
            elif chance < 0.025 and format_of(self.connection) < FORMAT.newest:
                extend(self.connection, FORMAT, format_of(self.connection) + 1)
            else:
                self.change_row()
            self.execute("UPDATE shards SET objects=objects+1 WHERE number=?", (steps,))
            self.execute("UPDATE partitions SET applied=applied+1")
            self.execute("ROLLBACK" if self.random.random() < 0.1 else "COMMIT")


def rows_of(connection):
    return [(*piece[:2], row) for piece in read_slices(connection, PARTITION) for row in piece.rows]


def in_memory(path):
    connection = open_catalog_writer(path)
    connection.pragma("synchronous", "OFF")
    return closing(connection)


@pytest.mark.parametrize("seed", range(HISTORIES))
def test_copy_in_rounds_equals_the_source_at_the_last_round(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(partition_rows, "ROWS_MAX", 1 + seed % 4)
    with in_memory(tmp_path / "source") as source, in_memory(tmp_path / "target") as target:
        writer, changes = Writer(source, seed), RowChanges(source)
        writer.write(200)
        scan, stage = PartitionScan(PARTITION), ImageStage(target, InlineIds(target))
        with target:
            stage.begin(PARTITION, COPY)
            while not scan.is_complete:
                writer.write(writer.random.randrange(12))
                changed = changes.take(1, PARTITION)
                for piece in scan.corrections(source, changed):
                    stage.add(PARTITION, COPY, piece)
                for piece in islice(scan.unread(source), 8):
                    stage.add(PARTITION, COPY, piece)
            stage.install(PARTITION)
        monkeypatch.undo()
        assert rows_of(target) == rows_of(source)
        users = " UNION ALL ".join(
            f"SELECT inline_id FROM {t.name}" for t in OF_BUCKET if t.has_inline
        )
        assert target.execute(f"SELECT id FROM inline EXCEPT SELECT * FROM ({users})").get is None


def test_versions_come_in_ascending_order_for_any_batch_size(tmp_path, monkeypatch):
    """Nodes of earlier releases compute the digest of a partition in that order."""
    with in_memory(tmp_path / "source") as source:
        source.execute("INSERT INTO shards VALUES (1,x'01',?,1,'',0,0,0,0,0,0)", (PARTITION,))
        expected = [
            (b"k%d" % key, n) for key, count in enumerate([1, 9, 2, 2, 7]) for n in range(count)
        ]
        source.executemany(
            "INSERT INTO versions VALUES (1,?1,?2,?2,0,0,0,'','',NULL,NULL,'',NULL,x'')", expected
        )
        for rows_max in range(1, 25):
            monkeypatch.setattr(partition_rows, "ROWS_MAX", rows_max)
            pieces = [
                piece for piece in read_slices(source, PARTITION) if piece.table == "versions"
            ]
            assert [row[:2] for piece in pieces for row in piece.rows] == expected
            assert max(len(piece.rows) for piece in pieces) <= rows_max


def test_tracking_leaves_no_triggers_after_the_last_copy(tmp_path):
    """They would slow down every write."""
    with in_memory(tmp_path / "source") as source:
        writer, changes = Writer(source, 0), RowChanges(source)
        for copy in (1, 2):
            changes.take(copy, PARTITION)
        changes.stop(1)
        writer.write(50)
        assert changes.take(2, PARTITION)
        changes.stop(2)
        assert (
            source.execute("SELECT name FROM sqlite_temp_schema WHERE type='trigger'").get is None
        )
