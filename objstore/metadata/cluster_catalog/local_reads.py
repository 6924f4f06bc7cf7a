"""Local reads: a process reads a partition from a replica on its own node, without calling the leader.

This works if a majority of the voters, including the local one, are *settled* at the same log index after the read began: their
logs end at that index and are known to be committed. Every acknowledged write is stored on a majority, which overlaps the settled
majority, so no write above that index was acknowledged. A membership change does not break the overlap, because it is itself a
log entry and adds or removes one voter. The local file contains only committed entries. The read is therefore linearizable, and
depends on no clock, lease or leader.

One RPC returns a node's indexes for all partitions, so concurrent reads share it. With three replicas, a process calls one other
node. Each local replica counts, and another node counts as one. If the indexes differ, as they do while a partition is being
written, the caller reads from the leader instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from time import monotonic
from typing import Any, Final

from objstore.metadata.catalog_files import Store
from objstore.metadata.cluster_catalog.background_calls import BackgroundCalls
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.settled_board import SETTLED, LocalReplica, index_in, unpack
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.replicas.reads.read_thread import FileFault, ReadThread, ReplicaFiles
from objstore.metadata.routing import READS
from objstore.metadata.workers.serving_board import SERVING_WORD
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring
from objstore.rpc.client import RemoteNode
from objstore.rpc.shared_page import Words

__all__ = ["UNREAD", "LocalReads"]

UNREAD: Final = object()
"""The sentinel that `LocalReads.read` returns if the local replicas cannot serve a read, so the caller must use the leader."""
AVOID_S: Final = 1.0
"""How long local reads stop asking a peer for its log indexes after such a request has failed or timed out."""


class LocalReads:
    """Serves catalog reads from the replicas on this node. Use it from one event loop."""

    def __init__(
        self,
        partitions: PartitionMap,
        node_id: NodeId,
        words: Words,
        file_of: Callable[[int], Store | None],
        thread: ReadThread[Store],
    ) -> None:
        """`words` is the table of readable local replicas. For each partition, it has a log index and a catalog file ID.

        `file_of` returns the open catalog file with a given ID. `thread` runs the reads.
        """
        self._map = partitions
        self._node_id = node_id
        self._words = words
        self._file_of = file_of
        self._thread = thread
        self._calls = BackgroundCalls()
        self._nodes: dict[NodeId, _OtherNode] = {}
        self._ring: Ring | None = None
        self._holders: dict[PartitionId, list[_OtherNode]] = {}
        """For each partition, the other nodes that hold its replicas, in the order in which they are asked for log indexes."""

    async def close(self) -> None:
        await self._calls.close()

    async def read(
        self, name: str, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        """Run the `Catalog` method `name` on the local replicas of these partitions.

        Return `UNREAD` if the replicas cannot be read or confirmed as current. The caller must then read from the leaders.
        """
        files: dict[PartitionId, Store] = {}
        expected: dict[_OtherNode, list[tuple[PartitionId, int]]] = {}
        for partition in partitions:
            local = unpack(self._words[SERVING_WORD + partition])
            file = self._file_of(local.file)
            others = None if file is None else self._majority(partition, local)
            if file is None or others is None:
                return UNREAD
            files[partition] = file
            for other in others:
                expected.setdefault(other, []).append((partition, local.log_index))
        for other, response in [(other, other.indexes()) for other in expected]:
            indexes = await response
            for partition, index in expected[other]:
                if index_in(indexes, partition) != index:
                    self._ask_last(other)
                    return UNREAD
        catalog = SqlCatalog(ReplicaFiles(files, self._thread))
        try:
            call = partial(getattr(catalog, name), **arguments)
            return await self._thread.run(call, READS[name].kind)
        except (FileFault, DriveUnavailable):
            return UNREAD

    def _majority(self, partition: PartitionId, local: LocalReplica) -> list[_OtherNode] | None:
        """Choose enough peers to form a majority of the partition's voters together with the local replicas.

        Return None if too few peers are reachable.
        """
        needed, now = local.peers_needed, monotonic()
        chosen: list[_OtherNode] = []
        for other in self._holders_of(partition):
            if len(chosen) < needed and now >= other.avoid_until:
                chosen.append(other)
        return chosen if len(chosen) == needed else None

    def _holders_of(self, partition: PartitionId) -> Sequence[_OtherNode]:
        ring = self._map.ring
        if ring is None:
            return ()
        if ring is not self._ring:
            self._ring, self._holders = ring, {}
        if partition not in self._holders:
            node_ids = {self._map.node_id_of(drive) for drive in ring.homes(partition)}  # type: ignore[arg-type]  # a drive's ID is its replica's
            others = map(self._other_node, node_ids - {self._node_id})
            self._holders[partition] = sorted(others, key=lambda other: other.rank)
        return self._holders[partition]

    def _other_node(self, node_id: NodeId) -> _OtherNode:
        if node_id not in self._nodes:
            self._nodes[node_id] = _OtherNode(partial(self._map.peer, node_id), self._calls)
        return self._nodes[node_id]

    def _ask_last(self, other: _OtherNode) -> None:
        """Make later reads ask this peer last, because it did not confirm the local log index and may still be catching up."""
        other.rank = 1 + max(each.rank for each in self._nodes.values())
        self._holders = {}


class _OtherNode:
    """Asks one peer, one RPC at a time, where its replicas' logs end. The peer reports only logs that are fully committed."""

    def __init__(self, peer: Callable[[], RemoteNode | None], calls: BackgroundCalls) -> None:
        self.rank = Random().random()  # noqa: S311 - spreads the load
        """The sort key that decides which peers are asked for their log indexes, lowest first.

        All partitions use the same order, so that concurrent reads ask the same peer and can share an RPC.
        """
        self.avoid_until = 0.0
        self._peer = peer
        self._calls = calls
        self._loop = asyncio.get_running_loop()
        self._waiting: list[asyncio.Future[bytes]] = []
        self._is_fetching = False

    def indexes(self) -> asyncio.Future[bytes]:
        """Return a future for the peer's last log index in each partition, encoded as a response to the `SETTLED` RPC.

        An index is 0 unless the peer's replica is settled, meaning that its whole log is known to be committed. The result is
        empty if the RPC fails, or if the peer is still being avoided after an earlier failure (`AVOID_S`).

        The indexes come from an RPC that is sent after this call, so they are never older than the caller's read.
        """
        response: asyncio.Future[bytes] = self._loop.create_future()
        self._waiting.append(response)
        if not self._is_fetching:
            self._is_fetching = True
            self._calls.start(self._fetch())
        return response

    async def _fetch(self) -> None:
        while self._waiting:
            waiting, self._waiting = self._waiting, []
            indexes = await self._call() if monotonic() >= self.avoid_until else b""
            for response in waiting:
                if not response.done():
                    response.set_result(indexes)
        self._is_fetching = False

    async def _call(self) -> bytes:
        peer = self._peer()
        try:
            if peer is not None:
                return await SETTLED.call(peer, None)
        except ObjstoreError:
            pass
        self.avoid_until = monotonic() + AVOID_S
        return b""
