"""The input of the startup plan: what `discovery` has found in the directories, and what the store has recorded."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct, field

from objstore.model.drive_roles import DATA_ROLE, DriveRole
from objstore.model.names import DriveId, NodeId

__all__ = ["NO_DRIVE", "NO_NODE", "DirectoryProbe", "RecordedLayout"]

NO_DRIVE: Final = DriveId("")
NO_NODE: Final = NodeId("")


class DirectoryProbe(Struct, frozen=True, kw_only=True):
    """What startup found in one configured data directory, before it changed anything."""

    path: str
    real: str
    role: DriveRole = DATA_ROLE
    """The role for which the directory is listed."""
    cause: str = ""
    """Why the directory is unusable; empty if it is usable."""
    newer: str = ""
    """Name of a file in the directory whose format is too new for this release; empty if there is none."""
    store: str = ""
    """ID of the store that the directory belongs to; empty for a blank directory."""
    drive: DriveId = NO_DRIVE
    node: NodeId = NO_NODE
    """ID of the node that last used this directory; empty if none is recorded."""
    run: int = 0
    """The run number of the last server start that used this drive; 0 if none is recorded.

    Each server start gets a higher run number. A drive with a lower number than the control store expects is an outdated copy.
    """
    is_closed: bool = True
    """Whether the server shut down cleanly when it last used this drive. Also True if the drive records no server start."""
    is_copied: bool = False
    """Whether the directory is a copy of the one that the server last used, as shown by a changed inode number."""
    has_control: bool = False
    """Whether the directory holds a readable copy of the control store."""
    has_catalog: bool = False
    is_bootstrap: bool = False
    """Whether the drive was formatted during a first startup that did not finish. Such a drive holds no data yet."""
    is_of_other_user: bool = False
    """Whether the directory is unusable because it, or the file that holds its drive ID, belongs to another user."""
    has_failed: bool = False
    """Whether the file that holds its drive ID cannot be read, because the filesystem has failed."""
    is_prepared: bool = False
    """Whether a blank directory is safe to format.

    True for a known data directory whose contents were deleted, and for the root of a mounted filesystem. Any other blank
    directory may be a missing mount.
    """
    missing_mount_hint: str = ""
    """A message that explains why this blank directory is probably a missing mount; empty if nothing suggests that."""
    siblings: tuple[str, ...] = ()
    """Paths of data directories of the same store. They come from a list on this drive and from a scan of nearby directories."""
    cluster: str = ""
    """The cluster ID from the directory's local copy of a cluster's control store; empty if it has no such copy."""


class RecordedLayout(Struct, frozen=True, kw_only=True):
    """The drives and replica sets that startup expects to find, as recorded in the control store and the catalog files."""

    node: NodeId = NO_NODE
    """ID of the node that the data directories belong to."""
    is_replicated: bool
    members: Mapping[DriveId, str]
    """The last known path of each drive of this node."""
    marked: frozenset[DriveId] = frozenset()
    """The drives that are retired, or have been offline for a while."""
    control: frozenset[DriveId] = frozenset()
    """The drives that hold a copy of the control store. Startup needs a majority of them."""
    groups: frozenset[frozenset[DriveId]] = frozenset()
    """The replica sets of the catalog partitions, each given as a set of drives. Startup needs a majority of each set."""
    lacks_partitions: bool = False
    """Whether no readable catalog file has some partition, although one drive or the catalog drives can have all its replicas."""
    is_complete: bool = True
    """Whether the store's first startup has finished. If it has, a catalog must exist."""
    run: int = 0
    """The latest run number in the control store. Run numbers count the server's starts."""
    runs: Mapping[DriveId, int] = field(default_factory=dict)
    """For each drive, the run number (a counter of server starts) of the last start that used it."""
    cluster: str = ""
    """ID of the cluster that the store has joined; empty for a standalone store."""
    is_partial: bool = False
    """Whether other nodes hold replicas too, so that startup cannot check the majorities."""
