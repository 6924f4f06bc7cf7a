"""Opens the stores of a node that has three or more directories: nothing lies in one of them only.

Order: take the drives that are formatted (their locks keep other processes out) -> control store over them -> format
what is new or was wiped -> catalogue -> data. The watch and the rebuilder run with the node's other jobs.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from typing import Any

import anyio

from objstore.cluster.control.replicated_store import ReplicatedControlStore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.root_keys import RootKeys, copy_root_keys
from objstore.drives.control_store import open_control
from objstore.drives.degraded import Availability
from objstore.drives.directories import DataDirectories, DataDirectory
from objstore.drives.local_catalog import NodeReplicas
from objstore.drives.monitor import DriveMonitor
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.replicas.local_coordinator import LocalCoordinator
from objstore.metadata.replicas.statistics import STATES
from objstore.model.names import DriveId
from objstore.observability.metrics import Metrics

__all__ = ["ReplicatedNode", "open_replicated"]


@dataclass(slots=True)
class ReplicatedNode:
    """The replicated stores of a node."""

    control: ReplicatedControlStore
    sites: DataDirectories
    replicas: NodeReplicas
    _root_keys: RootKeys | None = None

    @property
    def catalog(self) -> ReplicatedCatalog:
        """The catalogue."""
        return self.replicas.catalog

    def reach(self) -> Availability:
        """Return how much of the store is in service."""
        census, sites = self.replicas.keeper.census(), self.sites
        return Availability(
            len(sites.sites) + len(sites.unnamed),
            len(sites.away),
            census.partitions,
            census.states["leader"],
            census.writable,
        )

    def keep_root_keys(self, keys: RootKeys) -> None:
        """Give each directory that comes back from now on its copy of the root keys."""
        self._root_keys = keys

    def greet(self, site: DataDirectory) -> None:
        """Give a directory that came back what it lacks."""
        if self._root_keys is not None:
            copy_root_keys(self._root_keys, [site.directory])


async def open_replicated(
    stack: AsyncExitStack, sites: DataDirectories, metrics: Metrics
) -> ReplicatedNode:
    """Open everything on sites that are open; raises `StartupError`."""
    control = await open_control(stack, sites)

    async def adopt(site: DataDirectory, instead_of: DriveId) -> None:
        path = site.directory / CONTROL_FILE_NAME
        await control.adopt(site.drive_id, path, instead_of=instead_of)

    fresh = await sites.settle(control, adopt)
    replicas = NodeReplicas(
        control, node=sites.node_id, unnamed=tuple(sites.unnamed), clock=sites.clock
    )
    stack.push_async_callback(replicas.close)
    await replicas.open(sites.sites, fresh=fresh)
    node = ReplicatedNode(control, sites, replicas)
    watch = DriveMonitor(sites, control, replicas, on_return=node.greet)
    await _run_beside(stack, replicas.keeper.run, replicas.catalog.run, watch.run)
    _expose(metrics, node)
    return node


async def _run_beside(
    stack: AsyncExitStack, *jobs: Callable[[], Coroutine[Any, Any, None]]
) -> None:
    """Run jobs until the stack is taken down."""
    group = anyio.create_task_group()
    await group.__aenter__()

    async def end() -> None:
        group.cancel_scope.cancel()
        # An error of the owner is the owner's: the group would wrap it into a group of errors.
        await group.__aexit__(None, None, None)

    stack.push_async_callback(end)
    for job in jobs:
        group.start_soon(job)


def _expose(metrics: Metrics, node: ReplicatedNode) -> None:
    """Let the replicas be seen: how many in which state, and how far those that copy are."""
    keeper = node.replicas.keeper
    metrics.count_stores(lambda: [store.stats for store in keeper.stores])
    for state in STATES:
        metrics.show(f"objstore_metadata_replicas_{state}", partial(_count_of, keeper, state))
    metrics.show(
        "objstore_metadata_leaders",
        lambda: {str(drive): count for drive, count in keeper.census().leads.items()},
    )
    metrics.show("objstore_metadata_partitions_to_align", lambda: len(keeper.unaligned()))
    metrics.show(
        "objstore_metadata_snapshot_rows",
        lambda: sum(store.copies.copied_rows for store in keeper.stores),
    )


def _count_of(keeper: LocalCoordinator, state: str) -> float:
    return keeper.census().states[state]
