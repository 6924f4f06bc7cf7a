"""The mount table of Linux, `/proc/self/mountinfo`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

__all__ = ["MOUNTS", "Mount", "mount_of", "read_mounts"]

MOUNTS: Final = Path("/proc/self/mountinfo")
_ESCAPED: Final = re.compile(r"\\([0-7]{3})")


class Mount(NamedTuple):
    """One entry of the mount table."""

    point: Path
    kind: str = ""
    source: str = ""
    """The directory that is mounted, as a path within its own filesystem: `/`, except for bind mounts and subvolumes."""
    device: str = ""
    """The device number as `major:minor`. Unlike `st_dev`, it is the same for all subvolumes of a btrfs filesystem."""
    origin: str = ""
    """What was mounted, such as a block device, a share or a ZFS dataset."""


def read_mounts(table: Path = MOUNTS) -> dict[Path, Mount]:
    try:
        lines = table.read_text(encoding="utf-8", errors="replace").splitlines()
        return {mount.point: mount for mount in map(_parse, lines)}
    except (OSError, ValueError):
        return {}


def mount_of(directory: Path, mounts: Mapping[Path, Mount]) -> Mount:
    """Return the mount table entry of the filesystem that holds a directory, or a placeholder for `/` if none matches."""
    path = directory.resolve()
    found = (mounts[above] for above in (path, *path.parents) if above in mounts)
    return next(found, Mount(Path("/")))


def _parse(line: str) -> Mount:
    before, _, after = line.partition(" - ")
    _, _, device, source, point, *_ = before.split(" ")
    point = _ESCAPED.sub(lambda found: chr(int(found[1], 8)), point)
    kind, _, rest = after.partition(" ")
    return Mount(Path(point), kind, source, device, rest.partition(" ")[0])
