"""The estimate of the disk space that an in-place import needs."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator
from math import ceil
from pathlib import Path
from typing import Final

from objstore.config.settings import Settings
from objstore.config.volumes import volume_of
from objstore.drive_management.startup.plan import REPLICATED_MIN
from objstore.minio_takeover.old_files import walk
from objstore.model.limits import INLINE_BYTES_REPLICATED, KIB
from objstore.model.sizes import format_size
from objstore.model.startup import StartupError
from objstore.replication.scheme import Schemes, scheme_for
from objstore.storage.headroom import usage_of

__all__ = ["needed_bytes", "require_space"]

_PAGE_BYTES: Final = 4 * KIB
_ROW_BYTES: Final = 512
"""A version in one catalog replica, or in the journal."""
_FIVE_REPLICAS_MIN: Final = 6


def needed_bytes(settings: Settings, sizes: Iterable[int]) -> Iterator[int]:
    """Yield what each version takes on all drives, and then, as negative numbers, what an earlier attempt has stored. Blocks."""
    storage, count = settings.storage, len(settings.storage.dirs)
    schemes = Schemes.of(scheme_for(count, storage.initial_tolerance))
    replicas, inline_max = 1, storage.inline_bytes_max
    if count >= REPLICATED_MIN:
        replicas = 5 if count >= _FIVE_REPLICAS_MIN else 3
        inline_max = storage.inline_limit_bytes or INLINE_BYTES_REPLICATED
    for size in sizes:
        scheme = schemes.for_size(size, is_reduced=settings.s3.is_reduced)
        shards = scheme.width * ceil(size / scheme.k / _PAGE_BYTES) * _PAGE_BYTES
        yield (replicas + 1) * _ROW_BYTES + (size * replicas if size <= inline_max else shards)
    for directory in storage.dirs:
        yield from (-entry.stat().st_size for entry in walk(directory) if entry.is_file())


def require_space(settings: Settings, needed: int) -> None:
    """Raise `StartupError` unless each filesystem can take the shares of its drives, and keep its reserve."""
    storage, causes = settings.storage, []
    filesystems = defaultdict[int, list[Path]](list)
    places = (one if os.access(one, os.F_OK) else volume_of(one) for one in storage.dirs)
    for volume in filter(os.path.isdir, places):
        filesystems[volume.stat().st_dev].append(volume)
    for volumes in filesystems.values():
        usage = usage_of(volumes[0], storage.reserve_bytes or None)
        share = max(needed, 0) * len(volumes) // len(storage.dirs)
        if share + usage.reserve_bytes > usage.free_bytes:
            causes.append(
                f"not enough free space to import MinIO's data: the filesystem of {volumes[0]} needs {format_size(share)} "
                f"and a reserve of {format_size(usage.reserve_bytes)}, but has {format_size(usage.free_bytes)} free"
            )
    if causes:
        places_text = " and at ".join(map(str, storage.dirs))
        raise StartupError(
            *causes,
            next_step=f"enlarge the volumes, or mount a second, empty volume at {places_text}, or make that a symbolic link to "
            "an empty directory with enough space, and start again. For text and logs, OBJSTORE_COMPRESSION=on can be enough",
        )
