"""In-process message transport between replica stores. `metadata.cluster_catalog` adds transport between nodes.

Messages are immutable, so they are passed between queues without encoding. A message to a missing store or a full queue is
dropped, which is safe because the consensus protocol tolerates lost messages.
"""

from __future__ import annotations

from collections.abc import Sequence

from objstore.consensus import Message, ReplicaId
from objstore.metadata.replicas.events import Deliver
from objstore.metadata.replicas.transfer.image_receiver import (
    ImageReceiver,
    LocalReceiver,
    StagingStore,
)
from objstore.model.names import PartitionId

__all__ = ["LocalTransport"]

QUEUED_MAX = 20_000
"""The length of a replica store's event queue at which further consensus messages to that store are dropped."""


class LocalTransport:
    """Delivers consensus messages to the replica stores of this process.

    All writer threads read its routing table, so an update replaces the whole table instead of changing it in place.
    """

    def __init__(self) -> None:
        self._stores: dict[ReplicaId, StagingStore] = {}

    def join(self, replica: ReplicaId, store: StagingStore) -> None:
        self._stores = {**self._stores, replica: store}

    def leave(self, replica: ReplicaId) -> None:
        self._stores = {key: value for key, value in self._stores.items() if key != replica}

    def store(self, replica: ReplicaId) -> StagingStore | None:
        return self._stores.get(replica)

    def target(self, replica: ReplicaId) -> ImageReceiver | None:
        """Return the object through which images are sent to a replica, or None if the replica is unreachable."""
        store = self.store(replica)
        return None if store is None else LocalReceiver(store)

    def first_followers(
        self,
        leader: ReplicaId,  # noqa: ARG002 - used among nodes
        partition: PartitionId,  # noqa: ARG002 - used among nodes
        voters: Sequence[ReplicaId],  # noqa: ARG002 - used among nodes
    ) -> Sequence[ReplicaId]:
        """Return the voters with which a leader reaches a quorum most cheaply, or none if all cost the same."""
        return ()

    def send(self, target: ReplicaId, messages: Sequence[tuple[PartitionId, Message]]) -> None:
        """Queue consensus messages at the target replica store. They are dropped if that store is missing or overloaded."""
        store = self._stores.get(target)
        if store is not None and store.queued < QUEUED_MAX:
            store.post(Deliver(messages))
