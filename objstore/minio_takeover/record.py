"""The record that a store was created by an in-place import. See `docs/formats/minio-import.md`."""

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
from objstore.drive_management.startup.catalog_paths import all_directories
from objstore.drive_management.startup.read_only import read_files
from objstore.integrity.store_reader import read_layout
from objstore.model.versioned import RecordCodec
from objstore.operating_system.hung_directories import responding

__all__ = ["ImportRecord", "inspect_store", "load_record", "report_file", "save_record"]

_FOLDER: Final = "minio-import"


class ImportRecord(msgspec.Struct, frozen=True, array_like=True):
    """Written before the first bucket is created. The store serves no client until `finished_at` is set."""

    finished_at: int = 0
    failed: int = 0
    unverified: int = 0
    buckets: tuple[str, ...] = ()
    fingerprints: tuple[int, ...] = ()
    """One for each of MinIO's drives, in any order."""
    stamp: str = ""
    """MinIO's activity stamp when the fingerprints were last compared."""
    is_outdated: bool = False
    """Whether that comparison found a difference."""
    installation: str = ""


_CODEC: Final = RecordCodec(ImportRecord, version=1)


async def load_record(control: ControlStore) -> ImportRecord | None:
    item = await control.get(MINIO_IMPORT_KEY)
    return None if item is None else _CODEC.decode(item.value)


async def save_record(control: ControlStore, record: ImportRecord) -> None:
    await control.put(MINIO_IMPORT_KEY, _CODEC.encode(record))


def inspect_store(directories: Sequence[Path]) -> tuple[ImportRecord | None, set[str]]:
    """Return the record and the bucket names of a store, whether it runs or not. Blocks."""
    directories = all_directories(directories)

    def read() -> tuple[ImportRecord | None, set[str]]:
        if (layout := read_layout(directories)) is None:
            return None, set()
        with closing(ControlReader(layout.control_file)) as reader:
            item = reader.get(MINIO_IMPORT_KEY)
        return None if item is None else _CODEC.decode(item.value), {*layout.buckets.values()}

    return read_files(directories, read)


def report_file(directories: Sequence[Path]) -> Path:
    """Return the path of the report, in whichever order the directories are named. The journal is beside it."""
    directories = responding(directories) or directories
    folders = [one / _FOLDER for one in responding(directories) if os.access(one, os.W_OK)]
    found = [folder for folder in folders if os.access(folder, os.F_OK)]
    return (found or folders or [directories[0] / _FOLDER])[0].absolute() / "report.jsonl"
