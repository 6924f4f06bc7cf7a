"""The directories in which a starting node finds its etcd mirror and its etcd member. No position in the list is special."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from objstore.cluster.etcd.member_files import has_member_data, read_fence
from objstore.drives.control_mirror import FOLDER, mirror_in
from objstore.drives.labels import read_labels
from objstore.model.errors import DriveUnavailable
from objstore.model.names import NodeId
from objstore.storage.layout import read_identity
from objstore.storage.node_mark import read_node

__all__ = ["ETCD_FOLDER", "ControlLocation", "has_member", "locate_control"]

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
                read_fence(directory / ETCD_FOLDER)
                for directory in [*self.drives(), self.member]
                if directory
            ),
            default=0,
        )


def has_member(directory: Path) -> bool:
    """Return whether a data directory holds the data of an etcd member. Blocks."""
    with suppress(OSError):
        return has_member_data(directory / ETCD_FOLDER)
    return False


def locate_control(directories: Sequence[Path], node: NodeId) -> ControlLocation:
    """Return the directory with the newest mirror, and the one for the etcd member. Changes nothing, and blocks.

    An empty directory may be a mount point without its drive. Only the bootstrap of a new cluster writes etcd's data there.
    """
    owners = {directory: _owner(directory) for directory in directories}
    own = [directory for directory, owner in owners.items() if owner in {node, ""}]
    blank = [directory for directory, owner in owners.items() if owner is None]
    usable = own or [directory for directory in blank if os.path.isdir(directory / FOLDER)]  # noqa: PTH112 - hides all errors
    if not usable:
        return ControlLocation(None, next(iter(blank), None))
    ages = {directory: mirror_in(directory) for directory in usable}
    member = max(usable, key=lambda directory: (has_member(directory), ages[directory]))
    ids = tuple(label.drive for label in read_labels(own).values())
    return ControlLocation(
        max([member, *usable], key=ages.__getitem__), member, directories, node, ids
    )


def _owner(directory: Path) -> str | None:
    """Return the node mark of a drive, None for a directory without a drive, and "?" for one that cannot be written."""
    try:
        if (identity := read_identity(directory, is_shared=True)) is None:
            return None
    except DriveUnavailable:
        return "?"
    return read_node(directory, identity.cluster_id) if os.access(directory, os.W_OK) else "?"
