"""Peer listeners that present a running standalone store as a cluster, for in-process tests of the cluster backup.

Each directory of the store becomes a node. It serves the directory's shards and the partitions that are most recent there.
"""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Self

from objstore.cluster.control.keys import ROOT_KEYS_KEY
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import Item
from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import new_secret
from objstore.drive_management.drive_list import PublishedDirectory
from objstore.drive_management.remote_drives import DIRECTORIES
from objstore.etcd.recovery.backup_file import encode_saved
from objstore.etcd.recovery.rebuild import EXPORT, Piece
from objstore.integrity.store_reader import read_layout
from objstore.metadata.cluster_catalog.backup_export import EXPORT_PARTITION, PartitionExport
from objstore.metadata.cluster_catalog.write_hold import WriteHold
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.model.errors import NotLeader
from objstore.model.instant import Instant
from objstore.node_management.joining.shared_root_keys import seal_keys_of
from objstore.operating_system.clock import SystemClock
from objstore.replication.drive_service import DriveService
from objstore.storage.layout import read_identity
from objstore.storage.shard_directory import ShardDirectory
from objstore.storage.system_calls import System

__all__ = ["ClusterFront"]


class ClusterFront:
    """The nodes run on a thread of their own for the length of the block."""

    def __init__(
        self, directories: Sequence[Path], secret_file: Path, *, is_old: bool = False
    ) -> None:
        """`is_old` makes the nodes export only single partitions, as 0.2.0 does."""
        self.directories = directories
        self.is_old = is_old
        self.is_etcd_down = False
        self.before_export: Callable[[int], None] = lambda _partition: None
        """Called on the leader. It may raise an `ObjstoreError`."""
        self.before_read: Callable[[], None] = lambda: None
        self._secret = new_secret(os.urandom(32))
        secret_file.touch(mode=0o600)
        secret_file.write_text(self._secret.text)
        self._sockets = [socket.create_server(("127.0.0.1", 0)) for _ in directories]
        self.addresses = [f"127.0.0.1:{bound.getsockname()[1]}" for bound in self._sockets]
        self.given = {"peer_address": self.addresses[0], "cluster_secret_file": str(secret_file)}
        self._nodes = [AsyncExitStack() for _ in directories]
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._files = [
            open_catalog_reader(directory / CATALOG_FILE_NAME)
            for directory in directories
            if (directory / CATALOG_FILE_NAME).exists()
        ]

    def __enter__(self) -> Self:
        self._thread.start()
        asyncio.run_coroutine_threadsafe(self._start(), self._loop).result()
        return self

    def __exit__(self, *_: object) -> None:
        for number in range(len(self._nodes)):
            self.stop(number)
        asyncio.run_coroutine_threadsafe(
            self._loop.shutdown_default_executor(), self._loop
        ).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        for file in self._files:
            file.close()

    def stop(self, number: int) -> None:
        """Stop a node: its shards become unreachable. All partitions are led by node 0 or 1."""
        asyncio.run_coroutine_threadsafe(self._nodes[number].aclose(), self._loop).result()

    def newest_catalog(self, partition: int) -> Path:
        """Return the file whose replica of a partition has applied most."""
        query = "SELECT applied FROM partitions WHERE partition=?"
        return Path(
            max(self._files, key=lambda f: f.execute(query, (partition,)).get or 0).filename
        )

    def items(self) -> list[Item]:
        """Return the content of the control store."""
        layout = read_layout(self.directories)
        assert layout is not None
        with closing(ControlReader(layout.control_file)) as reader:
            return list(reader.list("", after="", limit=0))

    async def _start(self) -> None:
        items = {item.key: item for item in self.items()}

        async def get(key: str) -> Item | None:
            return items.get(key)

        async def below(prefix: str) -> list[Item]:
            return [item for key, item in items.items() if key.startswith(prefix)]

        control: Any = SimpleNamespace(get=get, list=below)
        keys = Item(ROOT_KEYS_KEY, await seal_keys_of(control, self.directories, self._secret), 1)
        for number, directory in enumerate(self.directories):
            handshake = Handshake(
                node_id=f"n{number}", address=self.addresses[number], nodes=tuple(self.addresses)
            )
            local = LocalNode([credentials_of(self._secret)], handshake, SystemClock())
            peers = Peers(local, [self._sockets[number]])
            _Node(self, number, directory, keys).register(peers)
            await self._nodes[number].enter_async_context(peers)


class _Store:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.promises: dict[int, object] = {}


class _Node:
    """The handlers of one node. It is also their `NodeHost` and their `Drive`."""

    def __init__(self, front: ClusterFront, number: int, directory: Path, keys: Item) -> None:
        identity = read_identity(directory)
        assert identity is not None
        self.drive_id = identity.drive_id
        self._stores: dict[Path, _Store] = {}
        self._cluster = identity.cluster_id
        self._front = front
        self._number = number
        self._keys = keys
        self._directory = directory

    def register(self, peers: Peers) -> None:
        this: Any = self
        export = PartitionExport(this, WriteHold())
        if self._front.is_old:
            peers.router.register(EXPORT_PARTITION, export._page)
        else:
            export.register(peers.router)
        DriveService({self.drive_id: this}).register(peers.router)
        peers.router.register(DIRECTORIES, self._directories)
        peers.router.register(EXPORT, self._export)

    async def check_leadership(self, partitions: Sequence[int]) -> None:
        for partition in partitions:
            if not self.is_serving(partition):
                raise NotLeader("another node leads")
            self._front.before_export(partition)

    def is_serving(self, partition: int) -> bool:
        return partition % min(2, len(self._front.directories) - 1) == self._number

    def at(self, partition: int) -> _Store:
        path = self._front.newest_catalog(partition)
        return self._stores.setdefault(path, _Store(path))

    async def suspect(self, *_: object) -> bool:
        return False

    def read_cached(self, *_: object, **__: object) -> None:
        self._front.before_read()

    async def read(self, shard_id: Any, *, start: int, length: int) -> bytes:
        shards = ShardDirectory(self._directory, self.drive_id, reserve_bytes=0, system=System())
        with closing(SimpleNamespace(close=shards.close_files)):
            return bytes(shards.read(shard_id, start=start, length=length))

    async def _directories(self, _cluster: str) -> list[PublishedDirectory]:
        return [PublishedDirectory(self.drive_id, self.drive_id, str(self._directory), "")]

    async def _export(self, _request: object) -> Piece:
        data = encode_saved(self._cluster, 1, Instant(0), [*self._front.items(), self._keys])
        return Piece("token", len(data), data, self._front.is_etcd_down)
