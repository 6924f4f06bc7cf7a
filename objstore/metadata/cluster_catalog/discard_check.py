"""The check, before a damaged catalog file is discarded, that each damaged partition has an intact replica elsewhere.

A new file is filled from replica images, and their transfer fails at any row with a bad checksum. So if a row is damaged in
every replica, the damaged file stays in service, and the scrub repairs the row or marks it as lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from time import monotonic
from typing import Final

from objstore.consensus import ReplicaId
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.partition_rows import read_slices, verify
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.names import PartitionId
from objstore.operating_system.machine import ThreadPool
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method

__all__ = ["INTACT_REPLICAS", "CopySources"]

RESULT_S: Final = 15.0
"""How long a replica's checksum scan is kept after its last poll. Then a running scan is aborted, and a passed one forgotten."""
RESCAN_FACTOR: Final = 10
"""The minimum delay before a failed checksum scan is repeated, as a multiple of its run time. It limits the drive load."""

INTACT_REPLICAS: Final = Method[PartitionId, list[ReplicaId]]("replicas.intact", 3.0)
"""The RPC that asks a node which of its replicas of a partition are intact, meaning that every row has a valid checksum.

The first call only starts the checksum scans in the background, so callers must poll.
"""


class _Scan:
    """A background scan that verifies the checksums of all rows of one partition replica."""

    def __init__(self, thread: ThreadPool, path: Path, partition: PartitionId) -> None:
        self.expires_at = monotonic() + RESULT_S
        self._result = thread.submit(self._run, path, partition)

    def poll(self) -> bool:
        """Return whether the replica is known to be intact."""
        is_done = self._result.done()
        is_intact = is_done and self._result.result()
        if is_intact or not is_done:  # The caller may still wait for other partitions.
            self.expires_at = max(self.expires_at, monotonic() + RESULT_S)
        return is_intact

    def _run(self, path: Path, partition: PartitionId) -> bool:
        started_s = monotonic()
        try:
            with closing(open_catalog_reader(path)) as connection:
                for piece in read_slices(connection, partition, ReadAhead(readers=4)):
                    verify(piece)
                    if monotonic() > self.expires_at:
                        return False
        except (*READ_ERRORS, OSError):
            self.expires_at = monotonic() + max(RESULT_S, RESCAN_FACTOR * (monotonic() - started_s))
            return False
        return True


class CopySources:
    """Finds intact replicas from which a damaged catalog file can be rebuilt, and serves the same query for other nodes."""

    def __init__(self, host: NodeHost, peers: Sequence[RemoteNode]) -> None:
        self._host = host
        self._peers = peers
        self._thread = ThreadPool(1, thread_name_prefix="verify replica")
        self._scans: dict[tuple[ReplicaId, PartitionId], _Scan] = {}

    def register(self, router: Router) -> None:
        router.register(INTACT_REPLICAS, self._intact)

    async def can_refill(self, replica: ReplicaId) -> bool:
        """Return whether each unreadable partition in the local catalog file of `replica` has an intact replica elsewhere.

        If so, that file can be rebuilt from the other replicas. A peer on an older release cannot verify its replicas, so it is
        assumed to have an intact one.
        """
        results = [await self._has_source(p, replica) for p in self._host.unreadable_in(replica)]
        return all(results)

    async def _has_source(self, partition: PartitionId, damaged: ReplicaId) -> bool:
        remote = await INTACT_REPLICAS.broadcast(self._peers, partition)
        if any(remote.responses.values()):
            return True
        # A node of an older release cannot verify its replica, and is trusted.
        is_mixed = any(map(is_unknown_method, remote.errors.values()))
        return is_mixed or bool(await self._intact(partition, damaged))

    async def _intact(self, partition: PartitionId, skipped: str = "") -> list[ReplicaId]:
        now = monotonic()
        self._scans = {key: scan for key, scan in self._scans.items() if now < scan.expires_at}
        intact = []
        for store in self._host.stores:
            is_candidate = store.is_usable and store.replica != skipped
            if is_candidate and partition in self._host.voted_by(store.replica):
                key = store.replica, partition
                if key not in self._scans:
                    self._scans[key] = _Scan(self._thread, store.path, partition)
                if self._scans[key].poll():
                    intact.append(store.replica)
        return intact
