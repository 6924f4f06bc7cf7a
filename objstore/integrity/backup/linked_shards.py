"""Linked shards in a backup or a restore: names with the same origin become hard links again, instead of separate copies.

While a drive directory is filled, a scratch folder has a link to each linked shard under its origin's name. The filesystem thus
serves as the index, and memory does not grow with the number of shards.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.storage.format import ShardId
from objstore.storage.layout import shard_path

__all__ = ["forget_origins", "link_to_sibling", "remember_origin"]

_ORIGINS_NAME: Final = "origins.part"


def link_to_sibling(drive: Path, shard_id: ShardId) -> bool:
    """Create a shard as a link to a verified file of the same origin in this directory. Return False if there is none."""
    origin = shard_id.origin
    for sibling in (drive / _ORIGINS_NAME / origin.name, shard_path(drive, origin)):
        with suppress(OSError):
            os.link(sibling, shard_path(drive, shard_id))
            return True
    return False


def remember_origin(drive: Path, shard_id: ShardId) -> None:
    """Offer a verified shard to `link_to_sibling`. A failure only costs space.

    It replaces an earlier sibling, which must have reached the filesystem's limit of links.
    """
    if shard_id.origin != shard_id:
        with suppress(OSError):
            (drive / _ORIGINS_NAME).mkdir(exist_ok=True)
            remembered = drive / _ORIGINS_NAME / shard_id.origin.name
            remembered.unlink(missing_ok=True)
            os.link(shard_path(drive, shard_id), remembered)


def forget_origins(drive: Path) -> None:
    with suppress(FileNotFoundError):
        shutil.rmtree(drive / _ORIGINS_NAME)
