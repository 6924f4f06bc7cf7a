"""The comparison of MinIO's plain files with the store, for a cleanup that has no digest of what was imported. Blocks."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import apsw

from objstore.config.volumes import MINIO_NAME
from objstore.drive_management.startup.read_only import read_files, require_unchanged
from objstore.importer.minio.layout import Record
from objstore.importer.minio.plain import PlainFiles
from objstore.importer.records import ItemError
from objstore.integrity.store_reader import catalog_walks, read_layout
from objstore.metadata.partitioning import partition_of
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.minio_takeover.old_files import compared_files
from objstore.model.errors import ObjstoreError
from objstore.model.names import NULL_VERSION, BucketId, DriveId, ObjectKey, PartitionId

__all__ = ["first_file_not_in_store"]


def first_file_not_in_store(
    volume: Path, buckets: Sequence[str], directories: Sequence[Path]
) -> Path | None:
    """Return a plain file whose content does not match the ETag of its object in the store, or None if all match.

    An object that a client has since replaced or deleted proves nothing, and neither does an ETag that is no MD5 digest.
    """
    return read_files(directories, partial(_compare, volume, buckets, directories))


def _compare(volume: Path, buckets: Sequence[str], directories: Sequence[Path]) -> Path | None:
    layout = read_layout(directories)
    bucket_ids = {name: bucket_id for bucket_id, name in layout.buckets.items()} if layout else {}
    files, unmatched = PlainFiles(volume), None
    with ExitStack() as stack:
        readers: dict[PartitionId, CatalogReader] = {}
        for walk in catalog_walks({DriveId(str(one)): one for one in directories}):
            reader = stack.enter_context(closing(CatalogReader(walk.path)))
            readers |= dict.fromkeys(walk.partitions, reader)
        for name, _ in compared_files(volume, buckets):
            bucket, _, path = name.partition("/")
            if bucket == MINIO_NAME:
                continue
            key = ObjectKey(os.fsencode(path))
            stored = _stored_etag(readers, bucket_ids.get(bucket), key)
            if stored is None or stored not in _etags_of_file(files, bucket, key):
                unmatched = volume / name
                break
    require_unchanged()
    return unmatched


def _stored_etag(
    readers: dict[PartitionId, CatalogReader], bucket_id: BucketId | None, key: ObjectKey
) -> str | None:
    """The plain-file layout has no versioning, and a bucket of a standalone store has one partition."""
    if bucket_id is None or not readers:
        return None
    partition = partition_of(bucket_id, 1, key)
    try:
        _, found = readers[partition].find(bucket_id, partition, key, NULL_VERSION, with_data=False)
    except (ObjstoreError, apsw.Error):
        return None
    return None if found is None else found.etag


def _etags_of_file(files: PlainFiles, bucket: str, key: bytes) -> tuple[str, ...]:
    """Return the ETags that the file's content has as one body and as MinIO's parts, or none if it cannot be read."""
    record = next(files.versions(bucket, key), None)
    if not isinstance(record, Record) or record.data is None:
        return ()
    whole, of_parts = hashlib.md5(usedforsecurity=False), hashlib.md5(usedforsecurity=False)
    try:
        for part in record.parts:
            of_part = hashlib.md5(usedforsecurity=False)
            for chunk in record.data.read(part, checks_hashes=False):
                whole.update(chunk)
                of_part.update(chunk)
            of_parts.update(of_part.digest())
    except ItemError:
        return ()
    return whole.hexdigest(), f"{of_parts.hexdigest()}-{len(record.parts)}"
