"""The directories in which a starting node finds its etcd mirror and its etcd member. No position in the list is special."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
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
_UNUSABLE: Final = "?"
"""Stands for the owner of a drive that hangs or cannot be written. It matches no node ID."""


class ControlLocation(NamedTuple):
    """The data directories of a node's mirror and etcd member. They may be the same, and both are None for a gateway."""

    mirror: Path | None = None
    """None if no directory is known to be a drive of this node. The mirror then begins in a temporary folder."""
    member: Path | None = None
    directories: Sequence[Path] = ()
    node: NodeId = NodeId("")
    drive_ids: tuple[str, ...] = ()

    def drives(self) -> list[Path]:
        """Return the directories that hold a working drive of this node now. Blocks."""
        return [path for path in self.directories if _owner(path) in {self.node, ""}]

    def fence(self) -> int:
        """Return the number of the last rebuild of etcd in which this node took part, or 0. Blocks."""
        directories = self.drives()
        if self.member is not None:
            directories.append(self.member)
        fences = [unless_hung(read_fence, path / ETCD_FOLDER, default=0) for path in directories]
        return max(fences, default=0)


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
    node_drives = [directory for directory, owner in owners.items() if owner in {node, ""}]
    blank = [directory for directory, owner in owners.items() if owner is None]
    usable = node_drives
    if (
        not usable
    ):  # A first start that was interrupted has left its files in unformatted directories.
        usable = [
            path for path in blank if unless_hung(os.path.isdir, path / FOLDER, default=False)
        ]
    if not usable:
        return ControlLocation(mirror=None, member=blank[0] if blank else None)
    mirrors = {path: unless_hung(mirror_in, path, default=StoredMirror()) for path in usable}

    def rank_for_member(directory: Path) -> tuple[bool, StoredMirror]:
        return unless_hung(has_member, directory, default=False), mirrors[directory]

    member = max(usable, key=rank_for_member)
    drive_ids = tuple(label.drive for label in read_labels(node_drives).values())
    return ControlLocation(
        mirror=_best_mirror(mirrors, preferred=member),
        member=member,
        directories=directories,
        node=node,
        drive_ids=drive_ids,
    )


def _best_mirror(mirrors: Mapping[Path, StoredMirror], preferred: Path) -> Path:
    """Return a directory with the newest mirror: an intact one if there is any, and among equals the `preferred` one. Blocks."""
    newest_mirror = max(mirrors.values())
    in_order = [preferred, *(directory for directory in mirrors if directory != preferred)]
    newest = [directory for directory in in_order if mirrors[directory] == newest_mirror]
    for directory in newest:
        if unless_hung(has_intact_mirror, directory, default=False):
            return directory
    return newest[0]


def _owner(directory: Path) -> str | None:
    """Return the ID of the node that a drive is marked with, or an empty string if it has no mark. Blocks.

    Return None for a directory without a drive, and `_UNUSABLE` for a drive that hangs or cannot be written.
    """
    with suppress(TimeoutError):
        return attempt(directory, partial(_read_owner, directory))
    return _UNUSABLE


def _read_owner(directory: Path) -> str | None:
    """Like `_owner`, without a time limit."""
    try:
        identity = read_identity(directory, is_shared=True)
    except DriveUnavailable:
        return _UNUSABLE
    if identity is None:
        return None
    if not os.access(directory, os.W_OK):
        return _UNUSABLE
    return read_node(directory, identity.cluster_id)
