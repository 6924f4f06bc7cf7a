"""A cluster in which each node has its own `etcd` on PATH, with the probes that show the state of the managed etcd."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import cached_property
from pathlib import Path
from ssl import SSLContext
from typing import Any, Final, NamedTuple

from objstore.cli.cluster.connection import call_node
from objstore.cluster.peers.credentials import etcd_client_context
from objstore.config.cluster_secret import read_secret_file
from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import list_members, quorum_read
from objstore.etcd.client.messages import MemberInfo
from objstore.etcd.initial_members import NodeAddress
from objstore.etcd.member.version_check import minor_of, running_versions
from objstore.etcd.node_role import MEMBER_REPORT
from objstore.etcd.removal import node_address
from objstore.health.diagnosis import PROBLEMS
from objstore.model.errors import Unavailable
from objstore.model.startup import StartupError
from objstore.rpc.method import Method
from objstore.testing.forks import ServerProcess
from tests.kit.machines.fork_server import fork_program
from tests.kit.machines.mixed_cluster import MixedCluster, http_get, node_environment

__all__ = ["EtcdCluster", "Members"]

_ADVICE: Final = re.compile(r"install etcd 3\.(\d+)")


class Members(NamedTuple):
    """etcd's member list, by node number."""

    voters: frozenset[int]
    learners: frozenset[int]
    started: frozenset[int]
    """The members that have reached the leader at least once."""


class EtcdCluster(MixedCluster):
    """`programs` has an etcd executable for each minor version, such as 5 for etcd 3.5."""

    def __init__(self, folder: Path, programs: Mapping[int, Path], **options: Any) -> None:
        super().__init__(folder, **options)
        self.programs = programs
        self.installed: dict[int, int] = {}

    def __exit__(self, *details: object) -> None:
        self.power_off(*self.processes)
        super().__exit__(*details)

    def install(self, node: int, minor: int, before_start: str = "") -> None:
        """Replace a node's etcd atomically. `before_start` is shell code that runs before each start of a member."""
        new = self._bin(node) / "etcd.new"
        new.parent.mkdir(parents=True, exist_ok=True)
        if before_start:
            run = f'exec "{self.programs[minor]}" "$@"'
            new.write_text(f'#!/bin/sh\n[ "$1" = --version ] || {{ {before_start}; }}\n{run}\n')
            new.chmod(0o755)
        else:
            new.symlink_to(self.programs[minor])
        new.replace(new.with_name("etcd"))
        self.installed[node] = minor

    def _bin(self, node: int) -> Path:
        return self.folder / f"node-{node}" / "bin"

    def _launch(self, node: int, code: Path, words: Sequence[str]) -> ServerProcess:
        environment = node_environment(code)
        environment["PATH"] = f"{self._bin(node)}{os.pathsep}{environment['PATH']}"
        return fork_program(words, environment, self.log_path(node), **self._fork_options)

    def kill_etcd(self, node: int) -> bool:
        """Send SIGKILL to a node's etcd, and return whether it had one."""
        return _kill(self._children(node))

    def power_off(self, *nodes: int) -> None:
        """Kill nodes together with their etcd. After `kill`, etcd gets SIGTERM from the kernel instead."""
        children = [pid for node in nodes for pid in self._children(node)]
        self.kill(*nodes)
        _kill(children)

    def _children(self, node: int) -> list[int]:
        pid = self.processes[node].pid
        with suppress(OSError):
            return [*map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]
        return []

    def is_ready(self, node: int) -> bool:
        assert self.processes[node].poll() is None, f"node {node} has exited"
        with suppress(OSError):
            return bool(http_get(f"{self.url(node)}/_/health/ready"))
        return False

    def address(self, node: int) -> NodeAddress:
        return node_address(self.peer_address(node))

    def call(self, node: int, method: Method[Any, Any], request: object = None) -> Any:
        """Return a node's response to the RPC of a `cluster` command, or the error, which is false."""
        try:
            return call_node(self.peer_settings(node), {}, None, method, request)
        except StartupError as error:
            return _Failure(error)

    def has_serving_member(self, node: int) -> bool:
        report = self.call(node, MEMBER_REPORT)
        return bool(report and report.is_serving)

    def problems(self, node: int) -> str:
        """Return what `cluster status` prints about a node."""
        found = self.call(node, PROBLEMS) or ()
        return "\n".join(each.text for each in found if self.peer_address(node) in each.nodes)

    def advised_minor(self, node: int) -> int:
        """Return the etcd version that `cluster status` tells the operator to install on a node, or 0."""
        found = _ADVICE.search(self.problems(node))
        return int(found[1]) if found else 0

    @cached_property
    def _tls(self) -> SSLContext:
        return etcd_client_context(read_secret_file(self.secret))

    def members(self, nodes: Iterable[int]) -> Members | None:
        """Return the current member list from the etcd of one of these nodes, or None without a quorum."""
        urls = [self.address(node).client_url for node in nodes]

        async def read() -> list[MemberInfo]:
            with closing(EtcdClient(EtcdSettings(urls, "objstore/", tls=self._tls))) as client:
                await quorum_read(client)
                return await list_members(client)

        try:
            listed = asyncio.run(read())
        except Unavailable:
            return None
        numbers = {self.address(node).member_url: node for node in self.nodes}
        found = {numbers[each.urls[0]]: each for each in listed}
        return Members(
            frozenset(node for node, each in found.items() if not each.is_learner),
            frozenset(node for node, each in found.items() if each.is_learner),
            frozenset(node for node, each in found.items() if each.client_urls),
        )

    def running_minors(self) -> tuple[dict[int, int], int]:
        """Return the version of each etcd process that responds, and etcd's cluster version."""
        numbers = {self.address(node).member_url: node for node in self.processes}
        replies = asyncio.run(running_versions(numbers, self._tls))
        servers = {numbers[url]: minor_of(reply.etcdserver) for url, reply in replies.items()}
        return servers, max((minor_of(each.etcdcluster) for each in replies.values()), default=0)


class _Failure:
    def __init__(self, error: StartupError) -> None:
        self._error = error

    def __bool__(self) -> bool:
        return False

    def __repr__(self) -> str:
        return repr(self._error)


def _kill(pids: Sequence[int]) -> bool:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return bool(pids)
