"""Events that are sent to a `ReplicaMachine`, and the reports that it sends to `ReplicaHost`. Both pass between threads."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, TypeAlias

import msgspec

from objstore.consensus import Epoch, Membership, Message, PartitionLog, ReplicaId, ReplicaImage
from objstore.metadata.sqlite.applier import Answer
from objstore.metadata.sqlite.partition_rows import CopyId, Slice
from objstore.metadata.state_machine.commands import Command
from objstore.model.names import PartitionId

__all__ = [
    "Bootstrap",
    "CannotLead",
    "Damaged",
    "Deliver",
    "Event",
    "Force",
    "ImageRead",
    "ImageRoundSent",
    "InspectLogs",
    "Lead",
    "LeaderChanged",
    "MachineOutput",
    "Proposal",
    "Reconcile",
    "Reconciled",
    "Reconfigured",
    "Rejoined",
    "Report",
    "Resume",
    "Resumed",
    "SentOnce",
    "Serving",
    "Stage",
    "SteppedDown",
    "TransferLeadership",
    "TransferReady",
    "Unreadable",
]


class Proposal(msgspec.Struct, frozen=True):
    """A client command for a partition. `ticket` identifies the caller, and is returned with the result."""

    partition: PartitionId
    command: Command
    ticket: object
    weight_bytes: int


class Deliver(msgspec.Struct, frozen=True):
    """An event that delivers consensus messages from other replicas. Each message is paired with its partition."""

    messages: Sequence[tuple[PartitionId, Message]]


class Lead(msgspec.Struct, frozen=True):
    """Tells a replica that the coordinator has assigned it as the partition's leader for `epoch`."""

    partition: PartitionId
    epoch: Epoch


class LeaderChanged(msgspec.Struct, frozen=True):
    """Tells a replica that the coordinator has assigned another replica, `leader`, as the partition's leader for `epoch`."""

    partition: PartitionId
    epoch: Epoch
    leader: ReplicaId


class Reconcile(msgspec.Struct, frozen=True):
    """A request to a partition's leader to propose the next membership change. `wanted` lists the target members."""

    partition: PartitionId
    wanted: tuple[ReplicaId, ...]
    gone: tuple[ReplicaId, ...] = ()
    """The partition members whose catalog file is permanently lost."""
    offline: tuple[ReplicaId, ...] = ()
    """Replicas that are currently unreachable."""
    demoted: tuple[ReplicaId, ...] = ()
    """Replicas that should be learners for now."""


class TransferLeadership(msgspec.Struct, frozen=True):
    """Tells a leader to prepare a leadership transfer: it stops accepting commands and brings `target` up to date."""

    partition: PartitionId
    target: ReplicaId


class Rejoined(msgspec.Struct, frozen=True):
    """Tells a leader that `replica` has restarted and may have lost acknowledged entries, so its log must be probed again."""

    partition: PartitionId
    replica: ReplicaId


class Force(msgspec.Struct, frozen=True):
    """A recovery request that makes this replica the only voter of a partition; see `PartitionLog.force_membership`."""

    partition: PartitionId
    epoch: Epoch


class Resume(msgspec.Struct, frozen=True):
    """A request to reopen a replica that stopped at a damaged row, after the row was repaired or marked as lost."""

    partition: PartitionId


class Bootstrap(msgspec.Struct, frozen=True):
    """A request to create replicas of partitions with these initial members. `done` is called once they are durable."""

    memberships: Mapping[PartitionId, Membership]
    done: Callable[[], None]


class Stage(msgspec.Struct, frozen=True):
    """A request to store one batch of rows of an incoming replica image. The rows are staged, not yet installed.

    `piece` is the batch, or None to start a new transfer. `copy` identifies the transfer.
    """

    partition: PartitionId
    copy: CopyId
    piece: Slice | None
    done: Callable[[bool], None]
    """Called with True once the batch of rows is committed, or with False if its transfer was replaced or cannot begin yet."""


class ImageRead(msgspec.Struct, frozen=True):
    """Tells a leader that sending a replica image to the follower `target` has ended. `image` is None if it failed."""

    partition: PartitionId
    target: ReplicaId
    image: ReplicaImage | None
    damage: Exception | None = None
    """The read error, if sending the replica image failed because the sender's catalog file is damaged or unreadable."""


class ImageRoundSent(msgspec.Struct, frozen=True):
    """Tells the writer thread that an image transfer to `target` has finished one round, and needs another."""

    partition: PartitionId
    target: ReplicaId


class InspectLogs(msgspec.Struct, frozen=True):
    """A request to call `inspect` on the writer thread, between transactions, with the consensus log of each partition.

    `inspect` must not keep a reference to the logs after it returns.
    """

    inspect: Callable[[Mapping[PartitionId, PartitionLog]], None]


SentOnce: TypeAlias = (
    Bootstrap | Force | InspectLogs | Rejoined | Resume | ImageRead | ImageRoundSent
)
"""Events that are never resent. A replica store keeps them while its drive is full."""
_Droppable: TypeAlias = Deliver | Lead | LeaderChanged | Reconcile | TransferLeadership | Stage
"""Events that a replica store drops while its drive is full. Their senders must retry or time out."""
Event: TypeAlias = Proposal | SentOnce | _Droppable


class Serving(msgspec.Struct, frozen=True):
    """Reports that a new leader is ready for requests, because it has applied all writes acknowledged in earlier epochs."""

    partition: PartitionId
    epoch: Epoch
    membership: Membership


class SteppedDown(msgspec.Struct, frozen=True):
    """Reports that a replica has stopped being the leader of a partition."""

    partition: PartitionId
    epoch: Epoch


class TransferReady(msgspec.Struct, frozen=True):
    """Reports that the target of a leadership transfer has caught up, so the coordinator can make it the leader."""

    partition: PartitionId
    epoch: Epoch
    target: ReplicaId


class CannotLead(msgspec.Struct, frozen=True):
    """Reports that a replica cannot become leader in the epoch assigned to it.

    `promised` is the highest epoch in which it has voted.
    """

    partition: PartitionId
    epoch: Epoch
    promised: Epoch


class Reconciled(msgspec.Struct, frozen=True):
    """The leader's response to `Reconcile`: the partition's current voters and learners."""

    partition: PartitionId
    membership: Membership


class Reconfigured(msgspec.Struct, frozen=True):
    """Reports a new membership in a replica's log. If the replica is a lagging follower, the leader can have a newer one."""

    partition: PartitionId
    membership: Membership


class Damaged(msgspec.Struct, frozen=True):
    """Reports that a replica has stopped taking part in consensus, because it found a damaged row or diverged from the others."""

    partition: PartitionId
    cause: str


class Resumed(msgspec.Struct, frozen=True):
    """Reports that a replica which had stopped because of damage is taking part in consensus again."""

    partition: PartitionId


class Unreadable(msgspec.Struct, frozen=True):
    """Reports that a leader could not read a row while sending a replica image, so another replica should take over."""

    partition: PartitionId
    cause: Exception


Report: TypeAlias = (
    Serving
    | SteppedDown
    | TransferReady
    | CannotLead
    | Reconciled
    | Reconfigured
    | Damaged
    | Resumed
    | Unreadable
)


class MachineOutput(Protocol):
    """Receives the messages, results and reports of a `ReplicaMachine`. Called on the writer thread, so it must not block."""

    def send(self, partition: PartitionId, message: Message) -> None:
        """Send a consensus message to its target replica."""
        ...

    def first_followers(
        self, partition: PartitionId, voters: Sequence[ReplicaId]
    ) -> Sequence[ReplicaId]:
        """Return the voters that get each entry first, or none if all get it at once."""
        ...

    def answer(self, ticket: object, answer: Answer) -> None:
        """Deliver the result or error of a command to the caller that `ticket` identifies."""
        ...

    def report(self, report: Report) -> None:
        """Notify `ReplicaHost` of a change in a replica's state, such as gaining or losing leadership."""
        ...

    def copy(self, partition: PartitionId, target: ReplicaId) -> None:
        """Start sending an image of the partition to the `target` replica. An `ImageRead` event follows when that ends."""
        ...
