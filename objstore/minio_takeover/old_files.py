"""MinIO's files in a volume: which they are, and their fingerprint. Everything here blocks."""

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
_ERASURE_FILE: Final = re.compile(r"/(xl\.meta(\.bkp)?|[0-9a-f-]{36}/part\.\d+(\.meta)?)$")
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
    yield from _object_files(volume, buckets)
    for name in (MINIO_NAME, REMOVING_NAME):
        yield from _files(volume / name)


def compared_files(volume: Path, buckets: Sequence[str]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the relative paths of the files that a fingerprint covers, with their status."""
    volume = volume.absolute()
    for entry in minio_files(volume, buckets):
        top, _, rest = entry.path.removeprefix(f"{volume}/").partition("/")
        if top in buckets or _SETTINGS_FILE.match(rest):
            with suppress(OSError):
                yield f"{top if top in buckets else MINIO_NAME}/{rest}", entry.stat()


def file_hash(name: str, status: os.stat_result) -> int:
    """Return a term of the fingerprint of a drive. It survives `chown`, and a copy that keeps modification times."""
    text = f"{name} {status.st_size} {status.st_mtime_ns // 10**9}"
    return xxhash.xxh32_intdigest(os.fsencode(text))


def content_hashes(volume: Path, buckets: Sequence[str]) -> Iterator[int]:
    """Yield the terms of a digest of plain files, which other programs can edit without changing their size or date."""
    for entry in _object_files(volume, buckets) if is_plain(volume) else ():
        term = xxhash.xxh32_intdigest(bytes(Path(entry).relative_to(volume)))
        with suppress(OSError), Path(entry).open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield (term := xxhash.xxh32_intdigest(chunk, term))


def _object_files(volume: Path, buckets: Sequence[str]) -> Iterator[os.DirEntry[str]]:
    takes_all = is_plain(volume)
    for folder in bucket_folders(volume, buckets):
        yield from (one for one in _files(folder) if takes_all or _ERASURE_FILE.search(one.path))


def bucket_folders(volume: Path, buckets: Sequence[str]) -> list[Path]:
    return [volume / name for name in buckets if not os.path.islink(volume / name)]  # noqa: PTH114 - never raises


def _files(folder: Path) -> Iterator[os.DirEntry[str]]:
    return (entry for entry in walk(folder) if entry.is_file(follow_symlinks=False))


def is_plain(volume: Path) -> bool:
    """Return whether the drive has the plain-file layout, in which every file of a bucket is an object."""
    for name in (MINIO_NAME, REMOVING_NAME):
        with suppress(OSError):
            text = (volume / name / "format.json").read_bytes()
            return re.search(rb'"format"\s*:\s*"fs"', text) is not None
    return False
