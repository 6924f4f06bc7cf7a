"""The control store's record that a takeover has created the store. See `docs/formats/minio-import.md`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from objstore.cluster.control.keys import MINIO_IMPORT_KEY
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import ControlStore
from objstore.config.volumes import IMPORT_NAME
from objstore.drive_management.startup.catalog_paths import all_directories
from objstore.drive_management.startup.read_only import read_files
from objstore.integrity.store_reader import read_layout
from objstore.model.versioned import RecordCodec
from objstore.operating_system.hung_directories import responding

__all__ = ["ImportRecord", "inspect_store", "load_record", "report_file", "save_record"]


class ImportRecord(msgspec.Struct, frozen=True, array_like=True):
    """Written before the first bucket is created. The store serves no client until `finished_at` is set."""

    finished_at: int = 0
    """The time at which the import finished, or 0 before."""
    failed: int = 0
    """The number of failures that the operator accepted."""
    unverified: int = 0
    """The number of versions for which MinIO had no digest."""
    buckets: tuple[str, ...] = ()
    """The names of MinIO's buckets."""
    fingerprints: tuple[int, ...] = ()
    """One for each of MinIO's drives, in any order."""
    stamp: str = ""
    """MinIO's activity stamp when the fingerprints were last compared."""
    is_outdated: bool = False
    """Whether that comparison found a difference."""
    installation: str = ""
    """The ID of the MinIO installation."""


_CODEC: Final = RecordCodec(ImportRecord, version=1)


async def load_record(control: ControlStore) -> ImportRecord | None:
    """Return the import record of an open store, or None if no import has created the store."""
    item = await control.get(MINIO_IMPORT_KEY)
    return None if item is None else _CODEC.decode(item.value)


async def save_record(control: ControlStore, record: ImportRecord) -> None:
    await control.put(MINIO_IMPORT_KEY, _CODEC.encode(record))


def inspect_store(directories: Sequence[Path]) -> tuple[ImportRecord | None, set[str]]:
    """Read the import record and the bucket names from the files of a store, whether its server runs or not. Blocks.

    The record is None if there is no store, or if no import has created it.
    """
    store_directories = all_directories(directories)

    def read() -> tuple[ImportRecord | None, set[str]]:
        layout = read_layout(store_directories)
        if layout is None:
            return None, set()
        with closing(ControlReader(layout.control_file)) as reader:
            item = reader.get(MINIO_IMPORT_KEY)
        record = None if item is None else _CODEC.decode(item.value)
        return record, set(layout.buckets.values())

    return read_files(store_directories, read)


def report_file(directories: Sequence[Path]) -> Path:
    """Return the path of the importer's report, which is in one of the data directories. The importer's journal is beside it."""
    return _importer_folder(directories).absolute() / "report.jsonl"


def _importer_folder(directories: Sequence[Path]) -> Path:
    """Return the importer's existing folder, in whichever order the directories are named, or else the place for a new one."""
    usable = responding(directories)
    folders = [directory / IMPORT_NAME for directory in usable if os.access(directory, os.W_OK)]
    for folder in folders:
        if os.access(folder, os.F_OK):
            return folder
    if folders:
        return folders[0]
    return (usable or directories)[0] / IMPORT_NAME
