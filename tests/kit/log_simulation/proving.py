"""Simulation of quorum read checks by leaders on several nodes (`objstore.metadata.cluster_catalog.quorum_read`).

Clients send requests to any replica that believes it is the leader, so deposed leaders receive requests too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from objstore.consensus import Epoch, Message, Ready, ReplicaId
from objstore.consensus.ready import LEADER
from objstore.metadata.cluster_catalog import quorum_read as proof
from objstore.metadata.cluster_catalog.quorum_read import Claim
from objstore.model.names import PartitionId
from tests.kit.log_simulation.clients import Attempt, Client
from tests.kit.log_simulation.cluster import Parts
from tests.kit.log_simulation.machine import CommandKind
from tests.kit.log_simulation.replica import SimReplica

if TYPE_CHECKING:
    from tests.kit.log_simulation.cluster import Cluster

__all__ = ["PROVING", "ProvingReplica", "TrustingClient"]

_PARTITION = PartitionId(0)


class Question(msgspec.Struct, frozen=True):
    """Does a replica still obey?"""

    source: ReplicaId
    target: ReplicaId
    number: int
    claim: Claim


class Said(msgspec.Struct, frozen=True):
    """The answer."""

    source: ReplicaId
    target: ReplicaId
    number: int
    is_so: bool


class ProvingReplica(SimReplica):
    """Answers reads as a node of a cluster does."""

    __slots__ = ("_asked", "_number", "_opened", "promises")

    def start(self) -> None:
        """Start from the disk, where the last promise is."""
        before = self.life
        self._opened = (Epoch(0), 0)
        self._asked: dict[int, tuple[Attempt, Claim, list[ReplicaId]]] = {}
        self._number = 1_000_000 * before  # answers to an earlier life are meant for nobody
        super().start()
        if self.life != before:
            self.promises = {_PARTITION: (self.log.epoch, self.log.leader)}

    def persist(self, ready: Ready) -> None:
        """Raise the table before the promise can leave."""
        if ready.hard_state is not None:
            self.promises = {_PARTITION: (ready.hard_state.epoch, ready.hard_state.leader)}
        super().persist(ready)

    @property
    def is_serving(self) -> bool:
        """Tell whether it has all that was acknowledged before its epoch."""
        epoch, index = self._opened
        return self.is_leading and epoch == self.log.epoch and self.applied >= index

    def _role_changed(self) -> None:
        super()._role_changed()
        if self.log.role is LEADER:
            self.log.request_read(int(self.log.epoch), self.now())

    def _answer_reads(self, ready: Ready) -> None:
        """The one read of the log in an epoch tells from where on its leader serves."""
        for read in ready.reads:
            self._opened = (Epoch(read.context), read.index)  # type: ignore[arg-type]  # there are no others

    # --- reads ------------------------------------------------------------------------------------------

    def ask(self, attempt: Attempt) -> bool:
        """See `SimReplica`."""
        if not self.is_up or self.paused_until > self.loop.now or not self.is_serving:
            return False
        claim = Claim(_PARTITION, self.log.epoch, self.name)
        self._number += 1
        self._asked[self._number] = (attempt, claim, [])
        self._network.send(
            [Question(self.name, voter, self._number, claim) for voter in self._others()]  # type: ignore[misc]
        )
        self._hear(self._number, self.name, is_so=proof.confirms(self.promises, claim))
        return True

    def _others(self) -> list[ReplicaId]:
        return [voter for voter in self.log.membership.voters if voter != self.name]

    def receive(self, message: Message | Question | Said) -> None:
        """See `SimReplica`."""
        if not isinstance(message, Question | Said):
            super().receive(message)
        elif not self.is_up:
            return
        elif self.paused_until > self.loop.now:
            self.loop.at(self.paused_until, self.receive, message)
        elif isinstance(message, Said):
            self._hear(message.number, message.source, is_so=message.is_so)
        else:
            is_so = proof.confirms(self.promises, message.claim)
            said = Said(self.name, message.source, message.number, is_so)
            self._network.send([said])  # type: ignore[list-item]  # it carries whatever has a target

    def _hear(self, number: int, voter: ReplicaId, *, is_so: bool) -> None:
        asked = self._asked.get(number)
        if asked is None or not is_so:
            return
        attempt, _, obeying = asked
        obeying.append(voter)
        if proof.is_quorum_confirmed(self.log.membership.voters, obeying):
            del self._asked[number]
            self.checkers.read(attempt.asked_after, self.applied)
            attempt.client.answered(attempt, self.machine.get(attempt.command.key))


class TrustingClient(Client):
    """Believes whoever says that it leads."""

    __slots__ = ()

    def _choose_target(self) -> SimReplica | None:
        cluster: Cluster = self._cluster
        leading = [replica for replica in cluster.replicas.values() if replica.is_leading]
        if self._command.kind != CommandKind.GET or not leading:
            return super()._choose_target()
        target = self._random.choice(leading)
        self._target = target.name
        return target


PROVING = Parts(replica=ProvingReplica, client=TrustingClient)
