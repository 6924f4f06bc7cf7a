"""Consensus: one replicated log per partition. The control store assigns each leader, and a majority must then vote for it.

Safety depends on those votes, which are called *promises*, as in Paxos. `PartitionLog` is a state machine without I/O. It returns
batches of work (`Ready`) that its caller, the *driver*, must carry out in this order: persist, send, apply, advance. `DESIGN.md`
beside this file has the design and the numbered rules.
"""

from objstore.consensus.core import PartitionLog
from objstore.consensus.leading import Rejection
from objstore.consensus.membership import (
    NO_MEMBERSHIP,
    NO_REPLICA,
    ChangeKind,
    Membership,
    MembershipChange,
    ReplicaId,
    decode_membership,
    encode_membership,
)
from objstore.consensus.messages import Entry, EntryKind, Epoch, Message, ReplicaImage
from objstore.consensus.ready import (
    EntriesWanted,
    HardState,
    LogConfig,
    LogState,
    ReadState,
    Ready,
    Role,
    SoftState,
    Trace,
)

__all__ = [
    "NO_MEMBERSHIP",
    "NO_REPLICA",
    "ChangeKind",
    "EntriesWanted",
    "Entry",
    "EntryKind",
    "Epoch",
    "HardState",
    "LogConfig",
    "LogState",
    "Membership",
    "MembershipChange",
    "Message",
    "PartitionLog",
    "ReadState",
    "Ready",
    "Rejection",
    "ReplicaId",
    "ReplicaImage",
    "Role",
    "SoftState",
    "Trace",
    "decode_membership",
    "encode_membership",
]
