"""The estimate of the disk space that the import of MinIO's data needs."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator
from math import ceil
from pathlib import Path
from typing import Final

from objstore.config.settings import Settings, StorageSettings
from objstore.config.volumes import volume_of
from objstore.drive_management.startup.plan import REPLICATED_MIN
from objstore.minio_takeover.minio_files import walk
from objstore.model.limits import INLINE_BYTES_REPLICATED, KIB
from objstore.model.sizes import format_size
from objstore.model.startup import StartupError
from objstore.replication.scheme import Schemes, scheme_for
from objstore.storage.free_space_reserve import usage_of

__all__ = ["needed_bytes", "require_space"]

_PAGE_BYTES: Final = 4 * KIB
"""A filesystem rounds each shard file up to this size."""
_ROW_BYTES: Final = 512
"""The size of one version in one catalog replica, or in the importer's journal."""
_DRIVES_FOR_FIVE_REPLICAS: Final = 6
"""A store with at least this many drives has five catalog replicas instead of three."""


def needed_bytes(settings: Settings, sizes: Iterable[int]) -> Iterator[int]:
    """Yield numbers whose sum is the space that the import of versions with these sizes still needs on all drives. Blocks.

    Each version yields its size with redundancy. Each file of an earlier attempt then yields its size as a negative number.
    """
    storage = settings.storage
    drives_count = len(storage.dirs)
    schemes = Schemes.of(scheme_for(drives_count, storage.initial_tolerance))
    replicas = _catalog_replicas(drives_count)
    inline_bytes_max = storage.inline_bytes_max
    if drives_count >= REPLICATED_MIN:
        inline_bytes_max = storage.inline_limit_bytes or INLINE_BYTES_REPLICATED
    metadata_bytes = (replicas + 1) * _ROW_BYTES  # The journal has one more row.

    for size in sizes:
        if size <= inline_bytes_max:  # Every catalog replica has the data.
            yield metadata_bytes + size * replicas
        else:
            scheme = schemes.for_size(size, is_reduced=settings.s3.is_reduced)
            shard_bytes = ceil(size / scheme.k / _PAGE_BYTES) * _PAGE_BYTES
            yield metadata_bytes + scheme.width * shard_bytes

    for directory in storage.dirs:
        for entry in walk(directory):
            if entry.is_file():
                yield -entry.stat().st_size


def _catalog_replicas(drives_count: int) -> int:
    """Return the number of catalog replicas in a standalone store with this many drives."""
    if drives_count < REPLICATED_MIN:
        return 1
    return 5 if drives_count >= _DRIVES_FOR_FIVE_REPLICAS else 3


def require_space(settings: Settings, needed: int) -> None:
    """Raise `StartupError` unless the drives can take `needed` bytes in equal shares, and each filesystem keeps its reserve."""
    storage = settings.storage
    causes = []
    for drives in _drives_by_filesystem(storage):
        usage = usage_of(drives[0], storage.reserve_bytes or None)
        share_bytes = max(needed, 0) * len(drives) // len(storage.dirs)
        if share_bytes + usage.reserve_bytes > usage.free_bytes:
            causes.append(
                f"not enough free space to import MinIO's data: the filesystem of {drives[0]} needs {format_size(share_bytes)} "
                f"and a reserve of {format_size(usage.reserve_bytes)}, but has {format_size(usage.free_bytes)} free"
            )
    if causes:
        directories = " and at ".join(map(str, storage.dirs))
        raise StartupError(
            *causes,
            next_step=f"enlarge the volumes, or mount a second, empty volume at {directories}, or make that a symbolic link to "
            "an empty directory with enough space, and start again. For text and logs, OBJSTORE_COMPRESSION=on can be enough",
        )


def _drives_by_filesystem(storage: StorageSettings) -> list[list[Path]]:
    """Group the data directories by filesystem. One that has not been created yet is represented by its volume."""
    by_device = defaultdict[int, list[Path]](list)
    for directory in storage.dirs:
        path = directory if os.access(directory, os.F_OK) else volume_of(directory)
        if os.path.isdir(path):  # noqa: PTH112 - never raises
            by_device[path.stat().st_dev].append(path)
    return list(by_device.values())
