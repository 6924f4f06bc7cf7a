"""Serves catalog requests for the partitions that this node leads. They come from the S3 gateway of any node.

A request for any other partition fails at once, and the caller retries. Every read requires a majority of the voters to confirm
the leader. This node normally runs that check. For the multi-partition read RPC `GATHER`, the caller runs it
(`objstore.metadata.cluster_catalog.bucket_read`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from objstore.consensus import ReplicaId
from objstore.metadata.cluster_catalog.quorum_read import Claim, confirms
from objstore.metadata.cluster_catalog.read_encoding import (
    Walk,
    arguments_decoder,
    position_bytes,
    position_of,
)
from objstore.metadata.cluster_catalog.remote_reads import READ_S_MAX, READING
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.cluster_catalog.write_hold import WriteHold
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.sqlite.reference_scan_by_page import ScanRequest, ScanStep
from objstore.metadata.state_machine.commands import AnyCommand, Command, CommandResult
from objstore.model.names import PartitionId
from objstore.rpc.method import SizedMethod
from objstore.rpc.router import Router

__all__ = [
    "GATHER",
    "READ",
    "SCAN",
    "SUBMIT",
    "GatherRequest",
    "Gathered",
    "LocalPartitions",
    "PartitionRequest",
    "Submitted",
    "Votes",
]


WALKS: Final = frozenset({"extents", "readable", "references"})
"""The names of the `Catalog` methods that scan a partition in batches. Each returns a batch and the position to resume from."""


class PartitionRequest(msgspec.Struct, frozen=True, array_like=True):
    """An RPC request to run a `Catalog` read method on the given partitions only."""

    name: str
    partitions: tuple[PartitionId, ...]
    question: bytes
    """The arguments of the `Catalog` method, encoded as a MessagePack map by parameter name."""


class Submitted(msgspec.Struct, frozen=True, array_like=True):
    """An RPC request that proposes a command to a partition."""

    partition: PartitionId
    command: AnyCommand


class GatherRequest(msgspec.Struct, frozen=True, array_like=True):
    """An RPC request to read several partitions of a bucket from the node that leads them.

    `claims` lists the expected leaders of all partitions that the caller is reading, including those led by other nodes. The
    response says which of these leaders the responding node's replicas still follow, so the caller can confirm each leader
    without another round trip.
    """

    read: PartitionRequest
    claims: Sequence[Claim]


class Votes(msgspec.Struct, frozen=True, array_like=True):
    """The part of a read response that says which partition leaders the responding node's replicas still follow.

    The caller combines these from all nodes, to check that a majority still follows each leader that it read from.
    """

    unproven: dict[PartitionId, Sequence[ReplicaId]]
    """The partitions that the node read without confirming that it still leads them, each mapped to its voters.

    The caller must check that a majority of those voters confirms the leader.
    """
    confirmed: dict[ReplicaId, list[PartitionId]]
    """For each replica on the responding node, the partitions in which it confirms the leader that the caller expects."""


class Gathered(msgspec.Struct, frozen=True, array_like=True):
    """A node's response to a read of several partitions: the encoded result, and the leaders that its replicas still follow."""

    result: msgspec.Raw
    votes: Votes


GATHER: Final = SizedMethod[GatherRequest, Gathered]("led.gather", READ_S_MAX)
READ: Final = SizedMethod[PartitionRequest, bytes]("led.read", READ_S_MAX)
"""The RPC that runs a `Catalog` read on a leader. It returns the method's encoded return value."""
SCAN: Final = SizedMethod[ScanRequest, ScanStep]("led.scan", 30.0)
SUBMIT: Final = SizedMethod[Submitted, CommandResult]("led.submit", 15.0)

_WALK: Final = msgspec.msgpack.Decoder(Walk)


class LocalPartitions:
    """Serves reads and commands for the partitions that this node leads. For any other partition, the call fails at once."""

    def __init__(self, host: NodeHost, catalog: ReplicatedCatalog) -> None:
        self._host = host
        self.catalog = catalog
        self.hold = WriteHold()
        catalog.retry_timeout_s = 0.0  # the caller retries

    def register(self, router: Router) -> None:
        router.register(READ, self._read)
        router.register(SCAN, self.scan)
        router.register_immediate(READING, lambda _request: self.catalog.thread.disk.is_busy)
        router.register(GATHER, self._gather)
        router.register(SUBMIT, lambda request: self.submit(request.partition, request.command))

    async def read(
        self, name: str, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        """Confirm with a quorum that this node still leads these partitions, then call the `Catalog` method `name` on them."""
        await self._host.check_leadership(partitions)
        self._note_read()
        if name == "find":
            return await self.catalog.find(**arguments)
        return await self.catalog.read_partitions(name, partitions, arguments)

    async def gather(
        self,
        name: str,
        partitions: Sequence[PartitionId],
        arguments: Mapping[str, Any],
        claims: Sequence[Claim],
    ) -> tuple[Any, Votes]:
        """Run the `Catalog` read method `name`, and also report which partition leaders this node's replicas still follow.

        `claims` lists the leaders that the caller expects. A partition that its expected leader serves here is read without a
        quorum check. The caller must then confirm that leader by counting the responses of all nodes. For any other partition,
        this node confirms its leadership with a quorum before it reads.
        """
        host, votes = self._host, Votes({}, {})
        for store in host.stores:
            promises = store.promises
            confirmed = [claim for claim in claims if confirms(promises, claim)]
            votes.confirmed[store.replica] = [claim.partition for claim in confirmed]
            for claim in confirmed:
                partition = claim.partition
                is_leader = claim.leader == store.replica and host.is_serving(partition)
                if is_leader and partition in partitions and host.at(partition) is store:
                    votes.unproven[partition] = host.voters_of(partition)
        if others := [partition for partition in partitions if partition not in votes.unproven]:
            await host.check_leadership(others)
        self._note_read()
        return await self.catalog.read_partitions(name, partitions, arguments), votes

    async def scan(self, request: ScanRequest) -> ScanStep:
        """Run a step of a reference scan. It begins with those of the partitions whose leadership a quorum confirms."""
        if not request.step:
            first, *others = request.partitions
            led = [first, *filter(self._host.is_serving, others)]
            await self._host.check_leadership(led)
            request = msgspec.structs.replace(request, partitions=led)
        return await self.catalog.scan(request)

    def _note_read(self) -> None:
        for store in self._host.stores:
            store.note_read()

    async def submit(self, partition: PartitionId, command: Command) -> CommandResult:
        await self.hold.wait()
        return await self.catalog.submit_to(partition, command)

    async def _read(self, request: PartitionRequest) -> bytes:
        if request.name in WALKS:
            walk = _WALK.decode(request.question)
            where = {"partition": walk.partition, "after": position_of(walk.after)}
            found, after = await self.read(
                request.name, request.partitions, {**where, "limit": walk.limit}
            )
            return msgspec.msgpack.encode((found, position_bytes(after)))
        result = await self.read(request.name, request.partitions, _arguments(request))
        return msgspec.msgpack.encode(result)

    async def _gather(self, request: GatherRequest) -> Gathered:
        read = request.read
        result, votes = await self.gather(
            read.name, read.partitions, _arguments(read), request.claims
        )
        return Gathered(msgspec.Raw(msgspec.msgpack.encode(result)), votes)


def _arguments(request: PartitionRequest) -> dict[str, Any]:
    return msgspec.structs.asdict(arguments_decoder(request.name).decode(request.question))
