"""The managed etcd member of a node: started, supervised and stopped with the node.

    * A member with data simply starts.
    * A member without data joins if any node knows of an existing etcd cluster and that cluster is below its target size.
    * If none of the nodes needed for a bootstrap has data, the member writes a marker file and starts as an initial member.
    * If the member keeps exiting, no problem on this host explains that, and the other members have a quorum, its data is moved
      aside and it rejoins as a new member.

A process that exits is restarted with backoff. A failure here never stops the node: without etcd, existing data is still served.
The TLS key and certificate are derived from the cluster secret and kept in memory only.
"""

from __future__ import annotations

import asyncio
import os
import random
import ssl
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from typing import Final, Protocol

import aiofiles.os
import structlog

from objstore import machine
from objstore.cluster.etcd.ballast import hold_ballast, release_ballast_if_full
from objstore.cluster.etcd.client import EtcdClient
from objstore.cluster.etcd.exit_diagnosis import STEADY_S, ExitDiagnosis, FailedStarts, host_problem
from objstore.cluster.etcd.initial_members import (
    CLIENT_OFFSET,
    MEMBER_OFFSET,
    MemberReport,
    MemberState,
    NodeAddress,
    StartAction,
    initial_cluster_option,
    next_step,
)
from objstore.cluster.etcd.member_files import MemberFiles
from objstore.cluster.etcd.membership import add_member, correct_address, list_members
from objstore.cluster.etcd.messages import RangeReply
from objstore.cluster.etcd.program import EtcdProgram, child_environment
from objstore.cluster.etcd.server_pool import EtcdSettings
from objstore.model.errors import Unavailable

__all__ = ["KnownCluster", "LocalMember", "MemberCredentials"]

_ADDRESS_CHECK_S: Final = 5.0
_CHECKS_PER_BALLAST: Final = 6
_HEARTBEAT_MS: Final = 150
_ELECTION_MS: Final = 750
"""etcd's election timeout (etcd's default is 1,000 ms). etcd replaces a dead leader within twice this time.

Catalog partitions cannot fail over until etcd has a leader again.
"""
JOIN_TIMEOUT_S: Final = 10.0
"""The minimum time that a joining etcd process gets to create its WAL. The time doubles whenever it has not been enough."""
RETRY_MIN_S: Final = 0.2
RETRY_MAX_S: Final = 10.0
STOP_TIMEOUT_S: Final = 5.0
"""How long etcd may take to exit after SIGTERM before it gets SIGKILL, which loses no data.

The limit is needed because an etcd leader hangs at shutdown if no other member can take over.
"""

_log = structlog.get_logger("objstore.etcd")

_LOST: Final = (
    "if a majority of the etcd members is permanently lost, run `objstore-node cluster recover`"
)

QueryMember = Callable[[NodeAddress], Awaitable[MemberReport]]
"""A function that fetches the status of another node's etcd member. It raises `Unavailable` if the node is unreachable."""


@dataclass(frozen=True, slots=True)
class MemberCredentials:
    """The TLS credentials of an etcd member, all derived from the cluster secret."""

    authority: bytes
    """The CA certificate that all members trust, as PEM."""
    chain: bytes
    """This member's private key and certificate chain, as PEM."""
    client_context: ssl.SSLContext
    """The TLS context for this process's etcd clients."""


class KnownCluster(Protocol):
    """The cluster state that a node knows locally, even while etcd is unavailable."""

    async def target_size(self) -> int:
        """Return how many members etcd should have, or 0 if this node should not run one. Raises `Unavailable`."""
        ...

    def has_cluster(self) -> bool:
        """Return whether the node belongs to a cluster. If so, it never bootstraps another one, even if etcd is lost."""
        ...

    async def recoveries(self) -> int:
        """Return how many times `cluster recover` has replaced the cluster's etcd."""
        ...


class LocalMember:
    """Supervises this node's etcd process. The process runs only while the `run` coroutine does."""

    def __init__(
        self,
        directory: Path,
        nodes: Sequence[NodeAddress],
        own: NodeAddress,
        *,
        program: EtcdProgram,
        proof: MemberCredentials,
        knowledge: KnownCluster,
    ) -> None:
        """`own` is this node's address, `proof` holds its TLS credentials, and `knowledge` is its local view of the cluster.

        `nodes` lists the initial nodes during bootstrap, and later all nodes with data directories. The sequence is not copied,
        so the caller's later changes to it take effect.
        """
        self._files = MemberFiles(directory, own)
        self._nodes = nodes
        self._own = own
        self._program = program
        self._credentials = proof
        self._cluster = knowledge
        self._retry_s = RETRY_MIN_S
        self._join_timeout_s = JOIN_TIMEOUT_S
        self._last_warning: object = None
        self.pid = 0
        """The ID of the etcd process, or 0 while none is running."""
        self._failures = FailedStarts()
        self._has_exited = False
        """Whether the etcd process has exited by itself. If so, the node checks whether its member was removed from etcd."""
        self.serving = asyncio.Event()
        """Set when the etcd process has served its first quorum read, and cleared when the process exits."""

    @property
    def part(self) -> MemberReport:
        """The state of this node's etcd member, as it is reported to other nodes."""
        is_known = self._files.has_data() or self._cluster.has_cluster()
        standing = MemberState.MEMBER if is_known else MemberState.BLANK
        if self._files.is_bootstrapping:
            standing = MemberState.FOUNDING
        return MemberReport(
            standing, initial_cluster_option(self._nodes), is_serving=self.serving.is_set()
        )

    async def run(self, query: QueryMember) -> None:
        """Keep the etcd process running, restarting it after each exit. Stop it when cancelled."""
        await aiofiles.os.makedirs(self._files.directory, mode=0o700, exist_ok=True)
        while True:
            try:
                start = await self._start_options(query)
                if start is not None:
                    await self._run_once(start)
            except Unavailable as error:
                self._warn("etcd_cannot_join", str(error), next_step=_LOST)
            except OSError as error:
                self._warn("etcd_has_no_drive", str(error))
            await asyncio.sleep(self._retry_s * random.uniform(0.5, 1.0))  # noqa: S311 - spreads retries
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)

    async def _start_options(self, query: QueryMember) -> list[str] | None:
        """Return the command-line options with which etcd restarts, bootstraps or joins a cluster, or None if etcd must wait.

        After None, the caller tries again later. Raises `OSError` if the drive is missing, so that a missing drive is not
        mistaken for an empty one.
        """
        files = self._files
        files.directory.stat()
        if self._failures.suspects_data and (start := await self._rebuild()):
            return start
        if files.has_data() and await self._is_obsolete(query):
            self._warn("etcd_was_removed", str(self._own))
            files.set_aside()
        if files.has_data():
            return []
        if files.is_bootstrapping:
            return files.bootstrap_options()
        if not await self._cluster.target_size():
            return None
        founding = initial_cluster_option(self._nodes)
        reports = await self._query_nodes(query)
        step = next_step(self._nodes, reports)
        if step is StartAction.BOOTSTRAP:
            return files.begin_bootstrap(founding)
        if step is StartAction.JOIN:
            return await self._join()
        if step is StartAction.COMPARE:
            others = [str(node) for node, part in reports.items() if part.founding != founding]
            self._warn("etcd_waits_for_the_same_list_on_all_nodes", sorted(others), own=founding)
            return None
        silent = sorted(str(node) for node in self._nodes if node not in reports)
        self._warn("etcd_waits_for_first_start_of", silent)
        return None

    async def _query_nodes(self, query: QueryMember) -> Mapping[NodeAddress, MemberReport]:
        reports = {self._own: self.part}

        async def query_one(node: NodeAddress) -> None:
            with suppress(Unavailable):
                reports[node] = await query(node)

        async with asyncio.TaskGroup() as group:
            for node in self._nodes:
                if node != self._own:
                    group.create_task(query_one(node))
        return reports

    async def _rebuild(self) -> list[str] | None:
        """Replace this node's damaged etcd member with an empty one, and return the command-line options that start it.

        If the other members have no quorum, keep the existing data and return None.
        """
        if len(self._nodes) == 1:
            return None
        try:
            with self._others() as client:
                await _quorum_read(client)
            start = await self._join(is_replacement=True)
        except Unavailable:
            return None
        if start is not None:
            self._failures.note_rebuilt()
            _log.warning("etcd_member_rebuilt", old_data=str(self._files.lost))
        return start

    async def _is_obsolete(self, query: QueryMember) -> bool:
        """Return whether the local etcd data is obsolete: its member was removed, or `cluster recover` has replaced etcd."""
        reports = await self._query_nodes(query)
        known = max(self._files.recoveries(), await self._cluster.recoveries())
        if max(part.recoveries for part in reports.values()) > known:
            return True
        return self._has_exited and not await self._is_listed()

    async def _is_listed(self) -> bool:
        """Return whether this node is still in etcd's member list. Return True if no other member is reachable."""
        if len(self._nodes) == 1:
            return True
        known = {self._own.member_url, self._files.address()}
        with suppress(Unavailable), self._others() as client:
            return any(known.intersection(each.urls) for each in await list_members(client))
        return True

    def _others(self) -> closing[EtcdClient]:
        """Return an etcd client that connects to the members on the other nodes."""
        return self._client([node for node in self._nodes if node != self._own] or [self._own])

    def _client(self, nodes: Sequence[NodeAddress]) -> closing[EtcdClient]:
        urls = [node.client_url for node in nodes]
        return closing(
            EtcdClient(EtcdSettings(urls, "objstore/", tls=self._credentials.client_context))
        )

    async def _join(self, *, is_replacement: bool = False) -> list[str] | None:
        target_size = await self._cluster.target_size()
        if not target_size:
            return None
        if target_size == 1 or len(self._nodes) == 1:
            self._warn(
                "etcd_is_lost",
                "this node ran the cluster's only etcd member, and its data is missing",
            )
            return None
        with self._others() as client:
            members = await add_member(
                client, self._own, members_max=target_size, is_replacement=is_replacement
            )
        if not members:
            self._warn(
                "etcd_has_all_members",
                "this node replaces a failed etcd member once you remove that "
                "member's node with `objstore-node cluster remove`",
            )
            return None
        return self._files.begin_joining(members)

    async def _run_once(self, start: list[str]) -> None:
        await asyncio.to_thread(release_ballast_if_full, self._files.directory)
        clock = asyncio.get_running_loop().time
        started_s = clock()
        diagnosis = ExitDiagnosis()
        with _in_memory(self._credentials.authority, self._credentials.chain) as descriptors:
            process = await asyncio.create_subprocess_exec(
                *self._program.command([*self._options(*descriptors), *start]),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.DEVNULL,
                stderr=asyncio.subprocess.PIPE,
                pass_fds=descriptors,
                env=child_environment(os.environ),
                start_new_session=True,  # Ctrl-C must reach only the node, which stops etcd last
            )
            self.pid = process.pid
            try:
                async with asyncio.TaskGroup() as group:
                    waiting = group.create_task(self._await_service())
                    joining = group.create_task(self._end_stalled_join(process))
                    await _read_log(process, diagnosis)
                    await process.wait()
                    waiting.cancel()
                    joining.cancel()
            finally:
                self.serving.clear()
                await _stop(process)
                self.pid = 0
        await self._record_exit(diagnosis, process.returncode, ran_s=clock() - started_s)

    async def _end_stalled_join(self, process: asyncio.subprocess.Process) -> None:
        """Stop an etcd process that has not joined in time, so that it starts again.

        A joining etcd asks every member for its version before it responds to requests itself. Two that join at the same moment
        wait for each other, in etcd 3.4 forever. The timeout is random, so that one of them is stopped first and the other joins.
        """
        await asyncio.sleep(self._join_timeout_s * random.uniform(1.0, 2.0))  # noqa: S311 - jitter
        with suppress(OSError):
            if not (
                self._files.has_data() or self._files.is_bootstrapping or self.serving.is_set()
            ):
                self._join_timeout_s *= 2
                self._warn("etcd_join_stalled", "a member does not respond; starting etcd again")
                process.kill()

    async def _record_exit(
        self, diagnosis: ExitDiagnosis, code: int | None, *, ran_s: float
    ) -> None:
        if ran_s >= STEADY_S:
            self._retry_s = RETRY_MIN_S
        self._has_exited = True
        ports = [self._own.port + offset for offset in (CLIENT_OFFSET, MEMBER_OFFSET)]
        host = _listen_host(self._own).strip("[]")
        problem = await asyncio.to_thread(host_problem, self._files.directory, host, ports)
        is_explained = bool(problem) or diagnosis.is_external(code)
        self._failures.note_exit(ran_s=ran_s, is_explained=is_explained)
        self._warn("etcd_ended", "; ".join(filter(None, (problem, diagnosis.cause))), code=code)

    def _options(self, authority: int, chain: int) -> list[str]:
        own = self._own
        listening = _listen_host(own)
        trusted, proof = (f"/proc/self/fd/{number}" for number in (authority, chain))
        options = [
            f"--name={own}",
            f"--data-dir={self._files.data}",
            f"--listen-client-urls={own.client_url.replace(own.bracketed, listening, 1)}",
            f"--advertise-client-urls={own.client_url}",
            f"--listen-peer-urls={own.member_url.replace(own.bracketed, listening, 1)}",
            f"--initial-advertise-peer-urls={own.member_url}",
            "--initial-cluster-token=objstore",
            "--pre-vote=true",
            f"--heartbeat-interval={_HEARTBEAT_MS}",
            f"--election-timeout={_ELECTION_MS}",
            "--auto-compaction-retention=1",
            "--logger=zap",
            "--log-level=warn",
            self._program.skip_san_option,
        ]
        for prefix in ("", "peer-"):
            options += [
                f"--{prefix}trusted-ca-file={trusted}",
                f"--{prefix}cert-file={proof}",
                f"--{prefix}key-file={proof}",
                f"--{prefix}client-cert-auth=true",
            ]
        return options

    async def _await_service(self) -> None:
        """Wait until the local etcd serves a quorum read, and set `serving`.

        Then, until cancelled, periodically correct the member's URL in etcd's member list and recreate the ballast files, which
        reserve disk space for etcd.
        """
        with self._client([self._own]) as client:
            while True:
                with suppress(Unavailable):
                    await _quorum_read(client)
                    await correct_address(client, self._own)
                    break
                await asyncio.sleep(RETRY_MIN_S)
            self._files.record_served()
            self._last_warning = None
            self.serving.set()
            _log.info("etcd_serves", member=str(self._own))
            for checks in count(1):
                await asyncio.sleep(_ADDRESS_CHECK_S)
                if checks % _CHECKS_PER_BALLAST == 0:
                    await asyncio.to_thread(hold_ballast, self._files.directory)
                with suppress(Unavailable):
                    await correct_address(client, self._own)

    def _warn(self, event: str, cause: object, **more: object) -> None:
        """Log why the member is not running, unless the last warning gave the same reason."""
        if self._last_warning != (event, cause):
            self._last_warning = (event, cause)
            _log.warning(event, cause=cause, **more)


async def _quorum_read(client: EtcdClient) -> None:
    await client.read("/v3/kv/range", {"key": b"objstore/"}, RangeReply)


async def _read_log(process: asyncio.subprocess.Process, diagnosis: ExitDiagnosis) -> None:
    """Drain etcd's stderr, so that it never blocks on the pipe, and pass each line to the exit diagnosis."""
    if process.stderr is None:
        return
    rest = b""
    while data := await process.stderr.read(65_536):
        *lines, rest = (rest[-65_536:] + data).split(b"\n")
        for line in lines:
            diagnosis.feed(line)


async def _stop(process: asyncio.subprocess.Process) -> None:
    if process.returncode is not None:
        return
    process.terminate()
    try:
        await asyncio.wait_for(asyncio.shield(process.wait()), STOP_TIMEOUT_S)
    except TimeoutError:
        process.kill()
        await process.wait()


@contextmanager
def _in_memory(*contents: bytes) -> Iterator[tuple[int, ...]]:
    """Yield descriptors of in-memory files with these contents, so that TLS private keys are never written to a drive."""
    descriptors: list[int] = []
    try:
        for content in contents:
            descriptors.append(machine.shared_memory(len(content)))
            os.pwrite(descriptors[-1], content, 0)
        yield tuple(descriptors)
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


def _listen_host(node: NodeAddress) -> str:
    """Return the host of etcd's listen URLs, which must be an IP address."""
    try:
        ip_address(node.host)
    except ValueError:
        return "0.0.0.0"  # noqa: S104 - a name can resolve to any interface
    return node.bracketed
