"""MinIO's files in a volume: which they are, and their hashes. Everything here blocks.

MinIO has two layouts. In the erasure format, an object is an `xl.meta` file and its shards. In the plain layout, it is one
ordinary file, and every file in a bucket's directory is an object.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import xxhash

from objstore.config.volumes import MINIO_NAME, REMOVING_NAME

__all__ = [
    "CHUNK_BYTES",
    "bucket_folders",
    "compared_files",
    "content_hashes",
    "file_hash",
    "is_plain",
    "minio_files",
    "walk",
]

CHUNK_BYTES: Final = 128 * 1024
"""Files are read in blocks of this size. The stored digest of plain files depends on it, so it must not change."""
_ERASURE_FILE: Final = re.compile(r"/(xl\.meta(\.bkp)?|[0-9a-f-]{36}/part\.\d+(\.meta)?)$")
"""The end of the path of an object's metadata or shard, in the erasure format."""
_SETTINGS_FILE: Final = re.compile(
    r"config/iam/(?!format\.json|sts/)|buckets/[^./][^/]*/(\.metadata\.bin|.*/fs\.json$)"
)
"""Identities and bucket configurations. MinIO rewrites its other system files without a client's request."""


def walk(folder: Path | str) -> Iterator[os.DirEntry[str]]:
    """Yield the readable entries of a tree, each directory after its contents. Links in it are not followed."""
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from walk(entry.path)
            yield entry


def minio_files(volume: Path, buckets: Sequence[str]) -> Iterator[os.DirEntry[str]]:
    """Yield MinIO's object files in these buckets, and all files in its system directory, even if a cleanup has renamed that."""
    yield from _object_files(volume, buckets)
    for system_directory in (MINIO_NAME, REMOVING_NAME):
        yield from _regular_files(volume / system_directory)


def compared_files(volume: Path, buckets: Sequence[str]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the relative path and the status of each file that a drive's fingerprint covers: objects, identities and settings.

    A path in the system directory always starts with `.minio.sys`, so that a cleanup's rename does not change the fingerprint.
    """
    volume = volume.absolute()
    for entry in minio_files(volume, buckets):
        folder, _, subpath = entry.path.removeprefix(f"{volume}/").partition("/")
        if folder in buckets:
            name = f"{folder}/{subpath}"
        elif _SETTINGS_FILE.match(subpath):
            name = f"{MINIO_NAME}/{subpath}"
        else:
            continue
        with suppress(OSError):
            yield name, entry.stat()


def file_hash(name: str, status: os.stat_result) -> int:
    """Return the hash of a file's path, size and modification time. The sum of these hashes is the fingerprint of a drive.

    It survives `chown`, and a copy that keeps modification times to the second.
    """
    modified_s = status.st_mtime_ns // 10**9
    return xxhash.xxh32_intdigest(os.fsencode(f"{name} {status.st_size} {modified_s}"))


def content_hashes(volume: Path, buckets: Sequence[str]) -> Iterator[int]:
    """Yield a hash for each block of each plain object file, or nothing for a drive in the erasure format.

    Their sum detects edits by other programs that keep a file's size and date. Each hash is seeded with the one before it, and
    a file's first hash with its path, so the sum also changes if blocks or files trade places.
    """
    if not is_plain(volume):
        return
    for entry in _object_files(volume, buckets):
        path = Path(entry)
        running_hash = xxhash.xxh32_intdigest(bytes(path.relative_to(volume)))
        with suppress(OSError), path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                running_hash = xxhash.xxh32_intdigest(chunk, running_hash)
                yield running_hash


def bucket_folders(volume: Path, buckets: Sequence[str]) -> list[Path]:
    """Return the directories of these buckets in a volume, except those that are symbolic links."""
    return [volume / name for name in buckets if not os.path.islink(volume / name)]  # noqa: PTH114 - never raises


def is_plain(volume: Path) -> bool:
    """Return whether the drive has the plain layout, in which every file of a bucket is an object. False if that is unknown."""
    for system_directory in (MINIO_NAME, REMOVING_NAME):
        with suppress(OSError):
            content = (volume / system_directory / "format.json").read_bytes()
            return re.search(rb'"format"\s*:\s*"fs"', content) is not None
    return False


def _object_files(volume: Path, buckets: Sequence[str]) -> Iterator[os.DirEntry[str]]:
    """Yield the files that hold MinIO's objects. On a drive in the erasure format, files of other programs are left out."""
    is_every_file_an_object = is_plain(volume)
    for folder in bucket_folders(volume, buckets):
        for entry in _regular_files(folder):
            if is_every_file_an_object or _ERASURE_FILE.search(entry.path):
                yield entry


def _regular_files(folder: Path) -> Iterator[os.DirEntry[str]]:
    """Yield the regular files in a tree, without directories and symbolic links."""
    return (entry for entry in walk(folder) if entry.is_file(follow_symlinks=False))
