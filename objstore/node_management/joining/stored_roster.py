"""The roster at startup, read from the node's newest mirror before any peer or etcd is contacted."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

import apsw

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import Item
from objstore.cluster.nodes import NODES, decode_node
from objstore.cluster.peers.roster import Roster
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.config.nodes import listed_nodes, own_node
from objstore.config.settings import ClusterSettings
from objstore.drive_management.startup.control_mirror import FOLDER, cluster_known_in
from objstore.etcd.drives.startup_location import ControlLocation, unless_hung
from objstore.etcd.member.files import MemberFiles
from objstore.etcd.removal import node_address
from objstore.model.errors import ObjstoreError
from objstore.model.names import NodeId
from objstore.operating_system.hung_directories import attempt

__all__ = ["stored_roster"]


def stored_roster(
    cluster: ClusterSettings,
    node_id: NodeId,
    directories: Sequence[Path],
    location: ControlLocation,
    *,
    had_replica: bool,
) -> tuple[Roster, str]:
    """Return the roster, and the cluster ID if one is stored. Blocks.

    `had_replica` shows that a cluster exists, even if the mirror of its control store is lost.
    """
    address, seeds = own_node(cluster), listed_nodes(cluster)
    roster = Roster(address=address, node_id=node_id, seeds=seeds)
    cluster_id = (
        unless_hung(cluster_known_in, location.mirror, default="") if location.mirror else ""
    )
    roster.has_directories = bool(directories)
    roster.has_cluster = had_replica or bool(cluster_id)
    if address in seeds:
        roster.founders = seeds
    elif location.member and not roster.has_cluster:
        roster.founders = _interrupted_bootstrap(location.member / FOLDER, address)
    roster.provisional = roster.founders
    if cluster_id and location.mirror:
        _read_members(roster, location.mirror / FOLDER / CONTROL_FILE_NAME)
    return roster, cluster_id


def _interrupted_bootstrap(folder: Path, address: str) -> Sequence[str]:
    """Return the founders with which this node began to bootstrap etcd. It must not agree to any others."""
    files = MemberFiles(folder / "etcd", node_address(address))
    with suppress(OSError):
        members = attempt(folder, files.bootstrap_options)[0].partition("=")[2]
        return [member.partition("=")[0] for member in members.split(",") if member]
    return ()


def _read_members(roster: Roster, mirror: Path) -> None:
    """Read the node records. If the mirror is damaged, the seeds provide the members."""

    def read() -> tuple[Sequence[Item], Sequence[Item]]:
        with closing(ControlReader(mirror)) as reader:
            nodes = reader.list(NODES, after="", limit=0)
            with suppress(ObjstoreError, apsw.Error):
                return nodes, reader.list(METADATA_RINGS, after="", limit=1)
            return nodes, ()

    with suppress(ObjstoreError, apsw.Error, OSError):
        nodes, rings = attempt(mirror, read)
        roster.records = [decode_node(item) for item in nodes]
        has_addresses = any(record.address for record in roster.records)
        if has_addresses and rings:
            roster.provisional = ()
