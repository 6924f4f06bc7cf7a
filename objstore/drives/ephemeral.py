"""Detection of ephemeral data directories: container layers, anonymous volumes and in-memory filesystems.

An upgrade creates a new container, and a store in such a directory is lost. The server warns at every startup but still starts,
because tests and CI services use ephemeral storage deliberately. With `store_id` set, a startup that does not find its store
fails.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

__all__ = ["ephemeral_directories"]

_MOUNTS: Final = Path("/proc/self/mountinfo")
_LAYERS: Final = frozenset({"overlay", "aufs", "fuse.fuse-overlayfs"})
"""Filesystems that container engines make for a container."""
_IN_MEMORY: Final = frozenset({"tmpfs", "ramfs"})

_ESCAPED: Final = re.compile(r"\\([0-7]{3})")
_NAMELESS_VOLUME: Final = re.compile(r"/volumes/[0-9a-f]{64}/_data(/|$)")
"""Where Docker and Podman keep what an image declares as `VOLUME` and nobody mounted anything on."""


class _Mount(NamedTuple):
    kind: str
    source: str
    """The folder of the filesystem that is mounted."""


def ephemeral_directories(directories: Sequence[Path], mounts: Path = _MOUNTS) -> dict[Path, str]:
    """Return the directories whose data will not last, and why; none where nobody can say."""
    try:
        found = dict(map(_read, mounts.read_text(encoding="utf-8", errors="replace").splitlines()))
    except (OSError, ValueError):
        return {}
    told = {path: _why(path.resolve(), found) for path in directories}
    return {path: why for path, why in told.items() if why}


def _why(path: Path, mounts: Mapping[Path, _Mount]) -> str:
    where = next((above for above in (path, *path.parents) if above in mounts), Path("/"))
    mount = mounts.get(where, _Mount("", ""))
    if where == Path("/") and mount.kind in _LAYERS:
        return "is part of this container and ends with it: mount a volume there"
    if _NAMELESS_VOLUME.search(mount.source):
        return "is a volume without a name, which the next container does not get: mount one with a name"
    if mount.kind in _IN_MEMORY:
        return "is in memory and ends with the machine, or its container"
    return ""


def _read(line: str) -> tuple[Path, _Mount]:
    """Return where a filesystem is mounted, and what it is (proc(5))."""
    before, _, after = line.partition(" - ")
    _, _, _, source, where, *_ = before.split(" ")
    where = _ESCAPED.sub(lambda found: chr(int(found[1], 8)), where)
    return Path(where), _Mount(after.split(" ")[0], source)
