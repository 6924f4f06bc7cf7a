"""A simulated machine that runs the product's backends: first a standalone server, or a cluster node from the start."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

import apsw
import structlog

from objstore.cluster.control.propagating_store import PropagatingStore
from objstore.cluster.control.store import BUCKETS
from objstore.config.settings import Settings
from objstore.drive_management.directories import DataDirectories
from objstore.etcd.members_job import EtcdMembersJob
from objstore.jobs.healing.data_ring import DataRingJob
from objstore.jobs.job import Job
from objstore.model.errors import ObjstoreError
from objstore.observability.live_trace import LiveTrace
from objstore.server.backends.cluster import open_cluster
from objstore.server.backends.multidrive import open_multidrive
from objstore.server.backends.single import open_single
from objstore.server.backends.standalone import open_directories
from objstore.server.request_path import Process
from tests.kit.control_simulation.etcd import EtcdModel
from tests.kit.control_simulation.host import Host, Node
from tests.kit.control_simulation.life.contents import MACHINE, Contents, Disk
from tests.kit.control_simulation.life.rebalancer import RebalancerModel
from tests.kit.control_simulation.loop import SimulatedProcess

__all__ = ["BUCKET_KEY", "Machine", "Speeds", "World"]

BUCKET_KEY: Final = f"{BUCKETS}photos"
"""Several rules of joining apply only to a store that has a bucket."""
_MOVE_S: Final = 0.25
_JOBS_S: Final = 2.0
"""The coordinator's periodic jobs run more often than shipped, which shortens a seed."""

_log = structlog.get_logger("simulation")


class Speeds(NamedTuple):
    """Either the shards or the catalog can be the last to arrive."""

    objects: int
    """The objects that the rebalancer moves in one step."""
    catalog_changes: int
    """The membership changes that a partition makes in one step."""


class World(NamedTuple):
    """What all machines of a seed share."""

    etcd: EtcdModel
    contents: Contents
    speeds: Speeds
    chance: random.Random
    is_coordinator: Callable[[Host], bool]


class Machine(Host):
    """Its settings decide whether it starts as a standalone server or as a cluster node."""

    def __init__(self, name: str, settings: Settings, world: World, drive_bytes: int) -> None:
        super().__init__(name, settings, world.etcd, world.is_coordinator)
        self.address = f"{name}:1"
        self.contents, self.speeds = world.contents, world.speeds
        self.drive_bytes = drive_bytes
        self.rebalancer: RebalancerModel | None = None
        self.stop = asyncio.Event()
        """Shuts a standalone server down cleanly."""
        self._chance = world.chance
        self._opened_by: SimulatedProcess | None = None

    @property
    def serves_drives(self) -> bool:
        return self._opened_by is self.process and self.process.is_running

    @property
    def is_coordinator(self) -> bool:
        return self._is_coordinator(self)

    def reconfigure(self, settings: Settings) -> None:
        """Take effect at the next start."""
        self._settings = settings

    def open_drives(self, directories: DataDirectories) -> None:
        for site in directories.listed:
            disk = Disk(self, site.directory.name)
            self.contents.disks |= {site.drive_id: disk, site.slot: disk}
        self._opened_by = self.process

    async def _serve(self, process: Process) -> None:
        MACHINE.set(self)
        self.process.context.run(MACHINE.set, self)  # The RPC handlers run in this context.
        if self._settings.cluster.join:
            await self._serve_cluster(process)
        else:
            await self._serve_standalone(process)

    async def _serve_standalone(self, process: Process) -> None:
        directories, settings = await open_directories(process, self._settings)
        open_backend = open_multidrive if directories.is_replicated else open_single
        backend = await open_backend(process, settings, directories)
        await backend.control.put(BUCKET_KEY, b"")
        self.open_drives(directories)
        self.rebalancer = RebalancerModel(self.contents, backend.rings, self._chance)
        await self.stop.wait()

    async def _serve_cluster(self, process: Process) -> None:
        """This is the part of `open_node` that concerns changes: the backend, its RPC handlers, and three coordinator jobs."""
        backend: Any = await open_cluster(process, self._settings)
        control, leases = backend.control, backend.leases
        renew = partial(leases.renew, lambda _write: asyncio.sleep(0), lambda _end_s: None)
        await process.start(backend.rings.follow, renew)
        denials = SimpleNamespace(gather=None, rejected=SimpleNamespace(gather=None))
        gateway = SimpleNamespace(registry=SimpleNamespace(scan=_no_buckets), refused=denials)
        gateway.instruments = SimpleNamespace(live=LiveTrace(backend.peers.address))
        backend.serve_peers(SimpleNamespace(gateway=gateway, readiness=self.readiness))
        self.readiness.tasks.restarts_max = inf
        self.rebalancer = rebalancer = RebalancerModel(self.contents, backend.rings, self._chance)
        store = PropagatingStore(control, leases.propagate)
        self.node = Node(backend.peers, backend.etcd, leases, store)
        _log.info("node_started")
        jobs = [job for job in backend.jobs if isinstance(job, EtcdMembersJob)]
        await process.start(partial(self._run_jobs, [*jobs, DataRingJob(control)]))
        while True:
            await asyncio.sleep(_MOVE_S)
            if self.is_coordinator:
                with suppress(ObjstoreError, apsw.Error):
                    await rebalancer.work(control, self.speeds.objects)

    async def _run_jobs(self, jobs: Sequence[Job]) -> None:
        while True:
            await asyncio.sleep(_JOBS_S)
            for job in jobs if self.is_coordinator else ():
                try:
                    await job.work()
                except (ObjstoreError, apsw.Error) as error:
                    _log.warning("job_failed", job=job.name, cause=str(error))


async def _no_buckets() -> AsyncIterator[None]:
    """The size of the buckets only affects the estimate of a move's duration."""
    for bucket in list[None]():
        yield bucket
