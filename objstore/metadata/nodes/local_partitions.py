"""What this node leads: read and changed by its own gateway, and by those of other nodes.

Nothing is answered that is not led here, and no read before its leaders have proved themselves. Who asks goes on looking.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.nodes.remote_node import BulkMethods, RpcMethods
from objstore.metadata.nodes.requests import Walk, position_bytes, position_of, question_of
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.state_machine.commands import AnyCommand, Command, CommandResult
from objstore.model.names import PartitionId

__all__ = ["READ", "SUBMIT", "WALKS", "LocalPartitions", "PartitionRequest", "Submitted"]

READ: Final = "led.read"
"""`PartitionRequest` -> what the method returns."""
SUBMIT: Final = "led.submit"
"""`Submitted` -> the result of the command."""


WALKS: Final = frozenset({"extents", "readable", "references"})
"""Methods that go through a partition, slice by slice: `Walk` -> what was found, and where to go on."""


class PartitionRequest(msgspec.Struct, frozen=True, array_like=True):
    """A method of the port `Catalog`, for the part of a bucket that some partitions hold."""

    name: str
    partitions: tuple[PartitionId, ...]
    question: bytes
    """As `metadata.nodes.questions` makes it."""


class Submitted(msgspec.Struct, frozen=True, array_like=True):
    """A command for a partition."""

    partition: PartitionId
    command: AnyCommand


class LocalPartitions:
    """Answers for the partitions that are led here; raises `NotLeader` or `Unavailable` for others, without waiting."""

    def __init__(self, host: NodeHost, catalog: ReplicatedCatalog) -> None:
        self._host = host
        self._catalog = catalog
        catalog.retry_timeout_s = 0.0  # whoever asks is patient
        self.methods: RpcMethods = {READ: self._answer_read, SUBMIT: self._answer_submit}
        self.bulk_methods: BulkMethods = {READ: self._bulk_read, SUBMIT: self._bulk_submit}

    async def read(
        self, name: str, partitions: Sequence[PartitionId], arguments: Mapping[str, Any]
    ) -> Any:
        """Return what a method of the port finds in some partitions."""
        await self._host.prove(partitions)
        if name == "find":
            return await self._catalog.find(**arguments)
        return await self._catalog.look_through(
            partitions, lambda catalog: getattr(catalog, name)(**arguments)
        )

    async def submit(self, partition: PartitionId, command: Command) -> CommandResult:
        """Have a command carried out."""
        return await self._catalog.submit_to(partition, command)

    async def _answer_read(self, body: bytes | memoryview) -> bytes:
        asked = msgspec.msgpack.decode(body, type=PartitionRequest)
        if asked.name in WALKS:
            walk = msgspec.msgpack.decode(asked.question, type=Walk)
            where = {"partition": walk.partition, "after": position_of(walk.after)}
            found, after = await self.read(
                asked.name, asked.partitions, {**where, "limit": walk.limit}
            )
            return msgspec.msgpack.encode((found, position_bytes(after)))
        question = msgspec.msgpack.decode(asked.question, type=question_of(asked.name))
        arguments = msgspec.structs.asdict(question)
        return msgspec.msgpack.encode(await self.read(asked.name, asked.partitions, arguments))

    async def _answer_submit(self, body: bytes | memoryview) -> bytes:
        submitted = msgspec.msgpack.decode(body, type=Submitted)
        return msgspec.msgpack.encode(await self.submit(submitted.partition, submitted.command))

    async def _bulk_read(self, _body: bytes, payload: memoryview) -> tuple[bytes, Sequence[bytes]]:
        return b"", [await self._answer_read(payload)]

    async def _bulk_submit(
        self, _body: bytes, payload: memoryview
    ) -> tuple[bytes, Sequence[bytes]]:
        return b"", [await self._answer_submit(payload)]
