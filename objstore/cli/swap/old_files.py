"""MinIO's files in a volume: which they are, whether they have changed, and their removal. Everything here blocks."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Final

import xxhash

from objstore.config.volumes import MINIO_NAME, REMOVING_NAME
from objstore.storage.publish import sync_directory

__all__ = ["begin_removal", "file_hashes", "minio_files", "remove", "walk"]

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


def file_hashes(volume: Path, buckets: Sequence[str]) -> Iterator[int]:
    """Yield the terms whose sum is the fingerprint of a drive. It survives `chown`, and a copy that keeps modification times."""
    volume = volume.absolute()
    for entry in minio_files(volume, buckets):
        name = entry.path.removeprefix(f"{volume}/")
        top, _, rest = name.partition("/")
        if top in buckets or _SETTINGS_FILE.match(rest):
            with suppress(OSError):
                status = entry.stat()
                text = f"{name} {status.st_size} {status.st_mtime_ns // 10**9}"
                yield xxhash.xxh32_intdigest(os.fsencode(text))


def begin_removal(volumes: Iterable[Path]) -> None:
    """Mark the drives as checked, so that an interrupted removal can resume although their fingerprints have changed."""
    for volume in volumes:
        (volume / MINIO_NAME).rename(volume / REMOVING_NAME)
        sync_directory(volume)


def remove(volume: Path, buckets: Sequence[str]) -> None:
    """Remove MinIO's files, and the directories that this leaves empty. Raises `OSError`."""
    for entry in _object_files(volume, buckets):
        Path(entry).unlink()
    for folder in _bucket_folders(volume, buckets):
        for path in chain(map(Path, walk(folder)), [folder]):
            with suppress(OSError):
                path.rmdir()
    shutil.rmtree(volume / REMOVING_NAME)


def _object_files(volume: Path, buckets: Sequence[str]) -> Iterator[os.DirEntry[str]]:
    is_plain = _is_plain(volume)
    for folder in _bucket_folders(volume, buckets):
        yield from (one for one in _files(folder) if is_plain or _ERASURE_FILE.search(one.path))


def _bucket_folders(volume: Path, buckets: Sequence[str]) -> list[Path]:
    return [volume / name for name in buckets if not os.path.islink(volume / name)]  # noqa: PTH114 - never raises


def _files(folder: Path) -> Iterator[os.DirEntry[str]]:
    return (entry for entry in walk(folder) if entry.is_file(follow_symlinks=False))


def _is_plain(volume: Path) -> bool:
    """Return whether the drive has the plain-file layout, in which every file of a bucket is an object."""
    for name in (MINIO_NAME, REMOVING_NAME):
        with suppress(OSError):
            text = (volume / name / "format.json").read_bytes()
            return re.search(rb'"format"\s*:\s*"fs"', text) is not None
    return False
