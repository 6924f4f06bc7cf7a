"""Reverse lookup from extents to the objects that own them, so that damage reports can list object keys instead of files."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.packed_records import unpacked
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from objstore.model.errors import Corrupt
from objstore.model.names import BucketId, DataId, PartitionId
from objstore.model.objects import Body, ExtentBody, PartsBody

__all__ = ["Owner", "owners_of"]

_ROWS: Final = (
    "FROM {} t JOIN shards s ON s.number=t.shard WHERE s.partition=? AND t.inline_id IS NULL"
)
_PARTS: Final = f"SELECT t.upload_id, t.record {_ROWS.format('parts')}"
_VERSIONS: Final = tuple(
    f"SELECT s.bucket_id, {unpacked(table, 't')} {_ROWS.format(table)} ORDER BY s.bucket_id, t.key"
    for table in ("objects", "versions")
)
_UPLOADS: Final = "SELECT s.bucket_id, t.key, t.upload_id FROM uploads t JOIN shards s ON s.number=t.shard WHERE s.partition=?"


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

    This scans the given partitions of the catalog file at `path` in full. It skips damaged records, and after a corrupt SQLite
    page it skips the rest of that partition.
    """
    with closing(open_catalog_reader(path)) as connection:
        for partition in partitions:
            with suppress(apsw.CorruptError, UnicodeDecodeError):
                yield from _owners_in(connection, partition, data_ids)


def _owners_in(
    connection: apsw.Connection, partition: PartitionId, data_ids: Collection[DataId]
) -> Iterator[tuple[Owner, DataId]]:
    row: Any
    uploads: dict[str, list[DataId]] = {}
    for row in connection.execute(_PARTS, (partition,)):
        with suppress(Corrupt):
            for data_id in _matching_ids(PART_CODEC.decode(row[1]).body, data_ids):
                uploads.setdefault(row[0], []).append(data_id)
    for statement in _VERSIONS:
        for row in connection.execute(statement, (partition,)):
            with suppress(Corrupt):
                version = VERSION_CODEC.decode(row[1])
                body, owner = version.body, Owner(row[0], version.key, version.version_id)
                found = (
                    uploads.get(body.upload_id, [])
                    if isinstance(body, PartsBody)
                    else _matching_ids(body, data_ids)
                )
                yield from ((owner, data_id) for data_id in found)
    for row in connection.execute(_UPLOADS, (partition,)):
        yield from ((Owner(row[0], row[1], ""), data_id) for data_id in uploads.get(row[2], ()))


def _matching_ids(body: Body | None, data_ids: Collection[DataId]) -> list[DataId]:
    return (
        [body.extent.data_id]
        if isinstance(body, ExtentBody) and body.extent.data_id in data_ids
        else []
    )
