"""Log entries, and the messages between the replicas of a partition.

Every message is a frozen value with a source, a target and an epoch. The driver is responsible for encoding, the partition
number and transport. The values are tagged `msgspec` structs, so one decoder for `Message` reads them all. Messages may be
lost, duplicated and reordered.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import NewType

import msgspec

from objstore.consensus.membership import Membership, ReplicaId

__all__ = [
    "Addressed",
    "AppendReply",
    "AppendRequest",
    "Entry",
    "EntryKind",
    "Epoch",
    "EpochRefused",
    "FetchReply",
    "FetchRequest",
    "InstallSnapshot",
    "Message",
    "PromiseReply",
    "PromiseRequest",
    "Snapshot",
    "StateHash",
    "entries_size",
    "payload_size",
]

Epoch = NewType("Epoch", int)
"""A partition's leadership term, as in Raft. The control store issues each epoch once; 0 means none yet."""


class EntryKind(IntEnum):
    """The type of a log entry."""

    COMMAND = 0
    """A payload proposed by the application."""
    NO_OP = 1
    """The first entry of a new leader's epoch (`DESIGN.md` rule 3). It changes no state."""
    MEMBERSHIP = 2
    """The payload is an encoded `Membership`, which takes effect when the entry is appended (`DESIGN.md` rule 7)."""


COMMAND, NO_OP, MEMBERSHIP = EntryKind.COMMAND, EntryKind.NO_OP, EntryKind.MEMBERSHIP
"""Aliases for the hot path: a module global is ten times faster to read than an enum attribute."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A log entry. Its epoch and index identify its content permanently.

    `payload` is opaque. In a replicated log it must be `bytes`. With a single replica it may be any object that does not
    refer back to the entry, because the garbage collector does not track entries.
    """

    epoch: int
    index: int
    payload: object = b""
    kind: EntryKind = EntryKind.COMMAND


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """Describes the applied state up to the entry (`epoch`, `index`). `data` is the application's opaque handle to that state."""

    index: int
    epoch: int
    membership: Membership
    data: object = None


class Addressed(msgspec.Struct, frozen=True, tag=True, array_like=True, gc=False):
    """Base class of all messages, with the sender, the receiver and the epoch."""

    source: ReplicaId
    target: ReplicaId
    epoch: Epoch


class PromiseRequest(Addressed, frozen=True):
    """The assigned leader's request that a voter durably promise its epoch (`DESIGN.md` rule 1), like RequestVote in Raft."""


class PromiseReply(Addressed, frozen=True):
    """Grants or denies a vote, and reports the end of the voter's durable log so that the candidate can pick the best log."""

    granted: bool
    last_epoch: int
    last_index: int


class FetchRequest(Addressed, frozen=True):
    """A candidate's request to the most up-to-date voter for the entries after (`previous_epoch`, `previous_index`)."""

    previous_index: int
    previous_epoch: int


class FetchReply(Addressed, frozen=True):
    """The response to a `FetchRequest`: the entries if `matched`, else an index to retry at or notice of a snapshot."""

    matched: bool
    previous_index: int
    previous_epoch: int
    entries: tuple[Entry, ...] = ()
    snapshot_follows: bool = False


class AppendRequest(Addressed, frozen=True):
    """Replicates entries from the leader, like AppendEntries in Raft. It also carries the commit index and the read round.

    Without entries, it serves as a probe, a commit notice or a quorum read check.
    """

    previous_index: int
    previous_epoch: int
    commit: int
    round: int
    entries: tuple[Entry, ...] = ()


class AppendReply(Addressed, frozen=True):
    """A follower's response to an append.

    If `accepted`, its log is durable and matches the leader's up to `index`. Otherwise `index` and `hint_epoch` suggest where
    to probe next. `commit` is the follower's commit index, so that the leader knows when it can stop sending.
    """

    accepted: bool
    index: int
    hint_epoch: int
    round: int
    commit: int


class InstallSnapshot(Addressed, frozen=True):
    """Replaces the receiver's state and log with a snapshot. The driver transfers the data that `snapshot.data` refers to."""

    snapshot: Snapshot


class EpochRefused(Addressed, frozen=True):
    """Rejects a message from a stale epoch: the sender has promised the higher `epoch` to `leader`."""

    leader: ReplicaId


class StateHash(Addressed, frozen=True):
    """A digest of the sender's applied state at `index`, used to detect diverged replicas."""

    index: int
    digest: bytes


Message = (
    PromiseRequest
    | PromiseReply
    | FetchRequest
    | FetchReply
    | AppendRequest
    | AppendReply
    | InstallSnapshot
    | EpochRefused
    | StateHash
)


def payload_size(payload: object) -> int:
    """Return a payload's size in bytes. Other objects than `bytes` are never sent and count as 0."""
    return len(payload) if isinstance(payload, bytes) else 0


def entries_size(entries: Sequence[Entry]) -> int:
    size_bytes = 0
    for entry in entries:
        payload = entry.payload
        if isinstance(payload, bytes):
            size_bytes += len(payload)
    return size_bytes
