"""Damage to the files of a store, as failing drives and filesystems cause it. Catalog files must not be open."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import apsw

from objstore.metadata.sqlite.packed_records import unpacked
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from objstore.model.objects import ExtentBody
from objstore.storage.format import PREFIX_BYTES

__all__ = [
    "FILE_FAULTS",
    "SHARD_FAULTS",
    "Row",
    "catalog_rows",
    "damage_file",
    "damage_row",
    "damage_shard",
    "flip",
    "shard_files",
]

SHARD_FAULTS = ("payload", "header", "checksums", "truncated", "grown", "deleted", "stale")
FILE_FAULTS = ("page zeroed", "page garbled", "key flipped", "row lost", "counter", "queue record")
"""Catalog damage that copying one row cannot repair."""
_HEADER_BYTES = 128
_PAGE_BYTES = 4096
_PRIMARY_KEYS = {
    "objects": ("shard", "key"),
    "versions": ("shard", "key", "sequence"),
    "parts": ("shard", "upload_id", "number"),
}


class Row(NamedTuple):
    """A version or a part in a catalog file."""

    table: str
    values: dict[str, Any]

    @property
    def name(self) -> tuple[str, str] | str:
        """The key and the version ID, or the upload ID."""
        values = self.values
        return values.get("upload_id") or (
            values["key"].decode(errors="replace"),
            values["version_id"],
        )

    @property
    def data_id(self) -> str:
        """The prefix of its shard files; empty if it has none."""
        codec = PART_CODEC if self.table == "parts" else VERSION_CODEC
        body = codec.decode(self.values["record"]).body
        return body.extent.data_id.hex() if isinstance(body, ExtentBody) else ""


def shard_files(directories: Iterable[Path], prefix: str = "") -> list[Path]:
    """Return the shard files in the order of their names."""
    found = (path for directory in directories for path in directory.glob(f"shards/*/{prefix}*"))
    return sorted(found, key=lambda path: path.name)


def flip(path: Path, offset: int, bit: int = 0) -> None:
    """Invert one bit in place."""
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 1 << bit]))


def damage_shard(path: Path, fault: str, random: Random, stale: bytes = b"") -> None:
    """Apply one of `SHARD_FAULTS`. `stale` is the content of another shard file."""
    size = path.stat().st_size
    spans = {
        "header": (0, _HEADER_BYTES),
        "checksums": (_HEADER_BYTES, PREFIX_BYTES),
        "payload": (PREFIX_BYTES, size),
    }
    if fault in spans:
        flip(path, random.randrange(*spans[fault]), random.randrange(8))
    elif fault == "deleted":
        path.unlink()
    else:
        data = path.read_bytes()
        contents = {"truncated": data[: random.randrange(size)], "grown": data + b"\0"}
        path.write_bytes(contents.get(fault, stale))


def catalog_rows(directory: Path) -> list[Row]:
    """Return the versions and parts of a catalog file."""
    rows = []
    flags = apsw.SQLITE_OPEN_READONLY
    with closing(apsw.Connection(str(directory / "catalog.sqlite"), flags=flags)) as connection:
        for table in _PRIMARY_KEYS:
            names = [column[1] for column in connection.execute(f"PRAGMA table_info({table})")]
            columns = ", ".join([*names[:-1], unpacked(table)])
            query = f"SELECT {columns} FROM {table} WHERE shard IN (SELECT number FROM shards WHERE partition>=0)"
            rows += [
                Row(table, dict(zip(names, row, strict=True))) for row in connection.execute(query)
            ]
    return rows


def damage_row(directory: Path, row: Row, random: Random, column: str = "") -> None:
    """Invert one bit in a column of a row, or in its inline `data` or `digest`. By default it spares the keys."""
    table, values, keys = row.table, row.values, _PRIMARY_KEYS[row.table]
    columns = [name for name in values if values[name] not in (None, "", b"")]
    columns = [name for name in columns if name not in {*keys, "inline_id"}]
    inline = ["data", "digest"] * 3 if values["inline_id"] else []
    column = column or random.choice([*columns, "record", "record", *inline])
    where, terms = " AND ".join(f"{name}=?" for name in keys), [values[name] for name in keys]
    if column in inline:
        table, where, terms = "inline", "id=?", [values["inline_id"]]
    with closing(_open(directory)) as connection:
        value = connection.execute(f"SELECT {column} FROM {table} WHERE {where}", terms).get
        placeholder = "CAST(? AS TEXT)" if isinstance(value, str) else "?"
        connection.execute(
            f"UPDATE {table} SET {column}={placeholder} WHERE {where}",
            (_flipped(value, random), *terms),
        )
        assert connection.changes() == 1


def damage_file(directory: Path, fault: str, random: Random) -> None:
    """Apply one of `FILE_FAULTS` to a catalog file that has objects."""
    row = random.choice([row for row in catalog_rows(directory) if row.table == "objects"])
    path = directory / "catalog.sqlite"
    if fault.startswith("page"):
        with closing(_open(directory)) as connection:
            pages: Sequence[Any] = connection.execute(
                "SELECT pageno FROM dbstat WHERE name IN (?, ?, ?, ?, ?) AND pagetype!='overflow'",
                ("objects", "versions", "versions_by_id", "parts", "inline"),
            ).fetchall()
        with path.open("r+b") as file:
            file.seek((random.choice(pages)[0] - 1) * _PAGE_BYTES)
            file.write(random.randbytes(_PAGE_BYTES) if "garbled" in fault else bytes(_PAGE_BYTES))
        return
    key = row.values["key"]
    statement, terms = {
        "key flipped": (
            "UPDATE objects SET key=? WHERE key=?",
            (bytes([key[0] ^ 64]) + key[1:], key),
        ),
        "row lost": ("DELETE FROM objects WHERE key=?", (key,)),
        "counter": ("UPDATE shards SET size_bytes=size_bytes+1", ()),
        "queue record": ("UPDATE finished SET record=zeroblob(length(record))", ()),
    }[fault]
    with closing(_open(directory)) as connection:
        connection.execute(statement, terms)
        assert connection.changes()


def _open(directory: Path) -> apsw.Connection:
    connection = apsw.Connection(str(directory / "catalog.sqlite"))
    connection.pragma("synchronous", "OFF")
    return connection


def _flipped(value: int | str | bytes, random: Random) -> int | bytes:
    if isinstance(value, int):
        return value ^ 1 << random.randrange(16)
    data = bytearray(value.encode() if isinstance(value, str) else value)
    data[random.randrange(len(data))] ^= 1 << random.randrange(8)
    return bytes(data)
