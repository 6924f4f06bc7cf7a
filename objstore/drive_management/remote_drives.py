"""The drives of a cluster as one node uses them: local ones directly, remote ones over RPC.

Each node publishes the drives that it has in service. Operations on the drives of an unreachable node fail immediately, so writes
use handoff drives and reads use other shards without waiting.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

import msgspec

from objstore.cluster.failure_detector import Health
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.drive_list import (
    PublishedDirectory,
    digest_of,
    published_directories,
)
from objstore.drive_management.speed_probes import ECHO
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId, NodeId
from objstore.replication.drive_service import DriveService
from objstore.replication.remote_drive import RemoteDrive
from objstore.rpc.client import RemoteNode
from objstore.rpc.framed_bulk import FramedBulk
from objstore.rpc.method import TEXT, Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import Changes, Pacer, TaskScope
from objstore.storage.drive import Drive
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.slow_drive_rules import DriveReport

__all__ = ["DIRECTORIES", "ClusterDrives", "register_drives"]

DIRECTORIES: Final = Method[str, list[PublishedDirectory]](
    "store.sites", 5.0, request=TEXT, is_control=True
)
"""The RPC that lists a node's drives. The request is the caller's store ID; a node of another store returns an empty list."""
_POLL_S: Final = 0.5
"""The interval for fetching a node's drive list while its heartbeats show another one."""
_OFFLINE_POLL_S: Final = 0.2
"""The interval for polling a node's drive list while the node or one of its drives is offline.

It is short, so that writes to a drive resume soon after the drive returns.
"""
_HEALTH_S: Final = 0.5
"""The interval at which a node checks whether other nodes have joined or left the cluster."""


_DISTANCES: Final = {Health.ALIVE: 1, Health.SUSPECT: 2, Health.DOWN: 3, Health.OUT: 4}


def register_drives(router: Router, directories: DataDirectories) -> None:

    async def list_directories(store: str) -> list[PublishedDirectory]:
        return published_directories(directories) if store == directories.cluster_id else []

    router.register(DIRECTORIES, list_directories)
    router.register_bulk(ECHO, lambda _, payload: asyncio.sleep(0, (None, [payload])))
    DriveService(directories.drives).register(router)


class _FailureDetector(Protocol):
    changes: Changes
    drive_digests: dict[NodeId, int]

    def health(self, node: NodeId) -> Health: ...


class ClusterDrives(Mapping[DriveId, Drive]):
    """A mapping of all local and remote drives of a cluster, keyed by each drive's name in the placement ring.

    Run `follow` as a task to keep the remote drives up to date.
    """

    def __init__(
        self,
        store: str,
        peers: Sequence[RemoteNode],
        detector: _FailureDetector,
        local: Mapping[DriveId, Drive],
    ) -> None:
        """`peers` (the other nodes) and `local` (this node's drives) are not copied, so later changes to them take effect."""
        self._store = store
        self._peers = peers
        self._detector = detector
        self._local = local
        self._nodes: dict[RemoteNode, _Node] = {}
        self._remote: dict[DriveId, tuple[Drive, _Node]] = {}

    def __getitem__(self, slot: DriveId) -> Drive:
        drive = self._local.get(slot)
        if drive is not None:
            return drive
        if self._remote[slot][1].has_changed:
            self._merge()
        return self._remote[slot][0]

    def __iter__(self) -> Iterator[DriveId]:
        yield from self._local
        yield from [slot for slot in self._remote if slot not in self._local]

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def distance(self, slot: DriveId) -> int:
        """Return a drive's rank as a source for reads; lower is better.

        A local drive has rank 0. A remote drive has 1 if its node is alive, 2 if suspect, 3 if down and 4 if marked out.
        """
        if slot in self._local:
            return 0
        known = self._remote.get(slot)
        return _DISTANCES[Health.OUT if known is None else known[1].health]

    def node_of(self, slot: DriveId) -> RemoteNode | None:
        """Return the node of a remote drive, or None if the drive is local or its node is not alive."""
        is_alive = self.distance(slot) == _DISTANCES[Health.ALIVE]
        return self._remote[slot][1].peer if is_alive else None

    def others(self) -> list[PublishedDirectory]:
        """Return the data directories of all other nodes, for display. Each path is prefixed with its node's address."""
        return [entry for node in self._nodes.values() for entry in node.describe()]

    def lists(self) -> dict[NodeId, Sequence[PublishedDirectory]]:
        """Return the drive lists of the other nodes that respond."""
        nodes = self._nodes.values()
        return {n.peer.node_id: n.published for n in nodes if n.is_polled and n.is_reachable}

    def reports(self) -> dict[DriveId, DriveReport]:
        """Return the reports on the remote drives that are in service, by drive ID."""
        lists = self.lists().values()
        return {one.drive_id: one.report for listed in lists for one in listed if not one.cause}

    def storage_peers(self) -> list[RemoteNode]:
        return [n.peer for n in self._nodes.values() if n.published and n.peer.is_connected]

    def remote_in_service(self) -> set[DriveId]:
        """Return the IDs of the remote drives that are in service on a reachable node."""
        self._merge()
        drives = (drive for drive, _ in self._remote.values())
        return {drive.drive_id for drive in drives if isinstance(drive, RemoteDrive)}

    async def poll(self) -> None:
        """Fetch the drive list of every other node once. Errors are ignored, because the `follow` loop polls again."""
        self._track_peers()
        await asyncio.gather(*map(self._refresh, self._nodes.values()))

    async def follow(self) -> None:
        followed: set[_Node] = set()
        pacer = Pacer(self._detector.changes)
        async with TaskScope() as tasks:
            while True:
                self._track_peers()
                current = set(self._nodes.values())
                for node in current - followed:
                    tasks.add(partial(self._follow, node), may_return=True)
                followed = current
                await pacer.pause(_HEALTH_S, is_quiet=True)

    def _track_peers(self) -> None:
        if list(self._nodes) != list(self._peers):
            self._nodes = {
                peer: self._nodes.get(peer) or _Node(self._store, peer, self._detector)
                for peer in self._peers
            }
            self._merge()

    async def _follow(self, node: _Node) -> None:
        pacer = Pacer(self._detector.changes)
        while node in self._nodes.values():
            period_s = _POLL_S if node.is_whole else _OFFLINE_POLL_S
            await pacer.pause(period_s, is_quiet=node.is_current)
            if node.has_changed:
                self._merge()
            if node.is_reachable and not node.is_current:
                await self._refresh(node)

    async def _refresh(self, node: _Node) -> None:
        try:
            if await node.poll():
                self._merge()
        except ObjstoreError:
            node.is_polled = False

    def _merge(self) -> None:
        """Rebuild the map of remote drives from the nodes' drive lists. If two nodes list a drive, an online entry wins."""
        remote: dict[DriveId, tuple[Drive, _Node]] = {}
        for node in self._nodes.values():
            for slot, drive in node.drives().items():
                if slot not in remote or not isinstance(drive, OfflineDrive):
                    remote[slot] = drive, node
        self._remote = remote


class _Node:
    def __init__(self, store: str, peer: RemoteNode, detector: _FailureDetector) -> None:
        self._store = store
        self.peer = peer
        self._framed = FramedBulk(peer)
        self._detector = detector
        self.published: Sequence[PublishedDirectory] = ()
        self._drives: dict[DriveId, Drive] = {}
        self._was_reachable = False
        self._digest = 0
        self.is_polled = False
        """Whether the last request for the node's drive list succeeded."""

    @property
    def is_reachable(self) -> bool:
        """Whether the node is connected, and the failure detector has not declared it down."""
        return self.peer.is_connected and self.health in {Health.ALIVE, Health.SUSPECT}

    @property
    def has_changed(self) -> bool:
        """Whether the remote node has become reachable or unreachable since its `drives` method was last called."""
        return self.is_reachable != self._was_reachable

    @property
    def is_whole(self) -> bool:
        return self.is_polled and self.is_reachable and not any(e.cause for e in self.published)

    @property
    def is_current(self) -> bool:
        """Whether all drives are in service, and the node's last heartbeat confirms the list."""
        return self.is_whole and self._digest == self._detector.drive_digests.get(self.peer.node_id)

    @property
    def health(self) -> Health:
        return self._detector.health(self.peer.node_id)

    async def poll(self) -> bool:
        """Fetch the remote node's drive list and return whether it changed. A reformatted drive's new ID counts as a change."""
        published = await DIRECTORIES.call(self.peer, self._store)
        self.is_polled, self._digest = True, digest_of(*published)
        known = {entry.slot: entry.without_latency() for entry in self.published}
        before, self.published = self._drives, published
        self._drives = {
            entry.slot: before[entry.slot]
            if known.get(entry.slot) == entry.without_latency()
            else self._drive(entry)
            for entry in published
        }
        return self._drives != before

    def describe(self) -> Iterator[PublishedDirectory]:
        """Yield the node's drives for display, with the node's address before each path."""
        for entry in self.published:
            where = f"{self.peer.address} {entry.directory}"
            yield msgspec.structs.replace(entry, directory=where)

    def drives(self) -> dict[DriveId, Drive]:
        """Return the node's drives by their names in the placement ring. All count as offline while the node is unreachable."""
        self._was_reachable = self.is_reachable
        if self._was_reachable:
            return self._drives
        cause = f"{self.peer.address} does not respond"
        return {slot: OfflineDrive(slot, cause) for slot in self._drives}

    def _drive(self, entry: PublishedDirectory) -> Drive:
        if entry.cause:
            return OfflineDrive(entry.slot, entry.cause)
        return RemoteDrive(entry.drive_id, self.peer, self._framed, is_slow=bool(entry.report.slow))
