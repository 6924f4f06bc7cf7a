"""Registration of a cluster node's directories as drives of the cluster.

What a node remembers of its drives is in the control store of the cluster. With that its start decides about directories as
any start does (`objstore.drives.startup_plan`): a missing mount is no new drive, and an emptied one is filled again.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import NamedTuple

import anyio.to_thread
import msgspec
from msgspec.structs import replace

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import DRIVES, records_in
from objstore.cluster.feature_level import join_level
from objstore.cluster.nodes import (
    GATEWAY,
    NEW,
    NODES,
    STORAGE,
    NodeRecord,
    list_nodes,
    record_node,
    record_role,
)
from objstore.config.nodes import own_node
from objstore.config.settings import ClusterSettings, Settings
from objstore.drives.directories import DataDirectories
from objstore.drives.discovery import discover_directories, read_elsewhere
from objstore.drives.file_limit import drive_settings
from objstore.drives.startup_plan import StartupPlan, decide, most_named
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Clock
from objstore.model.names import NodeId, Zone
from objstore.model.startup import StartupError
from objstore.service.registry import BUCKETS
from objstore.storage.layout import read_identity
from objstore.storage.node_mark import read_node
from objstore.storage.system import System

__all__ = [
    "DriveOwner",
    "had_catalog_replica",
    "name_without_disks",
    "open_local_drives",
    "owner_of",
    "record_address",
    "record_gateway",
]

_ENOUGH_NODES = 3
"""With so many others any one can be lost, and data goes on being written."""


class DriveOwner(NamedTuple):
    """What the directories of a node say of themselves; empty texts where they are blank."""

    store: str = ""
    node: NodeId = NodeId("")


def owner_of(directories: Sequence[Path]) -> DriveOwner:
    """Return whose drives are in some directories; blocks."""
    found = []
    for directory in directories:
        with suppress(DriveUnavailable):
            identity = read_identity(directory)
            if identity is not None:
                found.append(
                    DriveOwner(identity.cluster_id, read_node(directory, identity.cluster_id))
                )
    store = next((owner.store for owner in found), "")
    return DriveOwner(store, most_named(owner.node for owner in found))


def had_catalog_replica(directories: Sequence[Path]) -> bool:
    """Tell whether a node had a part of a catalogue that it shares: there is a cluster, and it founds no other one. Blocks."""
    has_own = any((directory / CONTROL_FILE_NAME).exists() for directory in directories)
    return not has_own and any((each / CATALOG_FILE_NAME).exists() for each in directories)


async def open_local_drives(
    settings: Settings, clock: Clock, system: System, *, control: ControlStore, owner: DriveOwner
) -> DataDirectories:
    """Open the directories of a node as drives of the store, and record them there. Raises `StartupError`."""
    cluster, directories = settings.cluster, settings.storage.dirs
    before = await _take_over_names(control, owner.node, cluster)
    await record_role(control, owner.node, is_witness=cluster.witness)
    known = await read_elsewhere(control)
    seen, known_here = await anyio.to_thread.run_sync(
        lambda: discover_directories(directories, known, own=owner.node)
    )
    opening = decide(seen, known_here)
    if opening.store not in {"", owner.store}:
        raise StartupError(
            f"the directories belong to store {opening.store}, and the nodes serve store {owner.store}",
            next_step="name the directories that hold it, or empty ones",
        )
    opening = replace(opening, store=owner.store, node=owner.node)
    sites = DataDirectories(opening, clock, drive_settings(settings), system)
    sites.open()
    await sites.settle(control)
    await record_address(control, owner.node, cluster, is_known=bool(before))
    for node in before:
        await control.delete(NODES + node)
    return sites


def name_without_disks(address: str) -> NodeId:
    """Return the name of a node that has no place to keep one: the same at each start."""
    return NodeId(blake2b(address.encode(), digest_size=8).hexdigest())


async def record_gateway(
    settings: Settings, clock: Clock, system: System, *, control: ControlStore, owner: DriveOwner
) -> DataDirectories:
    """Record a node without directories; return that it has none."""

    def is_there(record: NodeRecord) -> NodeRecord:
        return msgspec.structs.replace(record, roles=(GATEWAY,))

    for node in await _take_over_names(control, owner.node, settings.cluster):
        await control.delete(NODES + node)
    await record_node(control, owner.node, is_there)
    await record_address(control, owner.node, settings.cluster, is_known=True)
    await join_level(control, owner.node)
    opening = StartupPlan(store=owner.store, node=owner.node, is_replicated=True, places=())
    return DataDirectories(opening, clock, drive_settings(settings), system)


async def _take_over_names(
    control: ControlStore, own: NodeId, cluster: ClusterSettings
) -> Sequence[NodeId]:
    """Return earlier names of this node, whose drives are recorded as its own from now on.

    A machine whose disks were all replaced has forgotten its name; it is the one at its address.
    """
    nodes = (await list_nodes(control)).values()
    before = [n.node_id for n in nodes if n.address == own_node(cluster) and n.node_id != own]
    for drive, record in records_in(await control.list(DRIVES)).items():
        if record.node in before:
            renamed = msgspec.structs.replace(record, node=own)
            await control.put(DRIVES + drive, msgspec.json.encode(renamed))
    return before


async def record_address(
    control: ControlStore, node: NodeId, cluster: ClusterSettings, *, is_known: bool = False
) -> None:
    """Let all nodes know where this one is, and what it fails together with.

    One that comes to a store with data on enough nodes waits until somebody wants data to be moved there, unless it `is_known`.
    """
    waits = not is_known and await _has_enough(control)

    def is_there(record: NodeRecord) -> NodeRecord:
        zone = Zone(cluster.zone) if cluster.zone else record.zone
        out = NEW if waits and not record.address else record.out
        return msgspec.structs.replace(record, address=own_node(cluster), zone=zone, out=out)

    await record_node(control, node, is_there)


async def _has_enough(control: ControlStore) -> bool:
    """Tell whether a store has data, and enough nodes for it."""
    nodes = (await list_nodes(control)).values()
    holding = [node for node in nodes if STORAGE in node.roles and not node.out]
    return len(holding) > _ENOUGH_NODES and bool(await control.list(BUCKETS, limit=1))
