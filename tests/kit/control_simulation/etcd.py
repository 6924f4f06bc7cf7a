"""The model of etcd's processes: members, elections, quorums and data directories. `etcd_api` serves requests on it.

An entry is committed on the leader and on the members that it reaches in one step, so there are no uncommitted entries. A data
directory holds a reference to an immutable state, so it can be moved, copied and restored like a real one.
"""

from __future__ import annotations

import asyncio
import random
import zlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from contextvars import Context
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from tests.kit.control_simulation.loop import PROCESS, SimulatedProcess
from tests.kit.control_simulation.network import ETCD, Network, Route

__all__ = ["Entry", "EtcdModel", "Member", "Server"]

ELECTION_S: Final = 0.75
_REMOVED: Final = "the member has been permanently removed from the cluster"


class Member(NamedTuple):
    """An entry of the member list."""

    url: str
    is_learner: bool = False
    name: str = ""
    client_url: str = ""


@dataclass(frozen=True, eq=False)
class Entry:
    """A log entry, with the state after it."""

    cluster: int
    members: Mapping[int, Member]
    removed: frozenset[int] = frozenset()
    items: Mapping[bytes, dict[str, Any]] = field(default_factory=dict)
    revision: int = 1
    events: Sequence[dict[str, Any]] = ()
    term: int = 0
    index: int = 0
    previous: Entry | None = None

    @property
    def voters(self) -> list[int]:
        return [number for number, member in self.members.items() if not member.is_learner]

    def follows(self, other: Entry) -> bool:
        entry = self
        while entry.previous is not None and entry.index > other.index:
            entry = entry.previous
        return entry is other or not other.index


class Server:
    """One etcd process. It also stands in for its `asyncio.subprocess.Process`."""

    def __init__(self, model: EtcdModel, options: Mapping[str, str]) -> None:
        self.model, self.options = model, options
        self.url, self.client_url = (
            options["initial-advertise-peer-urls"],
            options["advertise-client-urls"],
        )
        self.process = SimulatedProcess(urlsplit(self.url).hostname or "")
        self.wal = Path(options["data-dir"], "member", "wal", "0.wal")
        self.pid = 1 + len(model.started)
        self.started_s = model.loop.now_s
        self.output = asyncio.StreamReader()
        self.returncode: int | None = None
        self.id, self.head = 0, Entry(0, {})
        self.leader: Server | None = None
        self.acknowledged: dict[int, int] = {}
        """As the leader: the last entry that each member has confirmed."""
        self.is_published = False
        """A member accepts clients only after it has committed its client URL."""
        self.changed = asyncio.Event()

    def reaches(self, other: Server) -> bool:
        """Raft uses the connections of either side."""
        one, two, cut = self.process, other.process, self.model.network.cut
        is_cut = (
            cut
            and Route(one.host, two.host, ETCD) in cut
            and Route(two.host, one.host, ETCD) in cut
        )
        return one.is_running and two.is_running and not is_cut

    def neighbors(self) -> list[Server]:
        """Return the processes of the same cluster that this one reaches, including itself."""
        return [
            s for s in self.model.servers if s.head.cluster == self.head.cluster and self.reaches(s)
        ]

    def is_quorum(self, servers: Sequence[Server]) -> bool:
        voters = self.head.voters
        return 2 * sum(server.id in voters for server in servers) > len(voters)

    def followers(self) -> list[Server]:
        return [server for server in self.neighbors() if server.leader is self]

    def working_leader(self) -> Server | None:
        leader = self.leader
        is_reached = leader is not None and leader.leader is leader and self.reaches(leader)
        return leader if leader and is_reached and leader.is_quorum(leader.followers()) else None

    def commit(self, **changes: Any) -> None:
        """Append an entry, as the working leader."""
        head = self.head
        entry = replace(head, index=head.index + 1, previous=head, **{"events": (), **changes})
        for server in self.followers():
            server.store(entry)
            self.acknowledged[server.id] = entry.index
        self.model.on_commit(entry)

    def store(self, head: Entry) -> None:
        self.head = head
        self.model.states.append((self.id, head))
        try:
            self.wal.write_bytes(b"%d" % len(self.model.states))
        except OSError:
            self.exit(1, "failed to save Raft hard state and entries")
        self.notify()

    def notify(self) -> None:
        changed, self.changed = self.changed, asyncio.Event()
        changed.set()

    def exit(self, code: int, message: str = "") -> None:
        if self.returncode is None:
            self.returncode = code
            self.model.servers.remove(self)
            self.process.kill()
            self.output.feed_data(f"{message}\n".encode())
            self.output.feed_eof()
            self.notify()
            self.model.reconsider()

    def kill(self) -> None:
        self.exit(-9)

    async def wait(self) -> None:
        while self.returncode is None:
            await self.changed.wait()


class EtcdModel:
    """All etcd processes."""

    def __init__(
        self, network: Network, chance: random.Random, *, healthy_after_s: float = 5.0
    ) -> None:
        """etcd adds a member only if all voters have been connected for `healthy_after_s`."""
        self.network, self.loop, self.healthy_after_s = network, network.loop, healthy_after_s
        self.chance = chance
        self.started: list[Server] = []
        self.servers: list[Server] = []
        self.states: list[tuple[int, Entry]] = []
        self.on_commit: Callable[[Entry], None] = lambda _entry: None
        self.on_transaction: Callable[[Entry, dict[str, Any]], None] = lambda _head, _request: None

    @asynccontextmanager
    async def running_etcd(
        self, _program: object, options: Sequence[str], _credentials: object
    ) -> AsyncIterator[Server]:
        await asyncio.sleep(0.05)
        server = Server(self, dict(option[2:].partition("=")[::2] for option in options))
        self.started.append(server)
        self.servers.append(server)
        PROCESS.get().on_kill.append(server.kill)
        try:
            if problem := self._load(server):
                server.exit(1, problem)
        except OSError as error:
            server.exit(1, f"cannot access data directory: {error.strerror}")
        self.reconsider(is_start=True)
        try:
            yield server
        finally:
            server.exit(-15)

    def kill(self, pid: int, _signal: int) -> None:
        self.started[pid - 1].kill()

    def _load(self, server: Server) -> str:
        if server.wal.exists():
            server.id, server.head = self.states[int(server.wal.read_bytes()) - 1]
            return ""
        options = server.options
        listed = options.get("initial-cluster", f"={server.url}")
        urls = sorted(each.partition("=")[2] for each in listed.split(","))
        others = [
            s.head for s in self.servers if s is not server and s.url in urls and server.reaches(s)
        ]
        if options.get("initial-cluster-state") == "existing":
            if not others or sorted(member.url for member in others[0].members.values()) != urls:
                return "error validating peerURLs"
            head = Entry(others[0].cluster, others[0].members)
        else:
            token = options["initial-cluster-token"]
            members = {zlib.crc32(f"{token}{url}".encode()): Member(url) for url in urls}
            head = Entry(zlib.crc32(f"{token}{urls}".encode()), members)
        server.id = next(n for n, member in head.members.items() if member.url == server.url)
        if any(other.members.get(server.id, Member("")).client_url for other in others):
            return "member has already been bootstrapped"
        server.wal.parent.mkdir(parents=True, exist_ok=True)
        server.store(head)
        return ""

    def reconsider(self, *, is_start: bool = False) -> None:
        """Call this after a process or a link has changed."""
        self.loop.call_later(0.01, self._replicate, context=Context())
        timeout_s = ELECTION_S * (
            self.chance.uniform(0.1, 1) if is_start else self.chance.uniform(1, 2)
        )
        self.loop.call_later(timeout_s, self._elect, context=Context())

    def _elect(self) -> None:
        for server in [each for each in self.servers if not each.working_leader()]:
            server.leader = None
            server.notify()
        self._replicate()
        for server in self.chance.sample(self.servers, len(self.servers)):
            head = server.head
            votes = [
                each
                for each in server.neighbors()
                if each.leader is None and server.id in each.head.members
                if (each.head.term, each.head.index) <= (head.term, head.index)
            ]
            if server in votes and server.id in head.voters and server.is_quorum(votes):
                server.leader, server.acknowledged = server, {}
                self._lead(server)
                if server.working_leader():
                    server.commit(term=head.term + 1)
        self._replicate()

    def _replicate(self) -> None:
        for server in [*self.servers]:
            if any(server.id in each.head.removed for each in server.neighbors()):
                server.exit(0, _REMOVED)
        for server in sorted(self.servers, key=lambda each: -each.head.term):
            if server.leader is server:
                self._lead(server)
        for server in [*self.servers]:
            if (leader := server.working_leader()) and not server.is_published:
                members = dict(leader.head.members)
                members[server.id] = members[server.id]._replace(
                    name=server.options["name"], client_url=server.client_url
                )
                server.is_published = True
                leader.commit(members=members)
            server.notify()

    def _lead(self, leader: Server) -> None:
        """Bring the members that a leader reaches up to date."""
        for server in leader.neighbors():
            if server.id not in leader.head.members or server.head.term > leader.head.term:
                continue
            is_short = server.head.index < leader.acknowledged.get(server.id, 0)
            if is_short or not leader.head.follows(server.head):
                server.exit(
                    2,
                    "panic: tocommit is out of range. Was the raft log corrupted, truncated, or lost?",
                )
            else:
                server.leader, leader.acknowledged[server.id] = leader, leader.head.index
                if server.head is not leader.head:
                    server.store(leader.head)
