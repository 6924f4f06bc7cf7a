"""Linked shards in a backup or a restore: names with the same origin share one file, instead of being separate copies.

The folder `origins/` of a drive directory has each linked shard under its origin's name. The filesystem thus serves as the index,
and memory does not grow with the number of shards. A backup keeps the folder, so that the next one finds renamed data.

In a backup without hard links, only that folder has the bytes, and each name is an empty file (`docs/formats/backup.md`).
Callers must not save two names of one origin in the same directory at once.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from itertools import filterfalse
from pathlib import Path
from typing import Final

from objstore.model.system_entries import is_system_entry
from objstore.storage.format import ShardId, directory_name, parse_name
from objstore.storage.layout import SHARDS_NAME, shard_path

__all__ = [
    "ORIGINS_NAME",
    "forget_origins",
    "link_to_sibling",
    "remember_origin",
    "saved_path",
    "saved_shards",
]

ORIGINS_NAME: Final = "origins"


def saved_shards(drive: Path) -> Iterator[ShardId]:
    """Yield the shards in the backup of a drive, except those in folders that cannot be read."""
    for folder, inner, names in os.walk(drive / SHARDS_NAME, followlinks=True):
        inner[:] = filterfalse(is_system_entry, inner)
        for shard_id in filter(None, map(parse_name, names)):
            if shard_path(drive, shard_id).parent == Path(folder):
                yield shard_id


def saved_path(drive: Path, shard_id: ShardId) -> Path:
    """Return the unverified file in which a backup has the bytes of a shard under any name, or else the shard's own path."""
    own = shard_path(drive, shard_id)
    for path in (own, *_siblings(drive, shard_id)):
        with suppress(OSError):
            if path.stat().st_size:
                return path
    return own


def link_to_sibling(drive: Path, shard_id: ShardId, *, is_backup: bool = True) -> bool:
    """Let a shard share a verified file of the same origin in this directory. Return False if there is none."""
    entry, original = _siblings(drive, shard_id)
    path = shard_path(drive, shard_id)
    for sibling in (entry, original):
        try:
            os.link(sibling, path)
        except OSError as error:
            if not is_backup or error.errno in {errno.ENOENT, errno.EMLINK} or not sibling.exists():
                continue
            if sibling is original:
                _move(original, entry)
            path.touch(mode=0o600)
        return True
    return False


def remember_origin(drive: Path, shard_id: ShardId, *, is_backup: bool = True) -> None:
    """Offer a verified shard to `link_to_sibling`, which has just failed for it.

    It replaces an earlier sibling, which must have reached the filesystem's limit of links.
    """
    if shard_id.origin != shard_id:
        path, (entry, _) = shard_path(drive, shard_id), _siblings(drive, shard_id)
        entry.parent.mkdir(parents=True, exist_ok=True)
        entry.unlink(missing_ok=True)
        try:
            os.link(path, entry)
        except OSError:
            if is_backup:
                _move(path, entry)


def forget_origins(drive: Path) -> None:
    with suppress(FileNotFoundError):
        shutil.rmtree(drive / ORIGINS_NAME)


def _siblings(drive: Path, shard_id: ShardId) -> tuple[Path, Path]:
    """Return the path of a shard's origin in the index, and its path as a shard."""
    origin = shard_id.origin
    return drive / ORIGINS_NAME / directory_name(origin) / origin.name, shard_path(drive, origin)


def _move(path: Path, entry: Path) -> None:
    entry.parent.mkdir(parents=True, exist_ok=True)
    path.rename(entry)
    path.touch(mode=0o600)
