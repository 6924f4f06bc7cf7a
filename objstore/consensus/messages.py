"""Log entries, and the messages between the replicas of a partition.

Every message is a frozen value with a source, a target and an epoch. The code that runs the log encodes each message, adds the
partition number and sends it. The messages are tagged `msgspec` structs, so one decoder for `Message` reads them all. Messages
may be lost, duplicated and reordered.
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
    "InstallImage",
    "Message",
    "PromiseReply",
    "PromiseRequest",
    "ReplicaImage",
    "StateHash",
    "entries_size",
    "payload_size",
]

Epoch = NewType("Epoch", int)
"""A partition's leadership term, as in Raft. The control store never issues an epoch twice. 0 means no leader yet."""


class EntryKind(IntEnum):
    """The type of a log entry."""

    COMMAND = 0
    """An entry whose payload is a command for the replicated state machine."""
    NO_OP = 1
    """The first entry of a new leader's epoch (`DESIGN.md` rule 3). It changes no state."""
    MEMBERSHIP = 2
    """The payload is an encoded `Membership`, which takes effect when the entry is appended (`DESIGN.md` rule 7)."""


COMMAND, NO_OP, MEMBERSHIP = EntryKind.COMMAND, EntryKind.NO_OP, EntryKind.MEMBERSHIP
"""Aliases of the `EntryKind` members for hot paths, because a global is ten times faster to read than an enum member."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A log entry. Two entries with the same epoch and index always have the same content.

    `payload` is opaque. In a replicated log it must be `bytes`. With a single replica it may be any object that does not refer
    back to the entry, because Python's garbage collector does not track entries and would never free the cycle.
    """

    epoch: int
    index: int
    payload: object = b""
    kind: EntryKind = EntryKind.COMMAND


class ReplicaImage(msgspec.Struct, frozen=True, array_like=True):
    """The state machine as of one log entry (a snapshot, in Raft). `data` is the application's opaque handle to the contents."""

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
    """A candidate's request that a voter accept it as leader for an epoch, like RequestVote in Raft (`DESIGN.md` rule 1)."""


class PromiseReply(Addressed, frozen=True):
    """Grants or denies a vote, and reports the end of the voter's durable log so that the candidate can pick the best log."""

    granted: bool
    last_epoch: int
    last_index: int


class FetchRequest(Addressed, frozen=True):
    """A candidate's request for the log entries that it lacks, sent to the voter with the most up-to-date log."""

    previous_index: int
    previous_epoch: int


class FetchReply(Addressed, frozen=True):
    """A voter's response to a candidate's request for log entries.

    `matched` is True if both logs agree at the requested position, and the reply then carries the entries after that position.
    Otherwise the reply gives an earlier index to retry from, or announces that the voter will send a replica image.
    """

    matched: bool
    previous_index: int
    previous_epoch: int
    entries: tuple[Entry, ...] = ()
    snapshot_follows: bool = False


class AppendRequest(Addressed, frozen=True):
    """A leader's request to append log entries, like AppendEntries in Raft. It also carries the leader's commit index.

    A request without entries has one of three uses: to probe the follower's log position, to announce a commit, or to confirm the
    sender's leadership before a read. `round` is the sequence number of the latest such leadership check.
    """

    previous_index: int
    previous_epoch: int
    commit: int
    round: int
    entries: tuple[Entry, ...] = ()
    can_wait: bool = False
    """A hint that other followers will form the quorum, so the transport may delay this message. Release 0.3.0 ignores it."""


class AppendReply(Addressed, frozen=True):
    """A follower's response to an append request.

    If `accepted`, the follower's log is durable and matches the leader's up to `index`. Otherwise `index` and `hint_epoch` tell
    the leader from which entry to retry. `commit` is the follower's commit index; the leader resends until that equals its own.
    """

    accepted: bool
    index: int
    hint_epoch: int
    round: int
    commit: int
    can_wait: bool = False
    """The hint of the request."""


class InstallImage(Addressed, frozen=True, tag="InstallSnapshot"):
    """Tells a replica to replace its state and log with a replica image. The transport layer sends the image data."""

    snapshot: ReplicaImage
    """The released wire format fixes this name, the tag and `FetchReply.snapshot_follows`."""


class EpochRefused(Addressed, frozen=True):
    """Rejects a message from an outdated epoch. It carries the rejecting replica's higher epoch and that epoch's leader."""

    leader: ReplicaId


class StateHash(Addressed, frozen=True):
    """A checksum of the sender's state after applying the log up to `index`. Replicas compare these to detect divergence."""

    index: int
    digest: bytes


Message = (
    PromiseRequest
    | PromiseReply
    | FetchRequest
    | FetchReply
    | AppendRequest
    | AppendReply
    | InstallImage
    | EpochRefused
    | StateHash
)


def payload_size(payload: object) -> int:
    """Return a log entry's payload size in bytes. A payload that is not `bytes` counts as 0, because it is never sent."""
    return len(payload) if isinstance(payload, bytes) else 0


def entries_size(entries: Sequence[Entry]) -> int:
    size_bytes = 0
    for entry in entries:
        payload = entry.payload
        if isinstance(payload, bytes):
            size_bytes += len(payload)
    return size_bytes
