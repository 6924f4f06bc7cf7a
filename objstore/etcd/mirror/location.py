"""The directories in which a starting node finds its etcd mirror and its etcd member. No position in the list is special."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from objstore.drive_management.startup.control_mirror import (
    FOLDER,
    StoredMirror,
    has_intact_mirror,
    mirror_in,
)
from objstore.drive_management.startup.labels import read_labels
from objstore.etcd.member.files import has_member_data, read_fence
from objstore.model.errors import DriveUnavailable
from objstore.model.names import NodeId
from objstore.operating_system.hung_directories import attempt
from objstore.storage.layout import read_identity
from objstore.storage.node_mark import read_node

__all__ = ["ETCD_FOLDER", "ControlLocation", "has_member", "locate_control", "unless_hung"]

T = TypeVar("T")

ETCD_FOLDER: Final = Path(FOLDER, "etcd")


class ControlLocation(NamedTuple):
    """`mirror` and `member` may be the same data directory. Both are None for a gateway."""

    mirror: Path | None = None
    """None if no directory is known to be a drive of this node. The mirror then begins in a temporary folder."""
    member: Path | None = None
    directories: Sequence[Path] = ()
    node: NodeId = NodeId("")
    drive_ids: tuple[str, ...] = ()

    def drives(self) -> list[Path]:
        """Return the directories that hold a working drive of this node now. Blocks."""
        return [each for each in self.directories if _owner(each) in {self.node, ""}]

    def fence(self) -> int:
        """Return the number of the last rebuild of etcd in which this node took part. Blocks."""
        return max(
            (
                unless_hung(read_fence, directory / ETCD_FOLDER, default=0)
                for directory in [*self.drives(), self.member]
                if directory
            ),
            default=0,
        )


def unless_hung(read: Callable[[Path], T], path: Path, *, default: T) -> T:
    """Read from a drive during the start. Return `default` if it hangs. Blocks."""
    with suppress(TimeoutError):
        return attempt(path, partial(read, path))
    return default


def has_member(directory: Path) -> bool:
    """Return whether a data directory holds the data of an etcd member. Blocks."""
    with suppress(OSError):
        return has_member_data(directory / ETCD_FOLDER)
    return False


def locate_control(directories: Sequence[Path], node: NodeId) -> ControlLocation:
    """Return the directory with the best mirror (newest, then intact), and the one for the etcd member. Changes nothing; blocks.

    An empty directory may be a mount point without its drive. Only the bootstrap of a new cluster writes etcd's data there.
    """
    # The opened drives have absolute paths, and another spelling would count as another directory.
    directories = [directory.absolute() for directory in directories]
    owners = {directory: _owner(directory) for directory in directories}
    own = [directory for directory, owner in owners.items() if owner in {node, ""}]
    blank = [directory for directory, owner in owners.items() if owner is None]
    usable = own or [at for at in blank if unless_hung(os.path.isdir, at / FOLDER, default=False)]
    if not usable:
        return ControlLocation(None, next(iter(blank), None))
    ages = {at: unless_hung(mirror_in, at, default=StoredMirror()) for at in usable}
    member = max(usable, key=lambda at: (unless_hung(has_member, at, default=False), ages[at]))
    ids = tuple(label.drive for label in read_labels(own).values())
    newest = [at for at in dict.fromkeys([member, *usable]) if ages[at] == max(ages.values())]
    intact = (at for at in newest if unless_hung(has_intact_mirror, at, default=False))
    return ControlLocation(next(intact, newest[0]), member, directories, node, ids)


def _owner(directory: Path) -> str | None:
    """Return the node mark of a drive, None for a directory without a drive, and "?" for one that cannot be written."""
    with suppress(TimeoutError):
        return attempt(directory, partial(_read_owner, directory))
    return "?"


def _read_owner(directory: Path) -> str | None:
    try:
        if (identity := read_identity(directory, is_shared=True)) is None:
            return None
    except DriveUnavailable:
        return "?"
    return read_node(directory, identity.cluster_id) if os.access(directory, os.W_OK) else "?"
