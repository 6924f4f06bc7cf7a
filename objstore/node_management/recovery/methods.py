"""The RPC methods with which `cluster recover` changes the catalog replicas of a node."""

from __future__ import annotations

from typing import Final

from objstore.consensus import Epoch, ReplicaId
from objstore.model.names import PartitionId
from objstore.rpc.method import Method

__all__ = ["FORCE", "IMPORT", "OPEN_BUCKETS"]

FORCE: Final = Method[dict[ReplicaId, dict[PartitionId, Epoch]], None]("recovery.force", 30.0)
"""Makes each of these local replicas the only voter of its partitions."""
IMPORT: Final = Method[tuple[str, dict[PartitionId, Epoch]], tuple[ReplicaId, list[PartitionId]]](
    "recovery.import", 1_500.0
)
"""Like `FORCE`, for a catalog file that is not in service. Returns the replica that took over, and the unreadable partitions."""
OPEN_BUCKETS: Final = Method[None, None]("recovery.open_buckets", 600.0)
"""Creates the bucket partitions that the surviving replicas lack. Existing ones are not changed."""
