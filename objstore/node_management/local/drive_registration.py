"""Registration of a cluster node's directories as drives of the cluster.

The drive records are in the cluster's control store, and the `objstore.drive_management.startup.plan` decides from them as for
any store.

A node whose directories are all empty replaces the node that is recorded at its address: it takes over that node's drive
records, and its drives are rebuilt from the other nodes.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from hashlib import blake2b
from pathlib import Path
from typing import Final, NamedTuple

import apsw
import msgspec
from msgspec.structs import replace

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import DRIVES, DriveRecord, records_in
from objstore.cluster.nodes import (
    GATEWAY,
    NEW,
    NODES,
    REMOVED,
    STORAGE,
    WITNESS,
    NodeRecord,
    decode_node,
    list_nodes,
    record_node,
)
from objstore.cluster.stored_rings import holds_data
from objstore.config.nodes import own_node
from objstore.config.settings import ClusterSettings, Settings
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.file_limit import drive_settings
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.drive_management.startup.discovery import (
    discover_directories,
    missing_mount,
    read_remote_control,
)
from objstore.drive_management.startup.facts import DirectoryProbe
from objstore.drive_management.startup.labels import of_main_store, read_labels
from objstore.drive_management.startup.plan import StartupPlan, decide
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import DriveId, NodeId, Zone
from objstore.model.startup import StartupError
from objstore.node_management.changes.gateways import register_gateway
from objstore.operating_system.hung_directories import HANGS, hangs, responding
from objstore.service.registry import BUCKETS
from objstore.storage.layout import CLUSTER_SECRET_NAME, IDENTITY_NAME
from objstore.storage.scratch_folder import ScratchFolder
from objstore.storage.system_calls import System

__all__ = [
    "DriveOwner",
    "had_catalog_replica",
    "name_without_disks",
    "open_local_drives",
    "owner_of",
    "record_address",
    "record_gateway",
    "require_readable",
    "secret_file",
    "stop_for_late_drives",
]

_MOUNT_CHECK_S: Final = 2.0
_ENOUGH_NODES = 3
"""With this many storage nodes, writes continue after the loss of any one."""
_ROOT_INODES: Final = frozenset({2, 128, 256})
"""The inode numbers of the root directory in ext4, XFS and Btrfs."""


class DriveOwner(NamedTuple):
    """The store and the node that directories are marked with. Both are empty for blank directories."""

    store: str = ""
    node: NodeId = NodeId("")


def owner_of(directories: Sequence[Path], address: str = "") -> DriveOwner:
    """Decide from the labels of the drives which node runs at the peer `address`. Raises `StartupError`. Blocks.

    It is the node that is recorded at this address, if one of its drives is here. Otherwise it is a node that has changed its
    address. That needs most of its drives, unless there is no sign of another node: no two machines may take the same ID.
    """
    labels = read_labels(directories)
    marked = sorted((one for one in labels.values() if one.node), key=lambda one: -one.mark.run)
    if not marked:
        return DriveOwner(next((label.store for label in labels.values()), ""))
    (owner, count), *others = Counter(
        DriveOwner(one.store, one.node) for one in marked
    ).most_common()
    expected = next(len(one.mark.paths) for one in marked if one.node == owner.node)
    has_most = 2 * count > expected and all(count > other for _, other in others)
    if has_most and not others:
        return owner
    here = {DriveOwner(one.store, n) for at, one in labels.items() for n in _nodes_at(address, at)}
    if found := next((each for each in (owner, *dict(others)) if each in here), None):
        return found
    if has_most or not (others or here):
        return owner
    raise StartupError(
        f"the disks do not show which node runs at {address}",
        *(f"{at}: a drive of node {one.node} of store {one.store}" for at, one in labels.items()),
        next_step="put each disk back into its node; `objstore-node cluster status` on another node lists the nodes",
    )


def require_readable(directories: Sequence[Path]) -> None:
    """Raise `StartupError` if no directory can be read, because such a node must not count as blank in a bootstrap. Blocks."""
    causes = [f"{at} cannot be read: {HANGS}" for at in filter(hangs, directories)]
    for directory in responding(directories):
        try:
            with suppress(FileNotFoundError):
                (directory / IDENTITY_NAME).read_bytes()
        except OSError as error:
            causes.append(f"{directory} cannot be read: {error.strerror}")
    if len(causes) == len(directories):
        raise StartupError(
            *causes,
            next_step="check the drives, mounts and permissions. They may belong to a cluster, so no new one is created",
        )


async def stop_for_late_drives(directories: Sequence[Path], own: NodeId) -> None:
    """Raise `StartupError` if a node that started without drives, and so with a new ID, gets the drives of another ID."""
    while not (found := (await asyncio.to_thread(owner_of, directories)).node):  # noqa: ASYNC110 - a mount sends no event
        await asyncio.sleep(_MOUNT_CHECK_S)
    if found != own:
        raise StartupError(
            "the drives of this node were mounted after it had started", next_step="start it again"
        )
    await asyncio.Event().wait()


def _nodes_at(address: str, directory: Path) -> list[NodeId]:
    """Return the nodes at an address, according to a drive's etcd mirror. SQLite writes even to read, so this reads a copy."""
    with suppress(ObjstoreError, apsw.Error, OSError), ScratchFolder(allow_memory=True) as scratch:
        for file in (directory / FOLDER).glob(f"{CONTROL_FILE_NAME}*"):
            shutil.copy(file, scratch)
        with closing(ControlReader(scratch / CONTROL_FILE_NAME)) as reader:
            records = map(decode_node, reader.list(NODES, after="", limit=0))
            return [record.node_id for record in records if record.address == address]
    return []


def secret_file(directories: Sequence[Path], address: str) -> Path:
    """Return the file for a derived cluster secret: on one of the node's own drives, or else in a blank directory. Blocks."""
    owner, labels = owner_of(directories, address), read_labels(directories)
    own = [at for at, label in labels.items() if label[:2] == owner and os.access(at, os.W_OK)]
    usable = own or [at for at in directories if at in labels or not missing_mount(at, directories)]
    if not usable:
        raise StartupError(missing_mount(directories[0], directories), next_step="mount the drives")
    files = [directory / CLUSTER_SECRET_NAME for directory in usable]
    return next((file for file in files if os.access(file, os.R_OK)), files[0])


def had_catalog_replica(directories: Sequence[Path]) -> bool:
    """Return whether the directories hold a cluster's catalog replica, which forbids bootstrapping another cluster. Blocks."""
    directories = of_main_store(directories)
    has_own = any(os.access(each / CONTROL_FILE_NAME, os.F_OK) for each in directories)
    return not has_own and any(os.access(each / CATALOG_FILE_NAME, os.F_OK) for each in directories)


async def open_local_drives(
    settings: Settings,
    clock: Clock,
    system: System,
    *,
    control: ControlStore,
    owner: DriveOwner,
    is_held: bool = False,
) -> DataDirectories:
    """Open the directories of a node as drives of the store, and record them there. Raises `StartupError`.

    With `is_held`, a new node receives no data until it is admitted.
    """
    cluster, directories = settings.cluster, settings.storage.dirs
    replaced = await _replaced_nodes(control, owner.node, settings)
    known = await read_remote_control(control)
    former = {node.node_id for node in replaced}
    inherited = {
        drive: replace(record, node=owner.node)
        for drive, record in known.records.items()
        if record.node in former
    }
    known = known._replace(records={**known.records, **inherited})
    seen, known_here = await asyncio.to_thread(
        lambda: discover_directories(
            directories,
            known,
            catalog_dirs=settings.storage.catalog_dirs,
            own=owner.node,
            store=owner.store,
            is_shared=settings.storage.bucket_directories,
        )
    )
    if inherited and not any(probe.drive for probe in seen):
        seen = await asyncio.to_thread(_as_replacement, seen, inherited, replaced)
    opening = decide(seen, known_here)
    if opening.store not in {"", owner.store}:
        raise StartupError(
            f"the directories belong to store {opening.store}, but the cluster serves store {owner.store}",
            next_step="use directories of this cluster, or empty ones",
        )
    opening = replace(opening, store=owner.store, node=owner.node)
    if cluster.witness:
        _refuse_data_node((await list_nodes(control)).get(owner.node))
    sites = DataDirectories(opening, clock, drive_settings(settings), system)
    sites.open()
    # The record comes first: a ring must not include a drive before its zone is known and the node is admitted.
    is_known = any(_has_been_admitted(node, has_drives=bool(inherited)) for node in replaced)
    await record_address(control, owner.node, cluster, is_known=is_known, is_held=is_held)
    for drive, record in inherited.items():
        await control.put(DRIVES + drive, msgspec.json.encode(record))
    for node in replaced:
        await control.delete(NODES + node.node_id)
    await sites.register(control)
    return sites


def _has_been_admitted(replaced: NodeRecord, *, has_drives: bool) -> bool:
    """Return whether the successor of a node gets data without an admission.

    A node that crashes in its first start returns with a new ID. It takes over its own record, whose drives may not be recorded.
    """
    return replaced.is_data_node or (has_drives and replaced.out != NEW)


def _refuse_data_node(record: NodeRecord | None) -> None:
    """A data node that restarted as a witness would lower the redundancy without any command."""
    if record is not None and STORAGE in record.roles and not record.out:
        raise StartupError(
            "witness: this node stores data, so it cannot be a witness",
            next_step=f"start it without --witness. To change its role, run `objstore-node cluster drain {record.address}` first",
        )


async def _replaced_nodes(
    control: ControlStore, own: NodeId, settings: Settings
) -> Sequence[NodeRecord]:
    """Return the records at this node's address that it takes over.

    A node that has drives of its own was only given another node's former address. The exception is an interrupted takeover,
    which has left the directories of one machine divided between two records.
    """
    drives = records_in(await control.list(DRIVES)).values()
    held = {record.path for record in drives if record.node == own}
    listed = {str(directory.absolute()) for directory in settings.storage.all_dirs}

    def is_remnant(node: NodeRecord) -> bool:
        paths = {record.path for record in drives if record.node == node.node_id}
        return node.is_data_node and held <= listed and paths == listed - held

    here = [
        n for n in (await list_nodes(control)).values() if n.address == own_node(settings.cluster)
    ]
    return [node for node in here if node.node_id != own and (not held or is_remnant(node))]


def _as_replacement(
    seen: Sequence[DirectoryProbe],
    former: Mapping[DriveId, DriveRecord],
    replaced: Sequence[NodeRecord],
) -> list[DirectoryProbe]:
    """Allow the empty directories of a replacement node to be formatted, unless a mount seems to be missing. Blocks."""
    paths = [Path(probe.path) for probe in seen]
    mounts = {record.path for record in former.values() if record.inode in _ROOT_INODES}
    is_removed = all(node.out == REMOVED for node in replaced)

    def cause_of(probe: DirectoryProbe) -> str:
        if probe.cause or probe.is_prepared:
            return probe.cause
        if missing := missing_mount(Path(probe.path), paths):
            return f"it is empty, and {missing}: mount its drive"
        if probe.path in mounts and not is_removed:
            return (
                "a filesystem was mounted here, and now none is: mount it. To use the directory as it is, stop this "
                f"node, run `objstore-node cluster remove {replaced[0].address}`, and start it again"
            )
        return ""

    causes = map(cause_of, seen)
    return [
        replace(probe, cause=cause, is_prepared=not cause)
        for probe, cause in zip(seen, causes, strict=True)
    ]


def name_without_disks(address: str) -> NodeId:
    """Return the node ID of a gateway, which is derived from its address because it cannot be stored."""
    return NodeId(blake2b(address.encode(), digest_size=8).hexdigest())


async def record_gateway(
    settings: Settings, clock: Clock, system: System, *, control: ControlStore, owner: DriveOwner
) -> DataDirectories:
    """Register a node without directories, and return its empty set of directories."""
    await register_gateway(control, owner.node, settings.cluster)
    opening = StartupPlan(store=owner.store, node=owner.node, is_replicated=True, places=())
    return DataDirectories(opening, clock, drive_settings(settings), system)


async def record_address(
    control: ControlStore,
    node: NodeId,
    cluster: ClusterSettings,
    *,
    is_known: bool = False,
    is_held: bool = False,
) -> None:
    """Record the address, the zone and the role of a node with drives, so that the other nodes connect to it.

    This is one write, because a new node that crashes here returns with another ID, and finds its old record only by the address.

    A new node waits for `cluster add` if the store has data on enough nodes, unless it replaces one (`is_known`). A node that
    holds data never waits. Release 0.5.0 recorded the first node of a converted store as `NEW`, which this corrects.
    """
    has_data = await holds_data(control, node)
    waits = not is_known and (is_held or await _has_enough(control, node))

    def is_there(record: NodeRecord) -> NodeRecord:
        zone = Zone(cluster.zone) if cluster.zone else record.zone
        out = NEW if waits and not record.address else record.out
        if has_data and out == NEW:
            out = ""
        roles = (GATEWAY, WITNESS if cluster.witness else STORAGE)
        return replace(record, address=own_node(cluster), zone=zone, roles=roles, out=out)

    await record_node(control, node, is_there)


async def _has_enough(control: ControlStore, registering: NodeId) -> bool:
    """Return whether the store has a bucket, and enough storage nodes besides the one that is registering."""
    nodes = (await list_nodes(control)).values()
    holding = [
        one for one in nodes if one.is_storage and not one.out and one.node_id != registering
    ]
    return len(holding) >= _ENOUGH_NODES and bool(await control.list(BUCKETS, limit=1))
