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
from objstore.minio_takeover.minio_files import compared_files
from objstore.model.errors import ObjstoreError
from objstore.model.names import NULL_VERSION, BucketId, DriveId, ObjectKey, PartitionId

__all__ = ["first_file_not_in_store"]


def first_file_not_in_store(
    volume: Path, buckets: Sequence[str], directories: Sequence[Path]
) -> Path | None:
    """Return a plain file whose content does not match the ETag of its object in the store, or None if all match.

    A plain file holds an object's bytes as they are, not in MinIO's erasure format.
    A file also fails to match if a client has since replaced or deleted its object, or if the ETag is no MD5 digest.
    """
    return read_files(directories, partial(_compare, volume, buckets, directories))


def _compare(volume: Path, buckets: Sequence[str], directories: Sequence[Path]) -> Path | None:
    """Open the store's catalog, and return the first plain file that does not match its object, or None if all match."""
    layout = read_layout(directories)
    bucket_ids: dict[str, BucketId] = {}
    if layout is not None:
        bucket_ids = {name: bucket_id for bucket_id, name in layout.buckets.items()}
    files = PlainFiles(volume)
    unmatched = None
    with ExitStack() as stack:
        readers = _open_catalog_readers(directories, stack)
        for name, _ in compared_files(volume, buckets):
            bucket, _, path = name.partition("/")
            if bucket == MINIO_NAME:
                continue
            key = ObjectKey(os.fsencode(path))
            stored_etag = _stored_etag(readers, bucket_ids.get(bucket), key)
            if stored_etag is None or stored_etag not in _etags_of_file(files, bucket, key):
                unmatched = volume / name
                break
    require_unchanged()  # If a server has opened the store meanwhile, `read_files` repeats the comparison.
    return unmatched


def _open_catalog_readers(
    directories: Sequence[Path], stack: ExitStack
) -> dict[PartitionId, CatalogReader]:
    """Open the catalog files of a store until `stack` closes, and return the reader for each partition."""
    drives = {DriveId(str(directory)): directory for directory in directories}
    readers = {}
    for walk in catalog_walks(drives):
        reader = stack.enter_context(closing(CatalogReader(walk.path)))
        for partition in walk.partitions:
            readers[partition] = reader
    return readers


def _stored_etag(
    readers: dict[PartitionId, CatalogReader], bucket_id: BucketId | None, key: ObjectKey
) -> str | None:
    """Return the ETag of an imported object, or None if the store lacks the bucket or the object, or cannot read it."""
    if bucket_id is None or not readers:
        return None
    # A bucket of a standalone store has one partition, and the plain layout has no versioning.
    partition = partition_of(bucket_id, 1, key)
    reader = readers[partition]
    try:
        _, version = reader.find(bucket_id, partition, key, NULL_VERSION, with_data=False)
    except (ObjstoreError, apsw.Error):
        return None
    return None if version is None else version.etag


def _etags_of_file(files: PlainFiles, bucket: str, key: bytes) -> tuple[str, ...]:
    """Return the two ETags that a file's content can have, or none if it cannot be read.

    The first is that of a single upload. The second is that of a multipart upload with the parts that MinIO has recorded.
    """
    record = next(files.versions(bucket, key), None)
    if not isinstance(record, Record) or record.data is None:
        return ()
    content_md5 = hashlib.md5(usedforsecurity=False)
    md5_of_part_digests = hashlib.md5(usedforsecurity=False)
    try:
        for part in record.parts:
            part_md5 = hashlib.md5(usedforsecurity=False)
            for chunk in record.data.read(part, checks_hashes=False):
                content_md5.update(chunk)
                part_md5.update(chunk)
            md5_of_part_digests.update(part_md5.digest())
    except ItemError:
        return ()
    multipart_etag = f"{md5_of_part_digests.hexdigest()}-{len(record.parts)}"
    return content_md5.hexdigest(), multipart_etag
