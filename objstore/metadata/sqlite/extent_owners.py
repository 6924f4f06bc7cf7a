"""Reverse lookup from extents to the objects that own them, so that damage reports can list object keys instead of files."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.packed_records import unpacked
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from objstore.model.errors import Corrupt
from objstore.model.names import BucketId, DataId, PartitionId
from objstore.model.objects import Body

__all__ = ["Owner", "owners_of"]

PAGE_ROWS: Final = 1_000
_BUCKETS: Final = "SELECT bucket_id, number FROM shards WHERE partition=? ORDER BY bucket_id"
_RECORD: Final = "iif(t.inline_id IS NULL, {}, NULL)"


class Owner(NamedTuple):
    """The object version or open upload that refers to an extent."""

    bucket_id: BucketId
    key: bytes
    version_id: str
    """The ID of the object version that owns the extent; empty if an open multipart upload owns it."""


def owners_of(
    path: Path, partitions: Collection[PartitionId], data_ids: Collection[DataId]
) -> Iterator[tuple[Owner, DataId]]:
    """Yield (owner, data ID) for each object version or upload that refers to one of `data_ids`.

    This scans the given partitions of the catalog file at `path` in full, in short read transactions. It skips damaged
    records, and after a corrupt SQLite page it skips the rest of that partition.
    """
    with closing(open_catalog_reader(path)) as connection:
        for partition in partitions:
            with suppress(apsw.CorruptError, UnicodeDecodeError):
                buckets: list[Any] = connection.execute(_BUCKETS, (partition,)).fetchall()
                for bucket_id, number in buckets:
                    yield from _owners_in(connection, bucket_id, number, data_ids)


def _owners_in(
    connection: apsw.Connection, bucket_id: BucketId, number: int, data_ids: Collection[DataId]
) -> Iterator[tuple[Owner, DataId]]:
    uploads: dict[str, list[DataId]] = {}
    parts = _rows(connection, "parts", "upload_id", _RECORD.format("t.record"), number)
    for upload_id, record in parts:
        with suppress(Corrupt):
            for data_id in _matching_ids(PART_CODEC.decode(record).body, data_ids):
                uploads.setdefault(upload_id, []).append(data_id)
    # Uploads come first, so that one which completes during the scan is not missed.
    for key, upload_id in _rows(connection, "uploads", "key", "t.upload_id", number):
        yield from ((Owner(bucket_id, key, ""), data_id) for data_id in uploads.get(upload_id, ()))
    for table in ("objects", "versions"):
        column = _RECORD.format(unpacked(table, "t"))
        for _, record in _rows(connection, table, "key", column, number):
            with suppress(Corrupt):
                version = VERSION_CODEC.decode(record)
                body, owner = version.body, Owner(bucket_id, version.key, version.version_id)
                found = (
                    uploads.get(body.upload_id, [])
                    if body.upload_id is not None
                    else _matching_ids(body, data_ids)
                )
                yield from ((owner, data_id) for data_id in found)


def _rows(
    connection: apsw.Connection, table: str, key: str, value: str, number: int
) -> Iterator[tuple[Any, Any]]:
    """Yield the key and the value of a bucket's rows, unless the value is NULL. A page ends between two keys."""
    select = f"SELECT t.{key}, {value} FROM {table} t WHERE t.shard=?1"  # noqa: S608 - constants
    start: list[Any] = []
    while True:
        query = f"{select}{f' AND t.{key}>=?2' if start else ''} ORDER BY t.{key}"
        row: Any
        with closing(connection.execute(query, (number, *start))) as cursor:
            keys = start
            for count, row in enumerate(cursor):
                if count >= PAGE_ROWS and _ascends(*start, *keys, row[0]) and keys != [row[0]]:
                    start = [row[0]]
                    break
                keys = [row[0]]
                if row[1] is not None:
                    yield row
            else:
                return


def _ascends(*keys: Any) -> bool:
    """Damage can change a key, and a page that started at it could repeat earlier rows forever."""
    return len(set(map(type, keys))) == 1 and all(a <= b for a, b in pairwise(keys))


def _matching_ids(body: Body | None, data_ids: Collection[DataId]) -> list[DataId]:
    extent = body and body.extent
    return [extent.data_id] if extent and extent.data_id in data_ids else []
