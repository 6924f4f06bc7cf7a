"""The `ControlStore` interface, implemented on SQLite for a standalone node and on etcd for a cluster.

Stored keys are ASCII paths, and values are small byte strings. Reads and deletes accept any text as a key, because keys can
contain names from clients. Every change creates a new revision of the whole store. Object I/O does not depend on the store:
callers keep using what they have already read while it is unavailable.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from typing import Final, Protocol, runtime_checkable

from msgspec import Struct

from objstore.cluster.control.keys import BUCKETS, CLUSTER_KEY
from objstore.model.errors import check

__all__ = [
    "BUCKETS",
    "CLUSTER_KEY",
    "STATE_BEHIND",
    "VALUE_BYTES_MAX",
    "Change",
    "ControlSource",
    "ControlStore",
    "Item",
    "MirroredStore",
    "Precondition",
    "Stamp",
    "check_value",
]

VALUE_BYTES_MAX: Final = 1024 * 1024
"""The maximum size of a control store value. It fits etcd's request limit of 1.5 MiB. A larger value is a bug in the caller."""
STATE_BEHIND: Final = 2**63
"""A sentinel that tells worker processes to reject requests, because the node's local mirror of etcd is stale.

The main process writes it to the shared memory word that normally holds the control store's cache invalidation number.
"""


class Item(Struct, frozen=True):
    """A control store entry: a key, its value, and the revision at which it was last written."""

    key: str
    value: bytes
    revision: int


class Change(Struct, frozen=True):
    """A put or delete of one control store item, as a watch reports it. `value` is None for a delete."""

    key: str
    value: bytes | None
    revision: int


class Precondition(Struct, frozen=True):
    """A condition that an item still has a given revision. A lock holder attaches it to its writes as a fencing token."""

    key: str
    revision: int


class Stamp(Struct, frozen=True):
    """An extra condition and extra writes for an etcd transaction, which detect that etcd was restored to an older state.

    `objstore.cluster.control.lineage` explains the mechanism.
    """

    after: Precondition | None
    """A key and the minimum revision that it must have in etcd. A lower revision reveals a rollback, and the write fails."""
    writes: Mapping[str, bytes | None]
    """Further items to write in the same transaction, by key. A value of None deletes the item."""


class ControlStore(Protocol):
    """A linearizable key-value store with compare-and-set and watches.

    Every method raises `Unavailable` if the store cannot be reached. The outcome of a write is then unknown.
    """

    @property
    def generation(self) -> int:
        """A number that identifies the store's current state, so that caches can detect stale entries without I/O.

        The number changes before a write is visible or acknowledged, and is never reused for a later state. It is 0 while nothing
        may be cached. See `objstore.cluster.control.cache`.
        """
        ...

    async def revision(self) -> int:
        """Return the revision of the last change, or 0 if there has been none.

        A caller that reads the revision, then lists, then watches from that revision misses no change. The watch may repeat
        changes that the listing already showed.
        """
        ...

    async def get(self, key: str) -> Item | None:
        """Return the item with this key, or None if it does not exist."""
        ...

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """Return the items under a prefix in key order, starting after the full key `after`. A `limit` of 0 returns all."""
        ...

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        """Write an item and return the new revision.

        With `expected_revision` this is a compare-and-set: if the item has another revision, nothing changes and the result is
        None. An `expected_revision` of 0 requires that the item does not exist.
        """
        ...

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        """Delete an item. Return False if it does not exist or its revision is not `expected_revision`."""
        ...

    def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """Yield every change under a prefix after a revision, in order and without gaps.

        Raises `HistoryForgotten` if those changes have been compacted.
        """
        ...


@runtime_checkable
class MirroredStore(Protocol):
    """A control store that reads from a local mirror, which can fall behind."""

    def require_current(self) -> None:
        """Raise `Unavailable` if the mirror is known to be stale. The node must not serve requests then."""
        ...


def check_value(value: bytes) -> None:
    """Raise `InvariantError` if a value is too large for the control store (`VALUE_BYTES_MAX`)."""
    check(len(value) <= VALUE_BYTES_MAX, "a value of the control store is too large")


class ControlSource(Protocol):
    """The interface through which a mirror reads and writes etcd. `EtcdControlStore` implements it."""

    def forget_servers(self) -> None:
        """Accept the next etcd cluster that responds."""
        ...

    async def dump(self) -> tuple[int, Sequence[Item]]:
        """Return the current revision and all items at that revision."""
        ...

    async def get(self, key: str) -> Item | None:
        """Return the current item from etcd, or None."""
        ...

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
        stamp: Stamp | None = None,
    ) -> int | None:
        """Write an item to etcd and return the new revision, or None if a condition failed.

        `expected_revision` is a condition on this item. `while_held` is a condition on the revision of another item, such as a
        lock.
        """
        ...

    async def remove(
        self,
        key: str,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
        stamp: Stamp | None = None,
    ) -> int:
        """Delete an item from etcd. Return etcd's new revision, or 0 if the item is missing or a condition failed."""
        ...

    def watch_batches(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[Change], None]:
        """Yield the changes under `prefix` after `after_revision` in batches, until the connection to etcd ends."""
        ...
