"""A simulated host: its drives, and the node process that runs the shipped control plane on them.

A volume is a real directory, which is mounted by renaming it. Shards and the catalog are left out, so this module stands in for
the drive monitor, and the scenario chooses the coordinator.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import NamedTuple

import apsw
import structlog

from objstore.cluster.control.propagating_store import PropagatingStore
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.peers.peers import Peers
from objstore.config.cluster_secret import read_secret_file
from objstore.config.settings import Settings
from objstore.drive_management.directories import DataDirectories
from objstore.etcd.cluster_control import ClusterControl
from objstore.etcd.members_job import EtcdMembersJob
from objstore.etcd.propagation.serving_leases import ServingLeases
from objstore.health.diagnosis import Diagnosis
from objstore.model.errors import ObjstoreError
from objstore.node_management.changes.mark_out import MarkOutJob
from objstore.observability.metrics import Metrics
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.replication.data_rings import open_rings
from objstore.runtime.tasks import SUPERVISOR
from objstore.server.backends.cluster import open_control_plane
from objstore.server.request_path import Process
from objstore.storage.node_mark import read_node
from tests.kit.control_simulation.etcd import EtcdModel, Server
from tests.kit.control_simulation.loop import PROCESS, SimulatedProcess

__all__ = ["Host", "Node"]

_log = structlog.get_logger("simulation")


class Node(NamedTuple):
    """A node that has finished its start."""

    peers: Peers
    etcd: ClusterControl
    leases: ServingLeases
    store: PropagatingStore
    """What the request path writes to."""

    @property
    def is_serving(self) -> bool:
        return self.leases.lease.is_held() and not self.etcd.home.control.is_behind


class Host:
    """A node that exits is started again, as by a service manager."""

    def __init__(
        self, name: str, settings: Settings, etcd: EtcdModel, is_coordinator: Callable[[Host], bool]
    ) -> None:
        self.name, self.address, self.drives = (
            name,
            settings.cluster.peer_address,
            settings.storage.dirs,
        )
        self.process = SimulatedProcess(name)
        self.process.kill()
        self.node: Node | None = None
        self.readiness = Readiness()
        self.failed: list[Path] = []
        self.detection: Callable[[], Awaitable[object]] = partial(asyncio.sleep, 0.3)
        """Returns when the node notices that a drive has failed."""
        self._settings, self._etcd, self._is_coordinator = settings, etcd, is_coordinator
        self._databases: list[tuple[str, apsw.Connection]] = []
        self._drives_changed = asyncio.Event()
        self._mains: list[object] = []
        apsw.connection_hooks.append(self._on_database)
        for drive in self.drives:
            drive.mkdir(parents=True)

    def __repr__(self) -> str:
        return self.name

    @property
    def member(self) -> Server | None:
        return next((each for each in self._etcd.servers if each.process.host == self.name), None)

    def start(self) -> None:
        if not self.process.is_alive:
            self.process, self.readiness = SimulatedProcess(self.name), Readiness()
            self.process.context.run(SUPERVISOR.set, self.readiness.tasks)
            self._mains.append(
                self._etcd.loop.create_task(self._main(), context=self.process.context.copy())
            )

    def kill(self) -> None:
        self.process.kill()
        self.node = None
        while self._databases:
            self._databases.pop()[1].close(force=True)

    # --- drives

    def fail(self, drive: Path, *, is_cached: bool) -> None:
        """Every access fails from now on. If the open databases are cached, they can still be read."""
        self.failed.append(drive)
        drive.rename(drive.with_suffix(".failed"))
        drive.touch()
        for name, database in self._databases:
            if name.startswith(f"{drive}/"):
                with suppress(apsw.ConnectionClosedError):
                    database.exec_trace = _fail_write if is_cached else _fail_statement
        if (member := self.member) is not None and member.wal.is_relative_to(drive):
            member.exit(1, "input/output error")
        self._drives_changed.set()

    def repair(self) -> None:
        """The failed drives work again, with the content that they had."""
        while self.failed:
            (drive := self.failed.pop()).unlink()
            drive.with_suffix(".failed").rename(drive)
        self._drives_changed.set()

    def snapshot(self) -> None:
        for drive in self.drives:
            shutil.copytree(
                drive, drive.with_suffix(".stale"), ignore=shutil.ignore_patterns("*-shm")
            )

    def exchange(self, kind: str) -> None:
        """Exchange the volumes with the stale or the empty ones. A second call undoes that."""
        self.kill()
        for drive in self.drives:
            drive.with_suffix(f".{kind}").mkdir(exist_ok=True)
            swap(drive, drive.with_suffix(f".{kind}"))

    def _on_database(self, database: apsw.Connection) -> None:
        if PROCESS.get(None) is self.process:
            self._databases.append((database.filename, database))

    # --- the process

    async def _main(self) -> None:
        try:
            async with AsyncExitStack() as stack:
                await self._serve(Process(stack, SystemClock(), Metrics(), self.readiness))
        except Exception as error:  # noqa: BLE001 - the scenario judges it
            _log.error("node_exited", exc_info=error)
        self.node = None
        await asyncio.sleep(3)
        self.kill()
        self.start()

    async def _serve(self, process: Process) -> None:
        settings = self._settings
        secrets = read_secret_file(settings.cluster.cluster_secret_file or Path())
        peers, etcd, leases, directories = await open_control_plane(
            process, settings, secrets, Diagnosis(self.readiness)
        )
        control = etcd.home.control
        await open_rings(RetryingControlStore(control), ())
        await process.start(
            partial(self._monitor, etcd, directories),
            partial(leases.renew, lambda _write: asyncio.sleep(0), lambda _end_s: None),
        )
        self.readiness.tasks.restarts_max = inf
        self.node = Node(peers, etcd, leases, PropagatingStore(control, leases.propagate))
        _log.info("node_started")
        jobs = (
            MarkOutJob(
                control,
                peers.others,
                peers.views,
                process.clock,
                settings.cluster.node_out_after_s,
                are_voters_known=leases.are_voters_known,
            ),
            EtcdMembersJob(control, etcd.node, etcd.membership),
        )
        while True:
            await asyncio.sleep(2)
            for job in jobs if self._is_coordinator(self) else ():
                with suppress(ObjstoreError, apsw.Error):
                    await job.work()

    async def _monitor(self, etcd: ClusterControl, directories: DataDirectories) -> None:
        while True:
            self._drives_changed = changed = asyncio.Event()
            for each in directories.listed:
                if each.directory in self.failed:
                    etcd.home.lose(each.drive_id)
            for each in directories.listed:
                if (
                    each.directory not in self.failed
                    and read_node(each.directory, directories.cluster_id) == directories.node_id
                ):
                    await etcd.home.adopt(
                        each.drive_id, each.directory / CONTROL_FILE_NAME, instead_of=each.drive_id
                    )
                    etcd.home.join()
            await changed.wait()
            lost = [each.drive_id for each in directories.listed if each.directory in self.failed]
            await self.detection()
            for drive in lost:
                etcd.home.lose(drive)


def swap(one: Path, other: Path) -> None:
    between = one.rename(one.with_suffix(".moving"))
    other.rename(one)
    between.rename(other)


def _fail_write(cursor: object, statement: str, bindings: object) -> bool:
    return statement != "BEGIN IMMEDIATE" or _fail_statement(cursor, statement, bindings)


def _fail_statement(_cursor: object, statement: str, _bindings: object) -> bool:
    raise apsw.IOError(f"disk I/O error in {statement.split(maxsplit=1)[0]}")
