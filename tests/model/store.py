"""The store under test: nodes from `open_node` behind the real HTTP listener, and the real commands, all in this process.

The event loop runs only while the test waits for something, so a request costs no thread switch.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.cluster.peers.secret import new_secret
from objstore.config.minio.variables import MinioVariables
from objstore.config.settings import Secret, Settings, build_settings
from objstore.jobs.job import JobState
from objstore.metadata import partitioning
from objstore.operating_system.clock import SystemClock
from objstore.server.http.listener import Listener
from objstore.server.node import Node, open_node
from objstore.server.process.event_loop import new_event_loop
from tests.kit.machines.ports import reserved_ports
from tests.model.client import HOST, ROOT, SECRET, USER, Client, Connection
from tests.model.invariants import NO_LEAK, require

INLINE_BYTES = 1024
"""Larger objects have shards. The limit is low so that they are cheap."""
_TIMEOUT_S = 300.0


class Shape(NamedTuple):
    nodes: int
    directories: int
    """Of each node."""


SHAPES = {"one": Shape(1, 1), "four": Shape(1, 4), "cluster": Shape(3, 1), "coded": Shape(3, 4)}
DEFAULTS = {"serve": {}, "server": MinioVariables({}).settings() | {"strip_leading_slashes": True}}
"""The settings in which each command differs from `Settings`. `server` strips slashes, as after an import of MinIO's volume."""
_DIALECT_ONLY = {"minio_dialect": True, "strip_leading_slashes": True}
"""For the tests in other directories that use `Store`."""


class Result(NamedTuple):
    """The outcome of a command."""

    code: int
    stdout: str
    stderr: str


class Server:
    """One node on three reserved ports: S3, console and peers."""

    def __init__(self, loop: asyncio.AbstractEventLoop, port: int, settings: Settings) -> None:
        self.settings = settings
        self.connections = Connection(loop, port), Connection(loop, port + 1)
        self.clients = {actor: Client(actor, *self.connections) for actor in (ROOT, USER)}
        self.node: Node | None = None
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        is_open, self._stopping = asyncio.get_running_loop().create_future(), asyncio.Event()
        self._task = asyncio.get_running_loop().create_task(self._serve(is_open))
        await asyncio.wait([is_open, self._task], return_when=asyncio.FIRST_COMPLETED)
        if self._task.done():
            await self.stop()

    async def stop(self) -> None:
        task, self._task, self.node = self._task, None, None
        if task is not None:
            self._stopping.set()
            await task

    async def _serve(self, is_open: asyncio.Future[None]) -> None:
        async with open_node(self.settings, clock=SystemClock()) as self.node:
            scheduler = self.node.app.s3.scheduler
            listeners = [
                Listener(app, self.settings.listen) for app in (self.node.app, self.node.console)
            ]
            for listener, connection in zip(listeners, self.connections, strict=True):
                await listener.start([socket.create_server((HOST, connection.port))])
            is_open.set_result(None)
            await self._stopping.wait()
            for listener in listeners:
                await listener.drain(0.0)
        held = scheduler.memory.used_bytes, len(scheduler._waiting_lanes)
        require(held == (0, 0), NO_LEAK, f"reserved bytes and waiting steps: {held}")


class Store:
    """A standalone store or a cluster, in directories below `home`."""

    def __init__(
        self,
        shape: Shape,
        home: Path,
        etcd_url: str = "",
        defaults: Mapping[str, Any] = _DIALECT_ONLY,
    ) -> None:
        self.shape, self.home, self.defaults = shape, home, defaults
        self.is_cluster = shape.nodes > 1
        self.secret_file = home / "cluster.key"
        self._loop = new_event_loop()
        self._reservations = ExitStack()
        ports = [self._reservations.enter_context(reserved_ports(3)) for _ in range(shape.nodes)]
        self.peer_addresses = tuple(f"{HOST}:{port + 2}" for port in ports)
        self._control = f"{etcd_url.replace('http', 'etcd')}?prefix={uuid.uuid4().hex}/"
        home.mkdir()
        self.secret_file.touch(0o600)
        self.secret_file.write_text(new_secret(bytes(32)).text)
        self.servers = [Server(self._loop, port, self._settings(port)) for port in ports]
        self.directories = [one for server in self.servers for one in server.settings.storage.dirs]

    def _settings(self, port: int) -> Settings:
        cluster = {
            "peer_address": f"{HOST}:{port + 2}",
            "join": self.peer_addresses,
            "cluster_secret_file": self.secret_file,
            "control": self._control,
        }
        values = {
            **self.defaults,
            **(cluster if self.is_cluster else {}),
            "address": f"{HOST}:{port}",
            "console_address": f"{HOST}:{port + 1}",
            "root_access_key": ROOT,
            "root_secret_key": Secret(SECRET),
            "dirs": tuple(self.home / f"{port}-{n}" for n in range(self.shape.directories)),
            "inline_limit_bytes": INLINE_BYTES,
            "compression": "on",
            "compress_encrypted": "on",
            "reserve_bytes": 0,
            "scrub_interval_s": 0,
            "workers": 1,
        }
        return build_settings(values)

    def start(self) -> None:
        self._on_all(Server.start)
        self.wait_until(self._has_leaders, "every partition has a leader")

    def stop(self) -> None:
        for server in self.servers:
            for connection in server.connections:
                connection.close()
        self._on_all(Server.stop)

    @contextmanager
    def stopped(self) -> Iterator[None]:
        self.stop()
        yield
        self.start()

    def add_directories(self, count: int) -> None:
        """Give the first node more directories, while the store is stopped."""
        server = self.servers[0]
        added = [self.home / f"added-{len(self.directories) + n}" for n in range(count)]
        storage = replace(server.settings.storage, dirs=(*server.settings.storage.dirs, *added))
        server.settings = replace(server.settings, storage=storage)
        self.directories += added
        if not self.is_cluster:
            self.shape = Shape(1, len(self.directories))

    @property
    def catalog_directories(self) -> tuple[Path, ...]:
        """Those of the first node."""
        return self.servers[0].settings.storage.catalog_dirs

    def list_catalog_directories(self, *directories: Path) -> None:
        """Set the catalog directories of the first node, while the store is stopped."""
        server = self.servers[0]
        storage = replace(server.settings.storage, catalog_dirs=directories)
        server.settings = replace(server.settings, storage=storage)

    def close(self) -> None:
        """Stop the store and delete its files."""
        with self._reservations:
            self.stop()
            self.run(self._loop.shutdown_asyncgens())
            self.run(self._loop.shutdown_default_executor())
            self._loop.close()
            shutil.rmtree(self.home)

    def run(self, work: Awaitable[Any]) -> Any:
        return self._loop.run_until_complete(work)

    def wait_until(self, condition: Callable[[], Any], what: str) -> Any:
        """Let the nodes work until a condition has a true value, and return that."""
        deadline, pause_s = time.monotonic() + _TIMEOUT_S, 0.004
        while not (value := condition()):
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            self.run(asyncio.sleep(pause_s))
            pause_s = min(0.2, pause_s * 2)
        return value

    def run_lifecycle(self) -> None:
        """Carry out all due lifecycle actions now, instead of at the next poll of the jobs."""
        self.run_jobs("lifecycle", "transition")

    def run_jobs(self, *names: str) -> None:
        """Let the jobs with these names work on all nodes until they are idle."""
        jobs = [job for one in self.servers for job in one.node.jobs if job.name in names]

        async def work() -> None:
            active = [job for job in jobs if not (job.is_suspended and await job.is_suspended())]
            while JobState.BUSY in [await job.work() for job in active]:
                continue

        self.run(work())

    def command(self, *words: object) -> Result:
        """Run `objstore-node`. Its settings name this store's address, so it cannot reach another server."""
        variables = {
            name: None for name in os.environ if name.startswith(("OBJSTORE_", "MINIO_"))
        } | {
            "OBJSTORE_ADDRESS": self.servers[0].settings.listen.address,
            "OBJSTORE_ROOT_ACCESS_KEY": ROOT,
            "OBJSTORE_ROOT_SECRET_KEY": SECRET,
        }
        options = {"env": variables, "standalone_mode": False, "catch_exceptions": False}
        done = self.run(
            asyncio.to_thread(CliRunner().invoke, cli, list(map(str, words)), **options)
        )
        return Result(done.return_value or done.exit_code, done.stdout, done.stderr)

    def admin_command(self, *words: object) -> Result:
        """Run a command that uses the server, or the directories while the server is stopped."""
        directories = self.servers[0].settings.storage.dirs
        return self.command(*words, *(f"--data={one}" for one in directories))

    def _has_leaders(self) -> bool:
        statistics = [server.node.replica_statistics() for server in self.servers]
        partitions = partitioning.PARTITIONS_COUNT if self.is_cluster else statistics[0].partitions
        return sum(one.states["leader"] for one in statistics) == partitions

    def _on_all(self, action: Callable[[Server], Awaitable[None]]) -> None:
        async def together() -> None:
            async with asyncio.timeout(_TIMEOUT_S):
                await asyncio.gather(*map(action, self.servers))

        self.run(together())
