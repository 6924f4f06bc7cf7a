"""Events to the replicas of one catalog file, and their reports to the replica host. These values pass between threads."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, TypeAlias

import msgspec

from objstore.consensus import Epoch, Membership, Message, PartitionLog, ReplicaId, Snapshot
from objstore.metadata.sqlite.applier import Answer
from objstore.metadata.sqlite.partition_rows import CopyId, Slice
from objstore.metadata.state_machine.commands import Command
from objstore.model.names import PartitionId

__all__ = [
    "Align",
    "Aligned",
    "Damaged",
    "Deliver",
    "Event",
    "Force",
    "Found",
    "HandOver",
    "HandOverReady",
    "Lead",
    "NotLed",
    "Outlet",
    "Proposal",
    "Reconfigured",
    "Rejoined",
    "Report",
    "Resume",
    "Resumed",
    "Serving",
    "SnapshotRead",
    "Stage",
    "SteppedDown",
    "Survey",
    "Told",
    "Unreadable",
]


class Proposal(msgspec.Struct, frozen=True):
    """A command; `ticket` is handed back with its answer."""

    partition: PartitionId
    command: Command
    ticket: object
    weight_bytes: int


class Deliver(msgspec.Struct, frozen=True):
    """Messages of peers, each with its partition."""

    messages: Sequence[tuple[PartitionId, Message]]


class Lead(msgspec.Struct, frozen=True):
    """The control store named this replica leader of an epoch."""

    partition: PartitionId
    epoch: Epoch


class Told(msgspec.Struct, frozen=True):
    """The control store named somebody else."""

    partition: PartitionId
    epoch: Epoch
    leader: ReplicaId


class Align(msgspec.Struct, frozen=True):
    """These replicas are wanted: take the next step towards them, if this replica leads."""

    partition: PartitionId
    wanted: tuple[ReplicaId, ...]
    gone: tuple[ReplicaId, ...] = ()
    """Members whose store will not come back."""
    offline: tuple[ReplicaId, ...] = ()
    """Replicas that cannot be reached at the moment."""


class HandOver(msgspec.Struct, frozen=True):
    """Another replica is to lead, without haste: nothing new is taken until it has everything."""

    partition: PartitionId
    target: ReplicaId


class Rejoined(msgspec.Struct, frozen=True):
    """A peer began anew with what its file has, be that less than it confirmed: a leader finds out, and tells what it lacks."""

    partition: PartitionId
    replica: ReplicaId


class Force(msgspec.Struct, frozen=True):
    """Make this replica the only voter of a partition; see `PartitionLog.force_membership`."""

    partition: PartitionId
    epoch: Epoch


class Resume(msgspec.Struct, frozen=True):
    """A row of a partition was repaired or sealed. If its replica has stopped, open it again, as a restart would."""

    partition: PartitionId


class Found(msgspec.Struct, frozen=True):
    """These partitions are created, with these founding members; call back when that is durable."""

    memberships: Mapping[PartitionId, Membership]
    done: Callable[[], None]


class Stage(msgspec.Struct, frozen=True):
    """A slice of a snapshot for this file (None: a copy begins); call back when that is settled."""

    partition: PartitionId
    copy: CopyId
    piece: Slice | None
    done: Callable[[bool], None]
    """Takes whether the slice is in the file: it is not where another copy has displaced this one."""


class SnapshotRead(msgspec.Struct, frozen=True):
    """The copy for a follower is complete and verified, or it failed (no snapshot)."""

    partition: PartitionId
    target: ReplicaId
    snapshot: Snapshot | None
    damage: Exception | None = None
    """Why this file cannot be copied from, if that is why it failed."""


class Survey(msgspec.Struct, frozen=True):
    """Somebody wants to look at the logs of this file; `look` is called between two rounds and must not keep them."""

    look: Callable[[Mapping[PartitionId, PartitionLog]], None]


Event: TypeAlias = (
    Proposal
    | Deliver
    | Lead
    | Told
    | Align
    | HandOver
    | Rejoined
    | Force
    | Resume
    | Found
    | Stage
    | SnapshotRead
    | Survey
)


class Serving(msgspec.Struct, frozen=True):
    """The replica leads the epoch and has applied all that was acknowledged before it."""

    partition: PartitionId
    epoch: Epoch
    membership: Membership


class SteppedDown(msgspec.Struct, frozen=True):
    """The replica leads no longer."""

    partition: PartitionId
    epoch: Epoch


class HandOverReady(msgspec.Struct, frozen=True):
    """The target of a hand-over has everything: it may be named."""

    partition: PartitionId
    epoch: Epoch
    target: ReplicaId


class NotLed(msgspec.Struct, frozen=True):
    """The replica cannot lead the epoch that it was named for; it has promised `promised`."""

    partition: PartitionId
    epoch: Epoch
    promised: Epoch


class Aligned(msgspec.Struct, frozen=True):
    """Who the members of a partition are now, and the learners that still copy."""

    partition: PartitionId
    membership: Membership


class Reconfigured(msgspec.Struct, frozen=True):
    """The membership in the log of a replica has changed. A follower's log may be behind."""

    partition: PartitionId
    membership: Membership


class Damaged(msgspec.Struct, frozen=True):
    """A replica met a damaged row of its own, or another history: it takes part no longer."""

    partition: PartitionId
    cause: str


class Resumed(msgspec.Struct, frozen=True):
    """A damaged replica takes part again."""

    partition: PartitionId


class Unreadable(msgspec.Struct, frozen=True):
    """A copy met a damaged row, or one that cannot be read: another replica should lead, and be copied from."""

    partition: PartitionId
    cause: Exception


Report: TypeAlias = (
    Serving
    | SteppedDown
    | HandOverReady
    | NotLed
    | Aligned
    | Reconfigured
    | Damaged
    | Resumed
    | Unreadable
)


class Outlet(Protocol):
    """Receives the effects of a `ReplicaMachine`. Methods are called on the machine's thread and must not block."""

    def send(self, partition: PartitionId, message: Message) -> None:
        """Pass a message to its target."""
        ...

    def answer(self, ticket: object, answer: Answer) -> None:
        """Tell what became of a command."""
        ...

    def report(self, report: Report) -> None:
        """Send reports to the replica host."""
        ...

    def copy(self, partition: PartitionId, target: ReplicaId, point: Snapshot) -> None:
        """Begin to copy the state as it is in the file now; `SnapshotRead` tells the end."""
        ...
