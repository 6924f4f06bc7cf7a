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
    """The mirror has changes that etcd no longer has, because etcd was rolled back."""


class Position(NamedTuple):
    """How far a node's mirror of etcd has advanced. Heartbeats carry it as a tuple."""

    recoveries: int = 0
    repairs: int = 0
    revision: int = 0
    """The last etcd revision that the mirror has; 0 if the mirror is empty or was restored from a backup."""
    link: int = Link.DETACHED

    @classmethod
    def of(cls, reported: Sequence[int]) -> Position:
        """Decode the tuple that a peer sent. An older release sends an empty one, and a newer release may add fields."""
        return cls(*reported[: len(cls._fields)])

    @property
    def generation(self) -> tuple[int, int]:
        """The number of the last rebuild of etcd, and how often an etcd rollback was repaired.

        Both events renumber revisions, so the revisions of two mirrors are comparable only if both numbers are equal.
        """
        return self.recoveries, self.repairs

    @property
    def order(self) -> tuple[int, int, int]:
        """A sort key that orders mirrors from the least to the most up to date."""
        return self.recoveries, self.repairs, self.revision


class Cursor(msgspec.Struct, frozen=True):
    """How far a node's mirror of etcd has advanced, sent with its request for updates from a peer.

    The peer uses the cursor to check that the two mirrors have the same history.
    """

    position: tuple[int, ...] = ()
    newest_write: Precondition | None = None


class Update(msgspec.Struct, frozen=True):
    """A peer's response when a node's mirror of etcd must catch up: the changes that the mirror lacks, or else all items."""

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

    @property
    def names_revision(self) -> bool:
        """Whether a condition holds only in the etcd from which the caller has read it."""
        return bool(self.expected_revision or self.while_held)
