"""The `ControlStore` interface, implemented on SQLite for a standalone node and on etcd for a cluster.

Stored keys are paths of ASCII text, values are small byte strings. Reads and deletes accept any text, because they carry names
from clients: such a key is simply absent. Every change makes a new revision of the whole store.
It is never on the data path: a caller that holds what it read before goes on without it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Final, Protocol, runtime_checkable

from msgspec import Struct

from objstore.model.errors import check

__all__ = [
    "CLUSTER_KEY",
    "STATE_BEHIND",
    "VALUE_BYTES_MAX",
    "Change",
    "ControlStore",
    "Item",
    "MirroredStore",
    "Precondition",
    "Stamp",
    "check_value",
]

CLUSTER_KEY: Final = "cluster/id"
"""Written once, by whoever founds a cluster. In the control store of one machine: what it has become a part of."""
VALUE_BYTES_MAX: Final = 1024 * 1024
"""Larger values are a bug of the caller; etcd takes requests of 1.5 MiB."""
STATE_BEHIND: Final = 2**63
"""Published instead of a generation while a node's mirror is known to be stale. No process may serve requests then."""


class Item(Struct, frozen=True):
    """A key with its value and the revision that wrote it."""

    key: str
    value: bytes
    revision: int


class Change(Struct, frozen=True):
    """A change seen by a watch; `value` is None for a removal."""

    key: str
    value: bytes | None
    revision: int


class Precondition(Struct, frozen=True):
    """An item that somebody holds for as long as it keeps the revision with which he wrote it."""

    key: str
    revision: int


class Stamp(Struct, frozen=True):
    """Lineage data that etcd checks and writes in the transaction of a change. See `objstore.cluster.control.lineage`."""

    after: Precondition | None
    """This item must have this revision or a later one. Otherwise etcd was rolled back, and the change fails."""
    writes: Mapping[str, bytes | None]
    """Further items to write; None deletes one."""


class ControlStore(Protocol):
    """Linearizable key-value store with compare-and-set and watches.

    Every method raises `Unavailable` when the store cannot be reached; a change may then have happened or not.
    """

    @property
    def generation(self) -> int:
        """A number that validates caches without any I/O (`objstore.cluster.control.cache`).

        It changes before a change of the store is visible or acknowledged, and no later state has the same number. It is 0
        while nothing may be cached.
        """
        ...

    async def revision(self) -> int:
        """Return the revision of the last change, 0 before the first.

        Who takes it, then lists, then watches after it, misses nothing; changes may come that the listing showed already.
        """
        ...

    async def get(self, key: str) -> Item | None:
        """Return the item, or None."""
        ...

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """Return items in order of key, strictly after `after` (a whole key); limit 0 = all."""
        ...

    async def put(
        self, key: str, value: bytes, *, expected_revision: int | None = None
    ) -> int | None:
        """Write and return the new revision.

        With `expected_revision` (0 = must not exist) the write happens only if the item's revision still is that one;
        otherwise nothing changes and None is returned.
        """
        ...

    async def delete(self, key: str, *, expected_revision: int | None = None) -> bool:
        """Remove; False if there was nothing, or the expected revision was another."""
        ...

    def watch(self, prefix: str, *, after_revision: int) -> AsyncIterator[Change]:
        """Yield every later change below a prefix, in order, without gaps.

        Raises `HistoryForgotten` where changes after the revision are not kept any more.
        """
        ...


@runtime_checkable
class MirroredStore(Protocol):
    """A control store that reads a copy, which can fall behind."""

    def require_current(self) -> None:
        """Raise `Unavailable` if the copy is known to lack changes, so that no request may be served."""
        ...


def check_value(value: bytes) -> None:
    """Raise `InvariantError` for a value that no adapter would take."""
    check(len(value) <= VALUE_BYTES_MAX, "a value of the control store is too large")
