"""The coordinator election: the coordinator is the node whose ID is stored under the control store key `steward`.

It uses no lease or clock. A node wins by rewriting that key, and makes all its later writes conditional on the resulting
revision. A paused or isolated coordinator that has been replaced therefore cannot change anything. A node takes over if there is
no coordinator, if it was the coordinator before a restart, or if the coordinator has failed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import msgspec

from objstore.cluster.control.keys import COORDINATOR_KEY
from objstore.cluster.control.store import ControlStore, Precondition
from objstore.model.errors import OperationAborted
from objstore.model.names import NodeId
from objstore.model.versioned import RecordCodec

__all__ = [
    "COORDINATOR_KEY",
    "CoordinatorRecord",
    "Election",
    "ElectionControl",
    "HasFailed",
    "TermStore",
    "coordinator_in",
]


HasFailed = Callable[[NodeId], Awaitable[bool]]
"""A function that returns whether a majority of the electing nodes considers the given coordinator down."""


class CoordinatorRecord(msgspec.Struct, frozen=True, array_like=True):
    """The control store record that names the current coordinator."""

    node_id: NodeId


_CODEC: Final = RecordCodec(CoordinatorRecord, version=1)


def coordinator_in(value: bytes) -> NodeId:
    return _CODEC.decode(value).node_id


class ElectionControl(ControlStore, Protocol):
    """A `ControlStore` whose writes can also be conditional on a second key. `EtcdMirror` implements it."""

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> int | None:
        """Write `key` if it is at `expected_revision` and `while_held`, a required revision of a second key, still holds."""
        ...

    async def delete(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> bool:
        """Delete `key` if it is at `expected_revision` and `while_held`, a required revision of a second key, still holds."""
        ...


class TermStore:
    """A `ControlStore` that accepts writes only during one coordinator term of this node.

    After that term has ended, writes raise `OperationAborted`.
    """

    generation = 0

    def __init__(self, control: ElectionControl, held: Precondition) -> None:
        self._control = control
        self._held = held
        self.revision = control.revision
        self.get = control.get
        self.list = control.list
        self.watch = control.watch

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        revision = await self._control.put(
            key, value, expected_revision=expected_revision, while_held=self._held
        )
        if revision is None:
            await self._check_term()
        return revision

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        is_gone = await self._control.delete(
            key, expected_revision=expected_revision, while_held=self._held
        )
        if not is_gone:
            await self._check_term()
        return is_gone

    async def _check_term(self) -> None:
        item = await self._control.get(self._held.key)
        if item is None or item.revision != self._held.revision:
            raise OperationAborted("another node is the coordinator now")


class Election:
    """One node's side of the coordinator election."""

    def __init__(self, control: ElectionControl, node: NodeId, has_failed: HasFailed) -> None:
        self._control = control
        self._node = node
        self._has_failed = has_failed
        self._held: Precondition | None = None
        """The coordinator term that this process has won, identified by the revision of the coordinator record in etcd."""

    async def term(self) -> Precondition | None:
        """Try to become or stay the coordinator. Raises `Unavailable` if the control store cannot be reached.

        Return this node's term, as a precondition for its control store writes, or None if another node is the coordinator.
        """
        item = await self._control.get(COORDINATOR_KEY)
        revision = 0 if item is None else item.revision
        if self._held is not None and self._held.revision == revision:
            return self._held
        self._held = None
        holder = self._node if item is None else coordinator_in(item.value)
        if holder != self._node and not await self._has_failed(holder):
            return None
        data = _CODEC.encode(CoordinatorRecord(self._node))
        taken = await self._control.put(COORDINATOR_KEY, data, expected_revision=revision)
        if taken is not None:
            self._held = Precondition(COORDINATOR_KEY, taken)
        return self._held
