"""Detection of ephemeral data directories: container layers, anonymous volumes and in-memory filesystems.

Data in such a directory is lost when the container is replaced, as it is in an upgrade. The server warns at every startup but
still starts, because tests and CI services use ephemeral storage deliberately. If the operator sets `store_id`, startup fails
when that store is not found, instead of creating an empty one.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.mounts import MOUNTS, Mount, mount_of, read_mounts

__all__ = ["ephemeral_directories"]

_LAYERS: Final = frozenset({"overlay", "aufs", "fuse.fuse-overlayfs"})
"""The filesystem types that container runtimes use for a container's writable layer."""
_IN_MEMORY: Final = frozenset({"tmpfs", "ramfs"})

_NAMELESS_VOLUME: Final = re.compile(r"/volumes/[0-9a-f]{64}/_data(/|$)")
"""Matches the path of an anonymous volume, which Docker and Podman create if nothing is mounted at an image's `VOLUME`."""


def ephemeral_directories(directories: Sequence[Path], mounts: Path = MOUNTS) -> dict[Path, str]:
    """Map each directory on ephemeral storage, such as tmpfs, to a warning. Return {} if the mount table cannot be read."""
    found = read_mounts(mounts)
    reasons = {path: _why(mount_of(path, found)) for path in directories}
    return {path: why for path, why in reasons.items() if why}


def _why(mount: Mount) -> str:
    if mount.point == Path("/") and mount.kind in _LAYERS:
        return "is inside this container and is deleted with it: mount a volume there"
    if _NAMELESS_VOLUME.search(mount.source):
        return "is an anonymous volume, which the next container does not get: mount a named volume"
    if mount.kind in _IN_MEMORY:
        return "is in memory and is lost when the machine or container stops"
    return ""
