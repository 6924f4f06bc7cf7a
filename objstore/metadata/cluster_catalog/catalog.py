"""The cluster catalog: sends each request to the leader of its partition, on this node or another.

A read first tries the replicas on this node (`local_reads`), and last any replica that is current (`leaderless_reads`).
A call that finds no leader, or loses its connection, is retried with the same operation ID until the retry timeout, so a client
sees only latency. A listing of a bucket that spans several partitions requests a page from each node that leads some of them,
and merges the pages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final, TypeVar

from msgspec.msgpack import encode

from objstore.consensus import ReplicaId
from objstore.metadata.cluster_catalog.bucket_read import BucketRead
from objstore.metadata.cluster_catalog.leaderless_reads import LeaderlessReads
from objstore.metadata.cluster_catalog.local_partitions import (
    GATHER,
    READ,
    SCAN,
    SUBMIT,
    GatherRequest,
    LocalPartitions,
    PartitionRequest,
    Submitted,
    Votes,
)
from objstore.metadata.cluster_catalog.local_reads import UNREAD, LocalReads
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.quorum_read import Claim
from objstore.metadata.cluster_catalog.read_encoding import (
    Walk,
    position_bytes,
    position_of,
    result_decoder,
)
from objstore.metadata.cluster_catalog.remote_reads import RemoteReads
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.lookups import submit_to_each
from objstore.metadata.page_merge import PageKind, PageRequest, merged_page
from objstore.metadata.partitioning import partition_of
from objstore.metadata.replicas.catalog import rejection_error, timeout_error
from objstore.metadata.routing import Read, Route, RoutedCatalog
from objstore.metadata.sqlite.reference_scan_by_page import ScanRequest, ScanStep
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.model.errors import NoSuchBucket, NotLeader, SlowDown, StorageFull, Unavailable
from objstore.model.names import ObjectKey, PartitionId
from objstore.model.objects import BucketRecord
from objstore.operating_system.machine import boot_time_s
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import SizedMethod
from objstore.rpc.router import is_unknown_method
from objstore.runtime import timeouts

__all__ = ["ClusterCatalog"]

R = TypeVar("R")
T = TypeVar("T")

RETRY_S: Final = 0.05
"""The longest wait between attempts while a partition has no serving leader."""
RPC_BYTES_MAX: Final = 256 * 1024
"""A catalog request above this size uses the bulk transport, because it would delay heartbeats on the RPC connection."""
FRAMED_ROWS_MAX: Final = {"list_current": 400, "list_versions": 400, "list_uploads": 16}
"""For each listing method, the maximum number of rows that is sure to fit into one RPC frame.

The limit for multipart uploads is low because their rows include the object's metadata.
"""


class ClusterCatalog(RoutedCatalog):
    """The `Catalog` of a cluster. It routes each request to the partition's leader, unless local replicas can serve the read."""

    def __init__(
        self, partitions: PartitionMap, host: NodeHost, local: LocalPartitions, reads: LocalReads
    ) -> None:
        self._local_reads = reads
        self.retry_timeout_s = timeouts.current.retry_s
        self._map = partitions
        self._host = host
        self._local_partitions = local
        self.remote = RemoteReads()
        self.leaderless = LeaderlessReads(partitions, host, local.catalog.thread, self.remote)

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        try:
            return await self.submit_to(partition_of(bucket.bucket_id, bucket.spread, key), command)
        except NoSuchBucket as error:
            raise NoSuchBucket(bucket_name=bucket.name) from error

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: Any) -> None:
        await submit_to_each(self.submit_to, bucket, make, fields)

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        async def submit() -> CommandResult:
            node = self._leader(partition)
            if node is None:
                return await self._local_partitions.submit(partition, command)
            request = Submitted(partition, command)  # type: ignore[arg-type]  # every command is one of `AnyCommand`
            call = SUBMIT.call(node, request, framed_bytes_max=RPC_BYTES_MAX)
            return await self._unless_moved([partition], call)

        return await self._retrying([partition], submit)

    async def scan(self, request: ScanRequest) -> ScanStep:
        partitions = request.partitions[:1]

        async def step() -> ScanStep:
            if (node := self._leader(partitions[0])) is None:
                return await self._local_partitions.scan(request)
            try:
                call = SCAN.call(node, request, framed_bytes_max=0)
                return await self._unless_moved(partitions, call)
            except Unavailable as error:
                if is_unknown_method(error):  # Release 0.5.0 only walks by key.
                    return ScanStep()
                raise

        return await self._retrying(partitions, step)

    def _dispatch(self, read: Read, arguments: Mapping[str, Any]) -> Coroutine[Any, Any, Any]:
        partitions = read.partitions(arguments)
        if read.route is Route.LOCAL:
            return self._read_led(read, partitions, arguments)
        attempt = self._walk if read.route is Route.WALK else self._read
        return self._retrying(
            partitions, partial(attempt, read, partitions, arguments), is_read=True
        )

    async def _read(
        self, read: Read, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        from_leaders = self._read_one if len(partitions) == 1 else self._read_many
        if read.route is Route.CURSORS:
            return await from_leaders(read, partitions, arguments)
        result = await self._local_reads.read(read.name, partitions, arguments)
        if result is not UNREAD:
            return result
        try:
            return await from_leaders(read, partitions, arguments)
        except NotLeader:
            if len(partitions) == 1:
                return await self._read_leaderless(read, partitions[0], arguments)
            if not self.leaderless.is_overdue():
                raise
        calls = [partial(self._read_alone, read, partition) for partition in partitions]
        return await _merged(read, BucketRead(calls, ()), [1] * len(calls), arguments)

    async def _read_alone(
        self,
        read: Read,
        partition: PartitionId,
        arguments: Mapping[str, Any],
        _claims: Sequence[Claim],
    ) -> tuple[Any, Votes]:
        """Read one of a bucket's partitions, from its leader if it has one."""
        try:
            result = await self._read_one(read, [partition], arguments)
        except NotLeader:
            result = await self._read_leaderless(read, partition, arguments)
        return result, Votes({}, {})

    async def _read_leaderless(
        self, read: Read, partition: PartitionId, arguments: Mapping[str, Any]
    ) -> Any:
        if self.leaderless.is_overdue():
            result = await self.leaderless.read(read.name, partition, arguments)
            if result is not UNREAD:
                return result
        raise NotLeader("the partition has no leader", partition=partition)

    async def _read_led(
        self, read: Read, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        """Run a catalog read on partitions that this node leads, without confirming leadership and without retries."""
        if not all(map(self._map.is_local, partitions)):
            raise NotLeader("another node leads the partition", partition=partitions[0])
        return await getattr(self._local_partitions.catalog, read.name)(**arguments)

    async def _read_one(
        self, read: Read, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        node = self._leader(partitions[0])
        if node is None:
            return await self._local_partitions.read(read.name, partitions, arguments)
        request = PartitionRequest(read.name, tuple(partitions), encode(arguments))
        data = await self._unless_moved(
            partitions, self._call(READ, node, request, read, arguments)
        )
        return result_decoder(read.name).decode(data)

    async def _walk(
        self, read: Read, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        """Read the next batch of a partition scan from the partition's leader. The scan position is sent as opaque bytes."""
        node = self._leader(partitions[0])
        if node is None:
            return await self._local_partitions.read(read.name, partitions, arguments)
        walk = Walk(partitions[0], position_bytes(arguments["after"]), arguments["limit"])
        request = PartitionRequest(read.name, tuple(partitions), encode(walk))
        call = partial(READ.call, node, request, framed_bytes_max=0)
        data = await self._unless_moved(partitions, self.remote.call(node, call, read.kind))
        found, position = result_decoder(read.name, is_walk=True).decode(data)
        return found, position_of(position)

    async def _read_many(
        self, read: Read, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        """Call each node that leads some of the partitions, and merge the results."""
        return await _merged(read, *self._bucket_read(read, partitions), arguments)

    def _bucket_read(
        self, read: Read, partitions: Sequence[PartitionId]
    ) -> tuple[BucketRead[Any], Sequence[int]]:
        """Prepare a read of a bucket's partitions that makes one call to each node that leads some of them.

        Return the `BucketRead`, and the number of these partitions that each node leads.
        """
        names, ring = self._map.names, self._map.ring
        claims = [Claim(p, (assigned := names[p]).epoch, assigned.leader) for p in partitions]
        by_replica: dict[ReplicaId, list[PartitionId]] = {}
        for claim in claims:
            by_replica.setdefault(claim.leader, []).append(claim.partition)
        by_node: dict[RemoteNode | None, list[PartitionId]] = {}
        for group in by_replica.values():
            by_node.setdefault(self._leader(group[0]), []).extend(group)
        # The responses are sure to include two of a partition's three voters only if the read skips at most one node.
        if ring is None or len({member.node for member in ring.members}) > len(by_node) + 1:
            claims = []
        nodes = [partial(self._gather, node, read, group) for node, group in by_node.items()]
        return BucketRead(nodes, claims), [len(group) for group in by_node.values()]

    async def _gather(
        self,
        node: RemoteNode | None,
        read: Read,
        partitions: Sequence[PartitionId],
        arguments: Mapping[str, Any],
        claims: Sequence[Claim],
    ) -> tuple[Any, Votes]:
        name = read.name
        if node is None:
            return await self._local_partitions.gather(name, partitions, arguments, claims)
        request = GatherRequest(
            PartitionRequest(name, tuple(partitions), encode(arguments)), claims
        )
        call = self._call(GATHER, node, request, read, arguments)
        response = await self._unless_moved(partitions, call)
        return result_decoder(name).decode(response.result), response.votes

    def _call(
        self,
        method: SizedMethod[R, T],
        node: RemoteNode,
        request: R,
        read: Read,
        arguments: Mapping[str, Any],
    ) -> Coroutine[Any, Any, T]:
        framed_bytes_max = _framed_bytes_max(read, arguments)
        call = partial(method.call, node, request, framed_bytes_max=framed_bytes_max)
        return self.remote.call(node, call, None if framed_bytes_max else read.kind)

    def _leader(self, partition: PartitionId) -> RemoteNode | None:
        """Return the remote node that leads a partition, or None if this node leads it.

        Raises `NotLeader` if the partition has no known leader, or if the leader's node is not connected.
        """
        if self._map.is_local(partition):
            return None
        node = self._map.remote_node_of(self._map.names[partition].leader)
        if node is None or not node.is_connected:
            raise NotLeader("the leader cannot be reached", partition=partition)
        return node

    async def _unless_moved(
        self, partitions: Iterable[PartitionId], call: Coroutine[Any, Any, T]
    ) -> T:
        """Await the RPC `call` to the leader of `partitions`. Raise `NotLeader` as soon as any of them gets a new leader.

        Waiting for the old leader could be futile, because its node may be isolated and never respond.
        """
        task = asyncio.get_running_loop().create_task(call)
        self._map.cancel_on_leader_change(partitions, task)
        try:
            return await task
        except asyncio.CancelledError:
            caller = asyncio.current_task()
            if caller is not None and caller.cancelling():
                raise
            raise NotLeader("another leader was assigned; the outcome is unknown") from None

    async def _retrying(
        self,
        partitions: Sequence[PartitionId],
        call: Callable[[], Awaitable[T]],
        *,
        is_read: bool = False,
    ) -> T:
        """Run a catalog request, and retry it after transient errors until the retry timeout expires.

        `SlowDown` (overload) and `StorageFull` end the retries at once. The timeout includes a suspend of this machine, because
        a command would be applied again after its stored result has expired. A read may be slow for any time, so if its
        first attempt fails, the timeout begins then, unless the leader was silent.
        """
        until = boot_time_s() + self.retry_timeout_s
        failure: Exception | None = None
        while True:
            try:
                return await call()
            except (SlowDown, StorageFull) as error:
                raise rejection_error(error, after=failure) from failure
            except (Unavailable, NotLeader, TimeoutError) as error:
                if is_read and failure is None and not isinstance(error, TimeoutError):
                    until = boot_time_s() + self.retry_timeout_s
                failure = error
            waiting = self._host if all(map(self._map.is_local, partitions)) else self._map
            await waiting.wait_for_change(min(until - boot_time_s(), RETRY_S))
            if boot_time_s() >= until:
                raise timeout_error(failure)


async def _merged(
    read: Read, nodes: BucketRead[Any], weights: Sequence[int], arguments: Mapping[str, Any]
) -> Any:
    if not isinstance(read.merge, PageKind):
        return read.merge(await nodes.call(dict.fromkeys(range(len(weights)), arguments)))

    def fetch(requests: Sequence[PageRequest]) -> Awaitable[Sequence[Any]]:
        return nodes.call(
            {node: {**arguments, "after": after, "limit": limit} for node, after, limit in requests}
        )

    return await merged_page(read.merge, weights, fetch, arguments["after"], arguments["limit"])


def _framed_bytes_max(read: Read, arguments: Mapping[str, Any]) -> int:
    """Return the largest request size, in bytes, that this read may send over the RPC connection instead of the bulk transport.

    Return 0, which forces the bulk transport, if the read asks for more data than is sure to fit into one RPC frame.
    """
    rows_max = FRAMED_ROWS_MAX.get(read.name)
    is_large = read.is_large if rows_max is None else arguments["limit"] > rows_max
    return 0 if is_large else RPC_BYTES_MAX
