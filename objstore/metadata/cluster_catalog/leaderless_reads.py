"""Reads of a partition that has no working leader, as after the loss of one node and of a drive in another.

The reader asks the nodes for the log positions of their replicas, and reads from one that `objstore.consensus.log_positions`
shows to be current. A node also reports the final position of a replica whose drive has failed, until the node restarts. That
position and the last working replica then form a majority. No write is possible, and no part of this needs etcd.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final

import msgspec

from objstore.consensus import ReplicaId
from objstore.consensus.log_positions import LogPosition, current_replicas
from objstore.metadata.catalog_files import Store
from objstore.metadata.cluster_catalog.local_reads import UNREAD
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.read_encoding import arguments_decoder, result_decoder
from objstore.metadata.cluster_catalog.remote_reads import READ_S_MAX, RemoteReads
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.replicas.reads.read_thread import FileFault, ReadThread, ReplicaFiles
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.routing import READS
from objstore.model.errors import DriveUnavailable, ObjstoreError, Unavailable
from objstore.model.names import PartitionId
from objstore.rpc.method import Method, SizedMethod
from objstore.rpc.router import Router

__all__ = ["LeaderlessReads"]

_FAILOVER_S: Final = 2.0
"""How long reads must have failed before this is tried, so that an ordinary failover causes no extra RPCs."""
_FORGET_S: Final = 60.0
_POSITION_S: Final = 0.5


class ReplicaRequest(msgspec.Struct, frozen=True, array_like=True):
    """A request to run a `Catalog` read on one replica, without a check of its leader."""

    replica: ReplicaId
    partition: PartitionId
    name: str
    arguments: bytes


POSITIONS: Final = Method[PartitionId, list[LogPosition]]("replicas.positions", 1.0)
READ_REPLICA: Final = SizedMethod[ReplicaRequest, bytes]("replicas.read", READ_S_MAX)


class LeaderlessReads:
    """Both sides of such a read. A worker process has no replicas, and reaches those of its node by RPC."""

    def __init__(
        self,
        partitions: PartitionMap,
        host: NodeHost,
        thread: ReadThread[Store],
        remote: RemoteReads,
    ) -> None:
        self._remote = remote
        self._map = partitions
        self._host = host
        self._thread = thread
        self._failed_first_s = self._failed_last_s = -_FORGET_S

    def register(self, router: Router) -> None:
        router.register(POSITIONS, self._positions)
        router.register(READ_REPLICA, self._serve)

    def is_overdue(self) -> bool:
        """Note that a read found no leader, and return whether that has gone on for longer than a failover."""
        now = monotonic()
        if now - self._failed_last_s > _FORGET_S:
            self._failed_first_s = now
        self._failed_last_s = now
        return now - self._failed_first_s >= _FAILOVER_S

    async def read(self, name: str, partition: PartitionId, arguments: Mapping[str, Any]) -> Any:
        """Return `UNREAD` if no replica is known to be current."""
        if (ring := self._map.ring) is None:
            return UNREAD
        nodes = {self._map.node_id_of(ReplicaId(drive)) for drive in ring.homes(partition)}
        peers = [peer for peer in map(self._map.peer, nodes) if peer and peer.is_connected]
        local, remote = await asyncio.gather(
            self._positions(partition), POSITIONS.broadcast(peers, partition)
        )
        found = [*local, *(each for group in remote.responses.values() for each in group)]
        for replica in current_replicas(found):
            request = ReplicaRequest(replica, partition, name, msgspec.msgpack.encode(arguments))
            node = self._map.remote_node_of(replica)
            with suppress(Unavailable):
                if node is None:
                    return result_decoder(name).decode(await self._serve(request))
                call = partial(READ_REPLICA.call, node, request, framed_bytes_max=0)
                return result_decoder(name).decode(
                    await self._remote.call(node, call, READS[name].kind)
                )
        return UNREAD

    async def _positions(self, partition: PartitionId) -> list[LogPosition]:
        async def position(store: ReplicaStore) -> LogPosition | None:
            with suppress(ObjstoreError, TimeoutError):
                async with asyncio.timeout(_POSITION_S):
                    return await store.position(partition)
            return None

        # A drive that was moved to another node may have continued there.
        stopped = [
            store
            for replica, store in self._host.stopped.items()
            if self._map.node_id_of(replica) == self._map.node_id
        ]
        stores = [store for store in (*self._host.stores, *stopped) if partition in store.promises]
        return list(filter(None, await asyncio.gather(*map(position, stores))))

    async def _serve(self, request: ReplicaRequest) -> bytes:
        store = next((each for each in self._host.stores if each.replica == request.replica), None)
        if store is None:
            raise DriveUnavailable("the replica is out of service", drive=request.replica)
        files = ReplicaFiles({request.partition: store}, self._thread)
        read = getattr(SqlCatalog(files, among=[request.partition]), request.name)
        arguments = arguments_decoder(request.name).decode(request.arguments)
        try:
            call = partial(read, **msgspec.structs.asdict(arguments))
            result = await self._thread.run(call, READS[request.name].kind)
        except FileFault as fault:
            raise DriveUnavailable(f"the replica cannot be read: {fault.cause}") from fault
        return msgspec.msgpack.encode(result)
