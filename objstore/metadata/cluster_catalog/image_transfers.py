"""Replica image transfers between nodes. Each batch of rows is sent as the payload of one bulk RPC."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar

import msgspec

from objstore.consensus import ReplicaId
from objstore.metadata.replicas.transfer.image_receiver import STAGE_S, ImageReceiver
from objstore.metadata.sqlite.partition_rows import CopyId, Removal, Slice
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import BulkMethod, Codec
from objstore.rpc.router import Router, is_unknown_method

__all__ = ["CopyService", "RemoteTarget"]

T = TypeVar("T")


class _Staging(msgspec.Struct, frozen=True, array_like=True):
    replica: ReplicaId
    partition: PartitionId
    copy: CopyId = (ReplicaId(""), 0)


_IS_STORED: Final = Codec[bool](
    lambda is_stored: b"\x01" if is_stored else b"", lambda data: data == b"\x01"
)

STAGE: Final = BulkMethod[_Staging, bool]("replicas.stage", STAGE_S, response=_IS_STORED)
"""The RPC that sends a batch of rows of an image to a replica, and returns whether the replica stored the batch.

A call with an empty payload starts a new transfer.
"""
UNSTAGE: Final = BulkMethod[_Staging, bool]("replicas.unstage", STAGE_S, response=_IS_STORED)
"""The RPC that removes outdated rows from a replica image that is being received. Its payload is a `Removal`."""
DIGEST: Final = BulkMethod[_Staging, bytes]("replicas.digest", 600.0)
"""The RPC that returns the digest of the image that a replica has received but not yet installed."""


class RemoteTarget:
    """An `ImageReceiver` that forwards an image to a replica on another node.

    Its methods block the calling thread while their RPCs run on the event loop `loop`.
    """

    def __init__(
        self, node: RemoteNode, replica: ReplicaId, loop: asyncio.AbstractEventLoop
    ) -> None:
        self._node = node
        self._replica = replica
        self._loop = loop

    def stage(self, partition: PartitionId, copy: CopyId, piece: Slice | None) -> bool:
        payload = [] if piece is None else [msgspec.msgpack.encode(piece)]
        method = UNSTAGE if isinstance(piece, Removal) else STAGE
        return self._call(method, _Staging(self._replica, partition, copy), payload)

    def can_remove(self, partition: PartitionId, copy: CopyId) -> bool:
        try:
            self.stage(partition, copy, Removal("gc", b"", []))
        except ObjstoreError as error:
            if is_unknown_method(error):
                return False
            raise
        return True

    def digest(self, partition: PartitionId) -> bytes:
        return self._call(DIGEST, _Staging(self._replica, partition), [])

    def _call(self, method: BulkMethod[_Staging, T], staging: _Staging, payload: list[bytes]) -> T:
        call = asyncio.run_coroutine_threadsafe(
            method.call(self._node, staging, payload), self._loop
        )
        try:
            return call.result(method.timeout_s + 1)[0]
        except TimeoutError:
            call.cancel()
            raise DriveUnavailable("the image's target replica does not respond") from None


class CopyService:
    """RPC handlers that receive replica images for the replicas on this node."""

    def __init__(self, target_of: Callable[[ReplicaId], ImageReceiver | None]) -> None:
        """`target_of` returns a replica's image receiver, or None if the replica is not in service here."""
        self._target_of = target_of

    def register(self, router: Router) -> None:
        router.register_bulk(STAGE, partial(self._stage, Slice))
        router.register_bulk(UNSTAGE, partial(self._stage, Removal))
        router.register_bulk(DIGEST, self._digest)

    async def _stage(
        self, kind: type[Slice], staging: _Staging, payload: memoryview
    ) -> tuple[bool, tuple[()]]:
        piece = kind(*msgspec.msgpack.decode(payload, type=Slice)) if len(payload) else None
        target = self._target(staging)
        is_stored = await asyncio.to_thread(target.stage, staging.partition, staging.copy, piece)
        return is_stored, ()

    async def _digest(self, staging: _Staging, _payload: memoryview) -> tuple[bytes, tuple[()]]:
        return self._target(staging).digest(staging.partition), ()

    def _target(self, staging: _Staging) -> ImageReceiver:
        target = self._target_of(staging.replica)
        if target is None:
            raise DriveUnavailable("this store is out of service", drive=staging.replica)
        return target
