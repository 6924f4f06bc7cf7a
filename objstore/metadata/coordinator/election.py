"""The coordinator election: the coordinator is the node that the control-store item `steward` names.

It uses no lease or clock. An elected node rewrites the item, and all its writes are conditional on that revision, so a paused
or isolated coordinator changes nothing. A node takes over if there is no coordinator, if it was the coordinator before a restart,
or if the coordinator has failed.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final, Protocol

import msgspec

from objstore.cluster.control.store import Change, Item, Precondition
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

COORDINATOR_KEY: Final = "steward"

HasFailed = Callable[[NodeId], Awaitable[bool]]
"""Returns whether enough nodes consider the given coordinator down."""


class CoordinatorRecord(msgspec.Struct, frozen=True, array_like=True):
    """Who holds the office."""

    node_id: NodeId


_CODEC: Final = RecordCodec(CoordinatorRecord, version=1)


def coordinator_in(value: bytes) -> NodeId:
    """Return who holds the office by its item."""
    return _CODEC.decode(value).node_id


class ElectionControl(Protocol):
    """The control store of a cluster's node: `EtcdMirror`."""

    @property
    def generation(self) -> int:
        """See `ControlStore`."""
        ...

    async def revision(self) -> int:
        """See `ControlStore`."""
        ...

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        ...

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """See `ControlStore`."""
        ...

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> int | None:
        """Write, if both items have the revisions that are expected."""
        ...

    async def delete(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> bool:
        """Remove, if both items have the revisions that are expected."""
        ...

    def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """See `ControlStore`."""
        ...


class TermStore:
    """`ControlStore` for one term of office: whatever is written through it is void when the term is over.

    Raises `OperationAborted` then.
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
        """See `ControlStore`."""
        revision = await self._control.put(
            key, value, expected_revision=expected_revision, while_held=self._held
        )
        if revision is None:
            await self._check_term()
        return revision

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        """See `ControlStore`."""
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
    """One node's part in the election."""

    def __init__(self, control: ElectionControl, own: NodeId, has_failed: HasFailed) -> None:
        self._control = control
        self._own = own
        self._has_failed = has_failed
        self._held: Precondition | None = None
        """The term that this process has won."""

    async def term(self) -> Precondition | None:
        """Return this node's term, which may begin now, or None if another node is the coordinator. Raises `Unavailable`."""
        item = await self._control.get(COORDINATOR_KEY)
        revision = 0 if item is None else item.revision
        if self._held is not None and self._held.revision == revision:
            return self._held
        self._held = None
        holder = self._own if item is None else coordinator_in(item.value)
        if holder != self._own and not await self._has_failed(holder):
            return None
        data = _CODEC.encode(CoordinatorRecord(self._own))
        taken = await self._control.put(COORDINATOR_KEY, data, expected_revision=revision)
        if taken is not None:
            self._held = Precondition(COORDINATOR_KEY, taken)
        return self._held
