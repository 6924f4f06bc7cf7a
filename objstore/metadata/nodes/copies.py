"""Copies of partitions for stores of other nodes: slices travel as bytes of bulk requests, one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Future
from typing import Any, Final

import msgspec

from objstore.consensus import ReplicaId
from objstore.metadata.nodes.remote_node import BulkMethods, RemoteNode
from objstore.metadata.replicas.copy_target import STAGE_S, CopyTarget
from objstore.metadata.sqlite.partition_rows import CopyId, Slice
from objstore.model.errors import DriveUnavailable
from objstore.model.names import PartitionId

__all__ = ["CopyService", "RemoteTarget"]

STAGE: Final = "replicas.stage"
"""`_Staging`, with a slice as payload, or nothing where a copy begins -> 1 where it is kept."""
DIGEST: Final = "replicas.digest"
"""`_Staging` -> the digest of what was written."""
DIGEST_S: Final = 600.0
_KEPT: Final = b"\x01"


class _Staging(msgspec.Struct, frozen=True, array_like=True):
    replica: ReplicaId
    partition: PartitionId
    copy: CopyId = (ReplicaId(""), 0)


class RemoteTarget:
    """A store of another node, as `CopyTarget`; `loop` is the one that talks to the node."""

    def __init__(
        self, node: RemoteNode, replica: ReplicaId, loop: asyncio.AbstractEventLoop
    ) -> None:
        self._node = node
        self._replica = replica
        self._loop = loop

    def stage(self, partition: PartitionId, copy: CopyId, piece: Slice | None) -> bool:
        """See `CopyTarget`."""
        body = msgspec.msgpack.encode(_Staging(self._replica, partition, copy))
        payload = [] if piece is None else [msgspec.msgpack.encode(piece)]
        return self._wait(STAGE, body, payload, STAGE_S) == _KEPT

    def digest(self, partition: PartitionId) -> bytes:
        """See `CopyTarget`."""
        body = msgspec.msgpack.encode(_Staging(self._replica, partition))
        return self._wait(DIGEST, body, [], DIGEST_S)

    def _wait(self, method: str, body: bytes, payload: Sequence[bytes], deadline_s: float) -> bytes:
        asking: Coroutine[Any, Any, tuple[bytes, memoryview]] = self._node.exchange(
            method, body, payload, deadline_s=deadline_s
        )
        answer: Future[tuple[bytes, memoryview]] = asyncio.run_coroutine_threadsafe(
            asking, self._loop
        )
        try:
            return answer.result(deadline_s + 1)[0]
        except TimeoutError:
            answer.cancel()
            raise DriveUnavailable("the target of a snapshot does not answer") from None


class CopyService:
    """Takes copies for the stores of this node."""

    def __init__(self, target_of: Callable[[ReplicaId], CopyTarget | None]) -> None:
        """Make it; `target_of` finds the stores of this process."""
        self._target_of = target_of
        self.bulk_methods: BulkMethods = {STAGE: self._stage, DIGEST: self._digest}

    async def _stage(self, body: bytes, payload: memoryview) -> tuple[bytes, Sequence[bytes]]:
        staging = msgspec.msgpack.decode(body, type=_Staging)
        piece = msgspec.msgpack.decode(payload, type=Slice) if len(payload) else None
        target = self._target(staging)
        is_kept = await asyncio.to_thread(target.stage, staging.partition, staging.copy, piece)
        return (_KEPT if is_kept else b""), ()

    async def _digest(self, body: bytes, _payload: memoryview) -> tuple[bytes, Sequence[bytes]]:
        staging = msgspec.msgpack.decode(body, type=_Staging)
        return await asyncio.to_thread(self._target(staging).digest, staging.partition), ()

    def _target(self, staging: _Staging) -> CopyTarget:
        target = self._target_of(staging.replica)
        if target is None:
            raise DriveUnavailable("this store is out of service", drive=staging.replica)
        return target
