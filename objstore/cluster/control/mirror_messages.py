"""Messages that the etcd mirrors of two nodes exchange."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Literal, NamedTuple

import msgspec

from objstore.cluster.control.store import Change, Item, Precondition

__all__ = ["Cursor", "EtcdCall", "Link", "Position", "Update"]


class Link(IntEnum):
    """The state of a mirror's connection to etcd."""

    DETACHED = 0
    FOLLOWING = 1
    DIVERGED = 2
    """The mirror has changes that a rollback has removed from etcd."""


class Position(NamedTuple):
    """How far a node's mirror of etcd has advanced. Heartbeats carry it as a tuple."""

    recoveries: int = 0
    repairs: int = 0
    revision: int = 0
    """The last etcd revision that the mirror has; 0 if the mirror is empty or was restored from a backup."""
    link: int = Link.DETACHED

    @classmethod
    def of(cls, reported: Sequence[int]) -> Position:
        """Decode a reported position. An older node reports none, and a newer one may report more fields."""
        return cls(*reported[: len(cls._fields)])

    @property
    def generation(self) -> tuple[int, int]:
        """The counts of etcd's recoveries and repairs.

        Both renumber revisions, so only positions with equal counts are comparable.
        """
        return self.recoveries, self.repairs

    @property
    def order(self) -> tuple[int, int, int]:
        """The sort key: a newer mirror has a higher one."""
        return self.recoveries, self.repairs, self.revision


class Cursor(msgspec.Struct, frozen=True):
    """The state of the caller's mirror, with enough detail to check that the callee has the same history."""

    position: tuple[int, ...] = ()
    newest_write: Precondition | None = None


class Update(msgspec.Struct, frozen=True):
    """The response to a `Cursor`: either the later changes, or a snapshot of all items."""

    revision: int
    changes: Sequence[Change] = ()
    items: Sequence[Item] | None = None


class EtcdCall(msgspec.Struct, frozen=True):
    """A read or write that must go to etcd, directly or through a peer."""

    operation: Literal["get", "put", "delete"]
    key: str
    value: bytes = b""
    expected_revision: int | None = None
    while_held: Precondition | None = None
