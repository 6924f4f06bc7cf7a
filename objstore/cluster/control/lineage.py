"""Detects etcd rollbacks, by deciding whether one copy of the control store includes every change of another. No I/O.

Revision numbers cannot decide this, because an etcd that was restored from a backup reuses them. Instead, each connection of a
node to etcd is a *session* with its own *marker* key. Every write rewrites that marker in the same transaction (`Stamp`), so the
marker's revision is that of the session's last write. A node starts a new session whenever it reconnects, so no session writes
both before and after a rollback.

    contains      a state contains another if it has the other's newest marker at that revision or later
    fork point    the last revision that two states share is the highest revision that a session has reached in both

Markers are ordinary items, so compaction does not affect them. Older releases write no markers. Their writes are checked by
comparing items, which finds most rollbacks and raises no false alarm.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

import msgspec
import xxhash

from objstore.cluster.control.cluster_id import RECOVERIES_KEY, RESTORED_KEY
from objstore.cluster.control.keys import BUCKETS, IAM, LINEAGE
from objstore.cluster.control.store import CLUSTER_KEY, Item, Precondition, Stamp
from objstore.model.versioned import RecordCodec

__all__ = [
    "REPAIRS",
    "SESSIONS",
    "STAMPS",
    "ControlDump",
    "Fork",
    "contains",
    "find_fork",
    "has_write",
    "make_stamp",
    "new_session",
    "newest_write",
    "repair_item",
]

REPAIRS: Final = LINEAGE + "repair/"
STAMPS: Final = LINEAGE + "stamp/"
"""Key prefix of the marker items that reveal an etcd rollback. Every write updates a marker in the same transaction."""
SESSIONS: Final = STAMPS + "session/"
_TOMBSTONES: Final = STAMPS + "deleted/"
_TOMBSTONE_PREFIXES: Final = (IAM, BUCKETS)
_TOMBSTONE_SLOTS: Final = 4096
"""The maximum number of tombstones in etcd. A tombstone records the deletion of a bucket or an IAM record.

The deleted key is hashed to one of this many slots, each an etcd key. A new tombstone overwrites an older one in the same slot.
"""
SESSIONS_KEPT: Final = 512
_PRUNED_PER_WRITE: Final = 4


class Repair(msgspec.Struct, frozen=True, array_like=True):
    """A record of one repair of etcd: after an etcd rollback, a node restored the lost writes from its local mirror of etcd.

    The revisions in the record are those of the mirror, not the new ones that etcd assigned.
    """

    revision: int
    sessions: dict[str, int]
    """For each session (one connection of a node to etcd) that lost writes in the rollback, the revision of its last write."""


_CODEC: Final = RecordCodec(Repair, version=1)


@dataclass(frozen=True)
class ControlDump:
    """All items of etcd or of a mirror at one revision."""

    revision: int
    items: Mapping[str, Item]

    @classmethod
    def of(cls, revision: int, items: Iterable[Item]) -> ControlDump:
        return cls(revision, {item.key: item for item in items})

    @property
    def cluster(self) -> str:
        item = self.items.get(CLUSTER_KEY)
        return "" if item is None else item.value.decode()

    @property
    def recoveries(self) -> int:
        item = self.items.get(RECOVERIES_KEY)
        return 0 if item is None else int(item.value)

    @property
    def has_history(self) -> bool:
        """Whether this copy of etcd's items can reveal an etcd rollback. False if the copy is empty or came from a backup."""
        return CLUSTER_KEY in self.items and RESTORED_KEY not in self.items

    @cached_property
    def sessions(self) -> Mapping[str, int]:
        """The revision of the last write of each session. A session is one connection of a node to etcd.

        Each session is identified by its marker: an etcd key that the session rewrites with every write.
        """
        return {key: item.revision for key, item in self.items.items() if key.startswith(SESSIONS)}

    def deleted_at(self, key: str) -> int:
        """Return the revision at which the bucket or IAM record with this key was last deleted, or 0 if that is unknown."""
        item = self.items.get(_tombstone(key))
        return item.revision if item is not None and item.value == key.encode() else 0


class Fork(NamedTuple):
    """The point at which a node's local mirror and a rolled-back etcd diverged, as a revision number in each of the two."""

    mirror: int
    etcd: int


def newest_write(sessions: Mapping[str, int]) -> Precondition | None:
    """Return the key and revision of the most recent write in `sessions`, or None if there is none.

    `sessions` has one key for each connection of a node to etcd, mapped to the revision of that connection's last write.
    """
    if not sessions:
        return None
    key = max(sessions, key=sessions.__getitem__)
    return Precondition(key, sessions[key])


def has_write(sessions: Mapping[str, int], write: Precondition | None) -> bool:
    """Return whether a copy of the control store includes `write`, which is a (session, revision) pair.

    A session is one connection of a node to etcd. `sessions` maps each session in the copy to the revision of its last write.
    If the write's session is missing but old enough to have been pruned, the write counts as included.
    """
    if write is None:
        return True
    if write.key in sessions:
        return sessions[write.key] >= write.revision
    return sum(revision > write.revision for revision in sessions.values()) >= SESSIONS_KEPT


def new_session() -> str:
    return os.urandom(8).hex()


def make_stamp(session: str, sessions: Mapping[str, int], deleted: str = "") -> Stamp:
    """Build the extra condition and writes with which an etcd transaction detects that etcd was rolled back.

    The condition requires etcd to have the newest write that this node knows. Each connection to etcd has a marker key, and
    `sessions` has the markers' revisions. The writes update the marker of this connection (`session`) and prune old markers.
    `deleted` is the key that the transaction deletes, if any. A deleted bucket or IAM record gets a tombstone.
    """
    own = SESSIONS + session
    writes: dict[str, bytes | None] = {own: b""}
    if deleted.startswith(_TOMBSTONE_PREFIXES):
        writes[_tombstone(deleted)] = deleted.encode()
    surplus = sorted(sessions, key=sessions.__getitem__)[:-SESSIONS_KEPT]
    writes |= {key: None for key in surplus[:_PRUNED_PER_WRITE] if key != own}
    return Stamp(newest_write(sessions), writes)


def contains(state: ControlDump, other: ControlDump) -> bool:
    """Return whether `state` includes every change in `other`. Both are full copies of the same cluster's control store."""
    if not other.has_history:
        return True
    if state.recoveries != other.recoveries:
        return state.recoveries > other.recoveries  # `cluster recover` has stated what it lost.
    write = newest_write(other.sessions)
    is_written = has_write(state.sessions, write)
    for repair in _new_repairs(state, other):
        if other.revision <= repair.revision and (is_written or has_write(repair.sessions, write)):
            return True
    return is_written and _items_follow(state, other)


def find_fork(mirror: ControlDump, etcd: ControlDump) -> Fork:
    """Return the revision at which a node's local mirror and a rolled-back etcd diverged. It may be too low, never too high."""
    shared = _last_shared_revision(mirror, etcd)
    repaired = [
        repair.revision
        for repair in _new_repairs(etcd, mirror)
        if repair.sessions and has_write(mirror.sessions, newest_write(repair.sessions))
    ]
    return Fork(max([shared, *repaired]), shared)


def repair_item(mirror: ControlDump, fork: Fork) -> tuple[str, bytes]:
    """Return the etcd key and value that record a repair: `mirror` supplied the writes that etcd had lost in a rollback.

    The key is derived from the mirror's contents, so nodes with identical mirrors produce the same record.
    """
    lost = {key: at for key, at in sorted(mirror.sessions.items()) if at > fork.etcd}
    value = _CODEC.encode(Repair(mirror.revision, lost))
    known = "".join(sorted(key for key in mirror.items if key.startswith(REPAIRS)))
    return REPAIRS + xxhash.xxh3_64_hexdigest(value + known.encode()), value


def _last_shared_revision(mirror: ControlDump, etcd: ControlDump) -> int:
    if mirror.items[CLUSTER_KEY] != etcd.items.get(CLUSTER_KEY):
        return 0  # The items were copied to another etcd, whose revisions are unrelated.
    if sessions := mirror.sessions.keys() & etcd.sessions.keys():
        return max(min(mirror.sessions[key], etcd.sessions[key]) for key in sessions)
    return max(item.revision for key, item in mirror.items.items() if etcd.items.get(key) == item)


def _items_follow(state: ControlDump, other: ControlDump) -> bool:
    """Return whether the dump `state` can be a later state of the dump `other`, judging by their items.

    That requires `state.revision >= other.revision`. Also, each item of `state` that was last written at or before
    `other.revision` must be identical in `other`.
    """
    return (
        state.revision >= other.revision
        and state.items.get(CLUSTER_KEY) == other.items[CLUSTER_KEY]
        and all(
            other.items.get(key) == item
            for key, item in state.items.items()
            # A mirror that an older release wrote lacks some stamps.
            if item.revision <= other.revision and not key.startswith(STAMPS)
        )
    )


def _new_repairs(state: ControlDump, other: ControlDump) -> list[Repair]:
    return [
        _CODEC.decode(item.value)
        for key, item in state.items.items()
        if key.startswith(REPAIRS) and key not in other.items
    ]


def _tombstone(key: str) -> str:
    return f"{_TOMBSTONES}{xxhash.xxh3_64_intdigest(key.encode()) % _TOMBSTONE_SLOTS:03x}"
