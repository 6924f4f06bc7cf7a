"""Nodes that each manage a local etcd member, as in a real cluster. The test starts, kills and wipes them."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from objstore.cluster.peers.credentials import etcd_client_context, etcd_pem_files
from objstore.cluster.peers.secret import new_secret
from objstore.config.control_address import EtcdSettings
from objstore.etcd.initial_members import (
    MemberReport,
    NodeAddress,
    first_members,
    initial_cluster_option,
)
from objstore.etcd.member.local_member import LocalMember
from objstore.etcd.member.ports import MemberPorts
from objstore.etcd.member.process import MemberCredentials
from objstore.etcd.member.program import EtcdProgram
from tests.kit.machines.ports import reserved_ports

__all__ = ["NODE_PORTS", "EtcdNodes"]

_HOST: Final = "127.0.0.1"
NODE_PORTS: Final = 3
"""A node's peer port and the two ports after it, which its etcd member uses."""
_BRISK: Final = (
    "--heartbeat-interval=50",
    "--election-timeout=500",
    "--unsafe-no-fsync",
    "--strict-reconfig-check=false",  # it has a new member wait until all others are connected for five seconds
)


class _Known:
    """What the nodes know of each other: `Knowledge`."""

    def __init__(self, node: NodeAddress, nodes: Sequence[NodeAddress], cluster: EtcdNodes) -> None:
        self._node, self._nodes, self._removed = node, nodes, cluster.removed
        self.member_reports = cluster.member_reports

    async def is_eligible(self) -> bool:
        return self._node not in self._removed

    async def awaits_admission(self) -> bool:
        return False

    async def admit(self) -> None:
        """These nodes store no data."""

    async def is_reachable(self, _sources: Sequence[NodeAddress]) -> bool:
        return True

    async def target_size(self) -> int:
        """See `Knowledge`. The first nodes that were not removed have the seats."""
        target_size = len(first_members(self._nodes))
        remaining = [node for node in self._nodes if node not in self._removed]
        return target_size if self._node in remaining[:target_size] else 0

    def foreign_nodes(self) -> list[NodeAddress]:
        return []

    def has_cluster(self) -> bool:
        """See `Knowledge`."""
        return False

    def fence(self) -> int:
        return 0

    async def recoveries(self) -> int:
        """See `Knowledge`."""
        return 0


class EtcdNodes:
    """The nodes of one list; an async context manager that ends what runs."""

    def __init__(self, program: EtcdProgram, directory: Path, count: int) -> None:
        self._reservation = ExitStack()
        ports = [self._reservation.enter_context(reserved_ports(NODE_PORTS)) for _ in range(count)]
        self.nodes = [NodeAddress(_HOST, port) for port in ports]
        self.removed: set[NodeAddress] = set()
        """What all of them know of nodes that were taken away for good."""
        self.program = program
        """The etcd of the nodes that start from now on."""
        self._directory = directory
        self._secret = new_secret(os.urandom(32))
        self._tls = etcd_client_context([self._secret])
        self._ports: dict[NodeAddress, MemberPorts] = {}
        self._running: dict[NodeAddress, tuple[LocalMember, asyncio.Task[None]]] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        with self._reservation:
            for node in self.nodes:
                await self.kill(node)

    @property
    def settings(self) -> EtcdSettings:
        """How clients reach all of them."""
        urls = tuple(node.client_url for node in self.nodes)
        return EtcdSettings(urls, key_prefix="objstore/", tls=self._tls, attempt_s=1.0)

    def start(self, node: NodeAddress, nodes: Sequence[NodeAddress] = ()) -> LocalMember:
        """Start a node that does not run, if need be with another list."""
        (self._directory / str(node.port)).mkdir(0o700, parents=True, exist_ok=True)
        member = LocalMember(
            self._directory / str(node.port),
            nodes or self.nodes,
            node,
            program=EtcdProgram(self.program.path, self.program.version, *_BRISK),
            credentials=MemberCredentials(*etcd_pem_files([self._secret], [_HOST]), self._tls),
            cluster=_Known(node, nodes or self.nodes, self),
            ports=self._ports.setdefault(node, MemberPorts(node)),
        )
        task = asyncio.get_running_loop().create_task(member.run())
        self._running[node] = (member, task)
        return member

    async def kill(self, node: NodeAddress) -> None:
        """End a node and its etcd as a power failure does; one that does not run stays so."""
        member, task = self._running.pop(node, (None, None))
        if member is None or task is None:
            return
        if member.pid:
            with suppress(ProcessLookupError):  # A removed member exits by itself.
                os.kill(member.pid, signal.SIGKILL)
        task.cancel()
        await asyncio.wait([task])

    def wipe(self, node: NodeAddress) -> None:
        """Give a node that does not run a new drive."""
        shutil.rmtree(self._directory / str(node.port))

    def damage(self, node: NodeAddress) -> None:
        """Leave what a power failure may leave of a node that does not run."""
        log, *_ = (self._directory / str(node.port) / "data/member/wal").glob("*.wal")
        log.write_bytes(log.read_bytes()[:200] + bytes([255]) * 200)

    def move(self, node: NodeAddress, there: NodeAddress) -> None:
        """Give a node that does not run another address; it keeps its drive."""
        (self._directory / str(node.port)).rename(self._directory / str(there.port))

    def wipe_in_founding(self, node: NodeAddress) -> None:
        """The same at the worst moment: it has just decided again to be one of the first members."""
        self.wipe(node)
        mark = self._directory / str(node.port) / "founding"
        mark.parent.mkdir()
        mark.write_text(initial_cluster_option(self.nodes))

    async def member_reports(self, nodes: Sequence[NodeAddress]) -> dict[NodeAddress, MemberReport]:
        """Return the reports of the nodes that run."""
        members = {node: self._running[node][0] for node in nodes if node in self._running}
        return {node: await member.report() for node, member in members.items()}
