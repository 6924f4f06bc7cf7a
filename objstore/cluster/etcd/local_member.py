"""The managed etcd member of a node: started, supervised and stopped with the node.

    has data                                              start
    blank, and a node knows a cluster                     add as a member if a seat is free, then start
    blank, and so are all required nodes                  write a marker, then start as an initial member
    fails repeatedly for no cause on this host, while     add again as a new member, set the data aside, then start
        the other members serve without it

A process that exits is restarted with backoff. A failure here never stops the node: without etcd, existing data is still served.
The TLS key and certificate are derived from the cluster secret and kept in memory only.
"""

from __future__ import annotations

import asyncio
import os
import random
import ssl
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path
from typing import Final, Protocol

import aiofiles.os
import structlog

from objstore import machine
from objstore.cluster.etcd.client import EtcdClient
from objstore.cluster.etcd.exit_diagnosis import STEADY_S, ExitDiagnosis, FailedStarts, host_problem
from objstore.cluster.etcd.initial_members import (
    CLIENT_OFFSET,
    MEMBER_OFFSET,
    MemberState,
    NodeAddress,
    Part,
    Step,
    founding_list,
    next_step,
)
from objstore.cluster.etcd.member_files import MemberFiles
from objstore.cluster.etcd.members import EtcdSettings
from objstore.cluster.etcd.membership import add_member, correct_address, list_members
from objstore.cluster.etcd.messages import RangeReply
from objstore.cluster.etcd.program import EtcdProgram, child_environment
from objstore.model.errors import Unavailable

__all__ = ["Knowledge", "LocalMember", "MemberProof"]

_ADDRESS_CHECK_S: Final = 5.0
RETRY_MIN_S: Final = 0.2
RETRY_MAX_S: Final = 10.0
END_S: Final = 5.0
"""An etcd that was asked to end hands its lead over first; one without others would wait for them. Killing it loses nothing."""

_log = structlog.get_logger("objstore.etcd")

_LOST: Final = (
    "if a majority of the etcd members is permanently lost, run `objstore-node cluster recover`"
)

Ask = Callable[[NodeAddress], Awaitable[Part]]
"""Asks another node for its part in etcd; raises `Unavailable`."""


@dataclass(frozen=True, slots=True)
class MemberProof:
    """What proves a member. All of it follows from the cluster secret."""

    authority: bytes
    """PEM of the certificate that all trust."""
    chain: bytes
    """PEM of the own key and certificate."""
    calling: ssl.SSLContext
    """For clients of this process."""


class Knowledge(Protocol):
    """The cluster state that a node knows locally, even while etcd is unavailable."""

    async def seats(self) -> int:
        """Return the size of the etcd cluster that this node may bootstrap or join, or 0. Raises `Unavailable`."""
        ...

    def has_cluster(self) -> bool:
        """Tell whether the node belongs to a cluster, whatever became of its etcd: then it never founds another one."""
        ...

    async def recoveries(self) -> int:
        """Return how often the cluster began anew with another etcd."""
        ...


class LocalMember:
    """Supervises the etcd process of this node. `run` must be running while the member is in use."""

    def __init__(
        self,
        directory: Path,
        nodes: Sequence[NodeAddress],
        own: NodeAddress,
        *,
        program: EtcdProgram,
        proof: MemberProof,
        knowledge: Knowledge,
    ) -> None:
        """`nodes` may change: the founders before the cluster exists, and its nodes with directories afterwards."""
        self._files = MemberFiles(directory, own)
        self._nodes = nodes
        self._own = own
        self._program = program
        self._proof = proof
        self._knowledge = knowledge
        self._retry_s = RETRY_MIN_S
        self._told: object = None
        self.pid = 0
        """Of the process while it runs."""
        self._failures = FailedStarts()
        self._has_ended = False
        """Its etcd ended by itself: it may be none of the members any more."""
        self.serving = asyncio.Event()
        """Set while its process runs and has answered for a majority."""

    # --- standing

    @property
    def part(self) -> Part:
        """What to answer others that ask."""
        is_known = self._files.has_data() or self._knowledge.has_cluster()
        standing = MemberState.MEMBER if is_known else MemberState.BLANK
        if self._files.is_founding:
            standing = MemberState.FOUNDING
        return Part(standing, founding_list(self._nodes), is_serving=self.serving.is_set())

    # --- running

    async def run(self, ask: Ask) -> None:
        """Keep the member running until cancelled, and end it then."""
        await aiofiles.os.makedirs(self._files.directory, mode=0o700, exist_ok=True)
        while True:
            try:
                start = await self._start_options(ask)
                if start is not None:
                    await self._run_once(start)
            except Unavailable as error:
                self._tell("etcd_cannot_join", str(error), next_step=_LOST)
            except OSError as error:
                self._tell("etcd_has_no_drive", str(error))
            await asyncio.sleep(self._retry_s * random.uniform(0.5, 1.0))  # noqa: S311 - spreads retries
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)

    async def _start_options(self, ask: Ask) -> list[str] | None:
        """Return what this start is, or None where it has to wait; raise `OSError` without a drive, which is no blank one."""
        files = self._files
        files.directory.stat()
        if self._failures.suspects_data and (start := await self._rebuild()):
            return start
        if files.has_data() and await self._is_worthless(ask):
            self._tell("etcd_was_removed", str(self._own))
            files.set_aside()
        if files.has_data():
            return []
        if files.is_founding:
            return files.founding_options()
        if not await self._knowledge.seats():
            return None
        founding = founding_list(self._nodes)
        told = await self._ask_all(ask)
        step = next_step(self._nodes, told)
        if step is Step.FOUND:
            return files.begin_founding(founding)
        if step is Step.JOIN:
            return await self._join()
        if step is Step.COMPARE:
            others = [str(node) for node, part in told.items() if part.founding != founding]
            self._tell("etcd_waits_for_the_same_list_on_all_nodes", sorted(others), own=founding)
            return None
        silent = sorted(str(node) for node in self._nodes if node not in told)
        self._tell("etcd_waits_for_first_start_of", silent)
        return None

    async def _ask_all(self, ask: Ask) -> Mapping[NodeAddress, Part]:
        told = {self._own: self.part}

        async def ask_one(node: NodeAddress) -> None:
            with suppress(Unavailable):
                told[node] = await ask(node)

        async with asyncio.TaskGroup() as group:
            for node in self._nodes:
                if node != self._own:
                    group.create_task(ask_one(node))
        return told

    async def _rebuild(self) -> list[str] | None:
        """Rejoin as a new member and return its options. Return None and keep the data unless the others serve without it."""
        if len(self._nodes) == 1:
            return None
        client = self._others()
        try:
            await client.read("/v3/kv/range", {"key": b"objstore/"}, RangeReply)
            start = await self._join(is_anew=True)
        except Unavailable:
            return None
        finally:
            client.close()
        if start is not None:
            self._failures.note_rebuilt()
            _log.warning("etcd_member_rebuilt", old_data=str(self._files.lost))
        return start

    async def _is_worthless(self, ask: Ask) -> bool:
        """Tell whether what this member has is of no use: it was removed, or another etcd has begun anew without it."""
        told = await self._ask_all(ask)
        known = max(self._files.recoveries(), await self._knowledge.recoveries())
        if max(part.recoveries for part in told.values()) > known:
            return True
        return self._has_ended and not await self._is_counted()

    async def _is_counted(self) -> bool:
        """Tell whether the others count this member still, or cannot say."""
        if len(self._nodes) == 1:
            return True
        client = self._others()
        try:
            known = {self._own.member_url, self._files.address()}
            return any(known.intersection(each.urls) for each in await list_members(client))
        except Unavailable:
            return True
        finally:
            client.close()

    def _others(self) -> EtcdClient:
        """Return a client for the members on other nodes."""
        others = [node for node in self._nodes if node != self._own]
        urls = [node.client_url for node in others or [self._own]]
        return EtcdClient(EtcdSettings(urls, key_prefix="objstore/", tls=self._proof.calling))

    async def _join(self, *, is_anew: bool = False) -> list[str] | None:
        seats = await self._knowledge.seats()
        if not seats:
            return None
        if seats == 1 or len(self._nodes) == 1:
            self._tell(
                "etcd_is_lost",
                "this node ran the cluster's only etcd member, and its data is missing",
            )
            return None
        client = self._others()
        try:
            members = await add_member(client, self._own, members_max=seats, is_anew=is_anew)
        finally:
            client.close()
        if not members:
            self._tell(
                "etcd_has_all_members",
                "this node replaces a failed etcd member once you remove that "
                "member's node with `objstore-node cluster remove`",
            )
            return None
        return self._files.begin_joining(members)

    async def _run_once(self, start: list[str]) -> None:
        """Start the process and return when it has ended."""
        clock = asyncio.get_running_loop().time
        started_s = clock()
        words = ExitDiagnosis()
        with _in_memory(self._proof.authority, self._proof.chain) as descriptors:
            process = await asyncio.create_subprocess_exec(
                *self._program.command([*self._options(*descriptors), *start]),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.DEVNULL,
                stderr=asyncio.subprocess.PIPE,
                pass_fds=descriptors,
                env=child_environment(os.environ),
                start_new_session=True,  # Ctrl-C is for the node, which ends etcd last
            )
            self.pid = process.pid
            try:
                async with asyncio.TaskGroup() as group:
                    waiting = group.create_task(self._await_service())
                    await _read_words(process, words)
                    await process.wait()
                    waiting.cancel()
            finally:
                self.serving.clear()
                await _end(process)
                self.pid = 0
        await self._note_exit(words, process.returncode, ran_s=clock() - started_s)

    async def _note_exit(self, diagnosis: ExitDiagnosis, code: int | None, *, ran_s: float) -> None:
        if ran_s >= STEADY_S:
            self._retry_s = RETRY_MIN_S
        self._has_ended = True
        ports = [self._own.port + offset for offset in (CLIENT_OFFSET, MEMBER_OFFSET)]
        host = _listen_host(self._own).strip("[]")
        problem = await asyncio.to_thread(host_problem, self._files.directory, host, ports)
        is_explained = bool(problem) or diagnosis.is_external(code)
        self._failures.note_exit(ran_s=ran_s, is_explained=is_explained)
        self._tell("etcd_ended", "; ".join(filter(None, (problem, diagnosis.cause))), code=code)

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
            "--auto-compaction-retention=1",
            "--logger=zap",
            "--log-level=warn",
            self._program.trusting_option,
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
        """Wait until the member answers for a majority. Then keep its peer URL correct until cancelled."""
        settings = EtcdSettings(
            (self._own.client_url,), key_prefix="objstore/", tls=self._proof.calling
        )
        client = EtcdClient(settings)
        try:
            while True:
                with suppress(Unavailable):
                    await client.read("/v3/kv/range", {"key": b"objstore/"}, RangeReply)
                    await correct_address(client, self._own)
                    break
                await asyncio.sleep(RETRY_MIN_S)
            self._files.note_served()
            self._told = None
            self.serving.set()
            _log.info("etcd_serves", member=str(self._own))
            while True:
                await asyncio.sleep(_ADDRESS_CHECK_S)
                with suppress(Unavailable):
                    await correct_address(client, self._own)
        finally:
            client.close()

    def _tell(self, event: str, cause: object, **more: object) -> None:
        """Log what keeps this member from running, once for each reason."""
        if self._told != (event, cause):
            self._told = (event, cause)
            _log.warning(event, cause=cause, **more)


async def _read_words(process: asyncio.subprocess.Process, words: ExitDiagnosis) -> None:
    """Take what the process says, so that it never waits for a reader; the last of it tells why it ended."""
    if process.stderr is None:
        return
    rest = b""
    while data := await process.stderr.read(65_536):
        *lines, rest = (rest[-65_536:] + data).split(b"\n")
        for line in lines:
            words.hear(line)


async def _end(process: asyncio.subprocess.Process) -> None:
    if process.returncode is not None:
        return
    process.terminate()
    try:
        await asyncio.wait_for(asyncio.shield(process.wait()), END_S)
    except TimeoutError:
        process.kill()
        await process.wait()


@contextmanager
def _in_memory(*contents: bytes) -> Iterator[tuple[int, ...]]:
    """Give descriptors of files that no drive ever holds."""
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
