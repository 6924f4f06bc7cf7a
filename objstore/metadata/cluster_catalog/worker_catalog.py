"""The cluster catalog of a worker process.

A worker reads directly from its node's catalog files if their replicas are confirmed to be current (see `local_reads`). It leads
no partition, so it sends all other requests by RPC, even to leaders on its own node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.cluster.live_sequence import LiveSequence
from objstore.metadata.catalog_files import Store
from objstore.metadata.cluster_catalog.catalog import ClusterCatalog
from objstore.metadata.cluster_catalog.local_partitions import LocalPartitions
from objstore.metadata.cluster_catalog.local_reads import LocalReads
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.cluster_catalog.settled_board import FILES_WORD
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.replicas.reads.read_thread import ReadThread
from objstore.metadata.workers.replicated_catalog import WorkerReplicas
from objstore.model.errors import InvariantError, Unavailable
from objstore.model.names import NodeId
from objstore.rpc.client import Buffer, Client, RemoteNode
from objstore.rpc.shared_page import Words
from objstore.runtime.tasks import supervise, until_tick

__all__ = ["MainProcessNode", "WorkerCatalog"]

_NO_NODE: Final = NodeId("worker")
"""A placeholder node ID for worker processes. It matches no real (hexadecimal) ID, so a worker treats every leader as remote."""
_FILES_POLL_S: Final = 1.0


class MainProcessNode:
    """An adapter that makes the main process look like a remote cluster node to a worker process.

    It sends RPCs over the connection that the worker inherited from the main process.
    """

    address = ""
    is_connected = True

    def __init__(self, main: Client, node_id: NodeId) -> None:
        self.node_id = node_id
        self.call = main.call

    def send(self, method: str, body: bytes) -> None:  # noqa: ARG002 - the `RemoteNode` interface
        raise InvariantError(f"{method}: a worker sends no one-way requests")

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> tuple[bytes, memoryview]:
        """Send a bulk request as an ordinary RPC, because the connection to the main process has no message size limit."""
        response = await self.call(method, body + b"".join(payload), deadline_s=deadline_s)
        return b"", memoryview(response)


class WorkerCatalog:
    """The cluster catalog of a worker process. Create it on the event loop that uses it, and run `follow` as a task."""

    def __init__(
        self,
        control: ControlStore,
        main: MainProcessNode,
        others: Sequence[RemoteNode],
        page: Words,
        files: WorkerReplicas,
    ) -> None:
        """`others` is the live list of the other nodes. `files` opens this node's catalog files for reading.

        `page` is the shared memory in which the main process lists the local replicas whose logs are committed and applied.
        """
        self.map = PartitionMap(
            control, _NO_NODE, LiveSequence[RemoteNode](lambda: [main, *others])
        )
        self._page = page
        self._files = files
        self._thread = ReadThread[Store](files.hangs, files.goes_on)
        self._reads = LocalReads(self.map, main.node_id, page, files.file, self._thread)
        host = NodeHost(self.map, node_id=_NO_NODE)
        # A worker has no `Coordination`: it sends no status reports, and takes no part in the election.
        host.on_change_to_report = lambda: None
        self.map.on_coordinator = lambda: None
        unused = LocalPartitions(host, ReplicatedCatalog(host))
        self.catalog = ClusterCatalog(self.map, host, unused, self._reads)

    async def follow(self) -> None:
        """Keep the partition map current, and keep open the catalog files that the main process lists. Runs until cancelled."""
        await supervise(self.map.follow, self._follow_files)

    async def close(self) -> None:
        await self._reads.close()
        await self.catalog.remote.close()
        self._thread.close()
        self._files.close()

    async def _follow_files(self) -> None:
        opened = 0
        while True:
            with suppress(Unavailable):
                if (current := self._page[FILES_WORD]) != opened and await self._files.open():
                    opened = current
            await asyncio.sleep(until_tick(_FILES_POLL_S))
