"""One seed: a cluster starts, suffers faults, gets all its disks and links back, and must then serve without an operator.

No quorum system survives a majority that forgets what it has acknowledged. So a node goes back to an older state only while all
other nodes have everything. After that, any fault may follow.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, Final

import apsw

from objstore.drive_management.startup.control_mirror import mirror_in
from objstore.etcd.drives.startup_location import ETCD_FOLDER, has_member
from objstore.etcd.member.files import read_fence
from objstore.model.errors import ObjstoreError
from objstore.node_management.recovery.command import RECOVER_CLUSTER, RecoverCommand
from tests.kit.control_simulation.cluster import OUT_AFTER_S, Cluster, Violation
from tests.kit.control_simulation.etcd import EtcdModel
from tests.kit.control_simulation.host import Host, swap
from tests.kit.control_simulation.network import ETCD, RPC, Route
from tests.kit.fakes.router_client import RouterClient

__all__ = ["Scenario"]

_RETURN_S: Final = 140.0
_PAUSES_S: Final = (0, 0, 0.05, 0.3, 1, 1.5, 3, 5)


class Scenario:
    """Each method in `_faults` is one step."""

    def __init__(self, folder: Path, etcd: EtcdModel, chance: random.Random) -> None:
        size, self._is_automatic = chance.choice([3, 3, 3, 3, 3, 4, 4, 5]), chance.random() < 0.9
        self.cluster = Cluster(
            folder, etcd, chance, size=size, drive_tolerance=1 + self._is_automatic
        )
        self._chance, self._hosts, self._note = chance, self.cluster.hosts, self.cluster.note
        self._note(f"{size} nodes with drive tolerance {1 + self._is_automatic}")
        self._exchanged: dict[Host, str] = {}
        self._swapped: list[Host] = []
        self._snapshot_of = chance.choice(self._hosts)
        self._has_operator = self._needs_operator = False
        self._faults: dict[Callable[[], Coroutine[Any, Any, None]], int] = {
            self._lose_node: 4,
            self._write_and_crash: 3,
            self._cut_route: 1,
            self._slow_disk: 1,
            self._fail_drive: 1,
            self._fail_members: 6,
            self._power_cut: 2,
            self._empty_volumes: 3,
            self._stale_volumes: 2,
            self._swap_volumes: 1,
            self._restore_some: 4,
            self._change_sides: 2,
            self._recover: 1,
            self._test_status: 2,
        }

    async def play(self) -> None:
        cluster, chance = self.cluster, self._chance
        for host in self._hosts:
            host.start()
        if chance.random() < 0.1:
            await asyncio.sleep(chance.uniform(0, 2))
            self._crash(chance.choice(self._hosts))
            self._restore()
        await self._expect_service("the cluster does not start")
        self._snapshot_of.snapshot()
        if cluster.marks_out:
            self._take_away(chance.choice(self._hosts))
            await self._wait(3 * OUT_AFTER_S, lambda: cluster.events["node_given_up"])
        if chance.random() < 0.2:
            await self._test_status()
        for _ in range(chance.randint(2, 6)):
            self._send_changes()
            await chance.choices([*self._faults], [*self._faults.values()])[0]()
            self._send_changes()
            await self._wait(chance.choice(_PAUSES_S))
        cluster.on_event.clear()
        cluster.loop.after_steps(-1, bool)
        self._restore()
        await self._restore_volumes()
        await self._expect_service("all disks and links are back")
        await self._wait(5, lambda: not any(map(cluster.missing_on, cluster.running().values())))
        for host, node in cluster.running().items():
            for key in cluster.missing_on(node):
                raise Violation(f"lost change: {host} lacks the change of {key}")

    # --- waiting and checking

    async def _wait(self, limit_s: float, is_done: Callable[[], object] = bool) -> bool:
        loop = self.cluster.loop
        end_s = loop.now_s + limit_s
        while not is_done() and loop.now_s < end_s:
            await asyncio.sleep(min(0.25, limit_s))
            self.cluster.check_serving_nodes()
        return bool(is_done())

    def _send_changes(self) -> None:
        for host, node in self.cluster.running().items():
            if node.is_serving and self._chance.random() < 0.4:
                self.cluster.spawn(
                    host, self.cluster.change(host, node, is_by_client=self._chance.random() < 0.7)
                )

    def _is_healthy(self) -> bool:
        """Return whether all nodes serve with the same state, and etcd has all its members."""
        nodes, servers = self.cluster.running().values(), self.cluster.etcd.servers
        mirrors = [node.etcd.home.control for node in nodes]
        size = 5 if len(self._hosts) >= 5 else 3
        return (
            len(nodes) == len(self._hosts)
            and all(node.is_serving for node in nodes)
            and all(each.is_following and each.position == mirrors[0].position for each in mirrors)
            and sum(node.etcd.node.is_serving for node in nodes) == len(servers) >= size
            and all(
                each.working_leader() and len(each.head.voters) == len(servers) for each in servers
            )
        )

    async def _accepts_change(self, limit_s: float = 30) -> bool:
        cluster = self.cluster
        if not cluster.running():
            return False
        host, node = self._chance.choice([*cluster.running().items()])
        change = cluster.spawn(host, cluster.change(host, node, is_by_client=True))
        return bool((await asyncio.wait([change], timeout=limit_s))[0] and change.result())

    async def _expect_service(self, state: str) -> None:
        end_s = self.cluster.loop.now_s + _RETURN_S
        while self.cluster.loop.now_s < end_s:
            if await self._wait(10, self._is_healthy) and await self._accepts_change():
                return
            if self._needs_operator or (self._has_operator and not self._is_automatic):
                self._restore()  # A fault may have interrupted the command.
                await self._recover()
            await asyncio.sleep(0.25)
        for host in self._hosts:
            self._note(
                f"{host}: {'started' if host.node else host.readiness.step}, member: {host.member and host.member.head.members}"
            )
        raise Violation(f"no service: {state}")

    async def _test_status(self) -> None:
        """Cause a loss that the status of a node says that etcd survives."""
        cluster, chance = self.cluster, self._chance
        running = cluster.running()
        is_steady = all(
            h.process.disk_s < 1 and (h in running or not h.process.is_alive) and not h.failed
            for h in self._hosts
        )
        if (
            not (running and is_steady)
            or cluster.network.cut
            or self._exchanged
            or self._swapped
            or self._has_operator
        ):
            return
        cluster.on_event.clear()
        cluster.loop.after_steps(-1, bool)
        host, node = chance.choice([*running.items()])
        if not await self._accepts_change():
            return
        if chance.random() < 0.5:
            self._crash(chance.choice([each for each in self._hosts if each is not host]))
            await self._wait(chance.choice([0, 2]))
            running = cluster.running()
        if chance.random() < 0.7 and await cluster.spawn(host, node.etcd.rebuild.is_possible()):
            promise = "etcd survives the loss of its members' drives"
            for each in running:
                self._fail(each, next(filter(has_member, each.drives), each.drives[0]))
        elif not await cluster.spawn(host, node.etcd.node.missing()):
            promise = "etcd survives the loss of any node"
            self._crash(chance.choice([*running]))
        else:
            return
        self._note(f"the status of {host} has promised that {promise}")
        end_s = cluster.loop.now_s + 60
        while not await self._accepts_change():
            await asyncio.sleep(0.5)
            if cluster.loop.now_s > end_s:
                raise Violation(f"false status: {promise}")

    # --- nodes and links

    def _crash(self, host: Host) -> None:
        self._note(f"{host} crashes")
        host.kill()

    def _start(self, host: Host) -> None:
        if not host.process.is_alive:
            working = [_age(drive) for drive in host.drives if drive not in host.failed]
            if working and any(
                _age(drive.with_suffix(".failed")) > max(working) for drive in host.failed
            ):
                self._repair(host)
            self._note(f"{host} starts")
            host.start()

    def _cut(self, *routes: Route) -> None:
        self._note(
            f"cut: {', '.join(f'{source}>{target} {port}' for source, target, port in routes)}"
        )
        for route in routes:
            self.cluster.network.cut.setdefault(route, [])
        self.cluster.etcd.reconsider()

    def _take_away(self, host: Host) -> None:
        kind = self._chance.choice(["crash", "crash", "pause", "isolate", "isolate"])
        if kind == "crash":
            self._crash(host)
        elif kind == "pause":
            member = self._chance.choice([host.member, None])
            self._note(f"{host} is paused, {'with' if member else 'without'} its etcd member")
            host.process.pause()
            if member is not None:
                member.process.pause()
                self.cluster.etcd.reconsider()
        else:
            ports, ways = (
                self._chance.choice([[RPC, ETCD], [RPC, ETCD], [RPC], [ETCD]]),
                self._chance.choice([[1, -1], [1, -1], [1], [-1]]),
            )
            pairs = [
                (host.name, other.name)[::way]
                for other in self._hosts
                if other is not host
                for way in ways
            ]
            self._cut(*(Route(one, two, port) for one, two in pairs for port in ports))

    async def _lose_node(self) -> None:
        self._take_away(self._chance.choice(self._hosts))
        await self._wait(self._chance.choice([0, 2, 2, OUT_AFTER_S + 5]))

    async def _write_and_crash(self) -> None:
        """Leave a change in the mirror of only one node, perhaps after an earlier outage of that node."""
        cluster, chance = self.cluster, self._chance
        host, earlier = chance.choice(self._hosts), chance.choice(["", "outage", "firewall"])
        others = [each for each in self._hosts if each is not host]
        if earlier == "outage":
            self._crash(host)
            await self._wait(2.5)
            self._start(host)
            await self._wait(5, lambda: host.node and host.node.is_serving)
        elif earlier == "firewall":
            self._cut(
                *(
                    Route(a.name, b.name, RPC)
                    for each in others
                    for a, b in ((host, each), (each, host))
                )
            )
            await self._wait(11)
        if (node := cluster.running().get(host)) is not None:
            self._note(f"the disks of {others} become slow")
            for each in others:
                each.process.disk_s = 5.0
            for _ in range(2):
                await asyncio.wait(
                    [
                        cluster.spawn(
                            host, cluster.change(host, node, is_by_client=earlier == "firewall")
                        )
                    ],
                    timeout=3,
                )
            self._crash(host)
            await self._wait(chance.choice([0, 1, 2.5]))
            for each in others:
                each.process.disk_s = 0.001
            await self._fail_members()

    async def _cut_route(self) -> None:
        one, other = self._chance.sample(self._hosts, 2)
        self._cut(
            *(
                Route(one.name, other.name, port)
                for port in self._chance.choice([[RPC], [ETCD], [RPC, ETCD]])
            )
        )

    async def _power_cut(self) -> None:
        for host in self._hosts:
            self._crash(host)
        for host in self._hosts:
            if self._chance.random() < 0.8:
                self._start(host)

    async def _change_sides(self) -> None:
        """The lost nodes, links and drives return, and another node goes."""
        present = [*self.cluster.running()] or self._hosts
        gone = self._chance.choice([host for host in present if host.member] or present)
        for host in present if self._chance.random() < 0.5 else ():
            self._crash(host)
        self._restore()
        self._take_away(gone)
        await self._wait(3)

    async def _restore_some(self) -> None:
        self._restore(0.5)

    def _restore(self, share: float = 1.0) -> None:
        cluster, draw = self.cluster, self._chance.random
        if cluster.network.cut and draw() < share:
            self._note("all links work")
            cluster.network.heal()
        for host in self._hosts:
            host.process.disk_s = 0.001
            if host.failed and draw() < share:
                self._repair(host)
            if not host.process.is_running and draw() < share:
                if host.process.is_alive:
                    self._note(f"{host} resumes")
                host.process.resume()
                if host.member is not None:
                    host.member.process.resume()
                self._start(host)
        cluster.etcd.reconsider()

    # --- disks

    def _fail(self, host: Host, drive: Path) -> None:
        if drive not in host.failed and host not in self._swapped:
            self._note(f"drive {host}/{drive.name} fails")
            host.fail(drive, is_cached=self._chance.random() < 0.6)

    def _repair(self, host: Host) -> None:
        if host.failed:
            self._note(f"the drives of {host} work again")
            host.repair()

    async def _slow_disk(self) -> None:
        host = self._chance.choice(self._hosts)
        self._note(f"the disks of {host} become slow")
        host.process.disk_s = self._chance.choice([1.0, 4.0, 8.0])

    async def _fail_drive(self) -> None:
        host = self._chance.choice(self._hosts)
        self._fail(host, self._chance.choice(host.drives))

    async def _fail_members(self) -> None:
        """Fail enough drives to take the quorum. Often another fault strikes at a random step of the rebuild."""
        cluster, chance = self.cluster, self._chance
        if (
            chance.random() < 0.3
        ):  # The first node, which is usually chosen, has not got the last changes.
            self._note("the disks of a are slow for a moment")
            self._hosts[0].process.disk_s = 3.0
            for host, node in [*cluster.running().items()][1:]:
                await asyncio.wait(
                    [cluster.spawn(host, cluster.change(host, node, is_by_client=False))], timeout=1
                )
            self._hosts[0].process.disk_s = 0.001
        members = [
            (host, host.member) for host in self._hosts if host.member and host.process.is_running
        ]
        least = max(1, len(members) - (2 if len(self._hosts) >= 5 else 1))
        for host, member in chance.sample(
            members, min(len(members), least + chance.choice([0, 0, 1]))
        ):
            self._fail(
                host, next(drive for drive in host.drives if member.wal.is_relative_to(drive))
            )
        if chance.random() < 0.3:
            await self._wait(0.4)
        self._send_changes()
        struck = self._interrupt_rebuild() if chance.random() < 0.6 else []
        if await self._wait(chance.choice([1, 5, 8]), lambda: struck) and chance.random() < 0.5:
            await self._change_sides()

    def _interrupt_rebuild(self) -> list[Host]:
        cluster, chance, struck = self.cluster, self._chance, list[Host]()

        def strike(founder: Host) -> None:
            struck.append(chance.choice([founder, chance.choice(self._hosts)]))
            self._take_away(struck[0])

        event = chance.choice(
            ["control_store_begins_anew", "control_store_begins_anew", "etcd_serves"]
        )
        steps = int(2 ** chance.uniform(2, 11))
        cluster.on_event[event] = lambda founder: cluster.loop.after_steps(
            steps, lambda: strike(founder)
        )
        return struck

    def _exchange(self, host: Host, kind: str) -> None:
        self._repair(host)
        host.exchange(kind)
        if self._exchanged.pop(host, None) is None:
            self._exchanged[host] = kind
        self._note(
            f"{host} is stopped, and gets its {self._exchanged.get(host, 'original')} volumes"
        )

    async def _empty_volumes(self) -> None:
        """One or two nodes start on empty volumes, perhaps while the others return."""
        if "empty" not in self._exchanged.values() and not (self._swapped or self._has_operator):
            if (
                self._chance.random() < 0.6
            ):  # A node misses a change, and returns with an old mirror.
                self._crash(self._chance.choice(self._hosts))
                await self._wait(0.5)
                await self._accepts_change(6)
            hosts = [host for host in self.cluster.running() if host not in self._exchanged]
            for host in self._chance.sample(hosts, min(len(hosts), self._chance.choice([1, 2, 2]))):
                self._exchange(host, "empty")
            self._restore(0.9)
            await self._wait(self._chance.choice([1, 6, 6]))
            if self._chance.random() < 0.2:
                await self._give_up_volumes()

    async def _stale_volumes(self) -> None:
        is_whole = not (
            self._exchanged or self._swapped or self._has_operator or self.cluster.network.cut
        )
        if is_whole and await self._wait(1, self._is_healthy):
            self._exchange(self._snapshot_of, "stale")
            self._start(self._snapshot_of)

    async def _swap_volumes(self) -> None:
        """Two nodes exchange one disk, or exchange it back."""
        if not (self._exchanged or self._has_operator):
            hosts = self._swapped or self._chance.sample(self._hosts, 2)
            if not self._swapped and any(
                len({*map(_age, host.drives)}) > 1 or host.failed for host in hosts
            ):
                return
            self._swapped = [] if self._swapped else hosts
            self._note(f"{hosts} are stopped, and exchange their first disks")
            for host in hosts:
                host.kill()
            swap(*(host.drives[0] for host in hosts))
            for host in hosts:
                self._start(host)

    async def _restore_volumes(self) -> None:
        """Volumes that the cluster has begun to use may hold changes, so they leave one at a time from a healthy cluster."""
        if self._swapped:
            await self._swap_volumes()
        while self._exchanged:
            empty = [host for host, kind in self._exchanged.items() if kind == "empty"]
            unused = [h for h in empty if not any(any(d.iterdir()) for d in h.drives)]
            if not (unused or await self._wait(30, self._is_healthy)):
                # etcd was lost before these volumes got a mirror, so a rebuild must wait for the original ones.
                unused = [h for h in empty if not any(mirror_in(d).revision for d in h.drives)]
            if not unused:
                await self._expect_service("all links are back, and every node has volumes")
                await self._wait(5, self._is_healthy)
            host = next(iter(unused or self._exchanged))
            self._exchange(host, self._exchanged[host])
            self._start(host)

    # --- the operator

    async def _give_up_volumes(self) -> None:
        """The operator takes the original volumes of the empty nodes for lost, and accepts the loss of what only they had."""
        if set(self._exchanged.values()) == {"empty"}:
            self._note(f"the original volumes of {[*self._exchanged]} are given up")
            self._restore()
            left = [d for host in self._hosts if host not in self._exchanged for d in host.drives]
            self.cluster.forgive(left)
            hosts, self._exchanged = [*self._exchanged], {}
            self._has_operator = self._needs_operator = True
            await self._expect_service("the operator has given up the lost volumes")
            await self._mount_given_up(hosts)

    async def _mount_given_up(self, hosts: list[Host]) -> None:
        """The volumes return for a while, and must undo nothing that has happened since."""
        for replacing in ("given-up", "new"):
            for host in hosts:
                self._note(f"{host} is stopped, and gets its {replacing} volumes")
                host.exchange("empty")
            self._restore()
            self._send_changes()
            await self._wait(self._chance.choice([1, 6, 12]))
        await self._expect_service("the given-up volumes are gone again")

    async def _recover(self) -> None:
        """Run `cluster recover` without giving up any node or volume. It may refuse, but must lose nothing."""
        host = self._chance.choice(self._hosts)
        has_drives = all(len(each.failed) <= 1 for each in self._hosts)
        if has_drives and not (self._exchanged or self._swapped):
            await self._run_recover(host)

    async def _run_recover(self, host: Host) -> None:
        cluster = self.cluster
        if (listener := cluster.network.listeners.get(host.address)) is None:
            return

        async def command() -> None:
            try:
                outcome: object = await RECOVER_CLUSTER.call(
                    RouterClient(listener.router), RecoverCommand()
                )
            except (ObjstoreError, apsw.Error, OSError) as error:
                outcome = error
            self._note(f"cluster recover: {outcome}"[:200], host.name)

        self._has_operator = True
        self._note(f"an operator runs `cluster recover` on {host}")
        await asyncio.wait([cluster.spawn(host, command())], timeout=20)


def _age(drive: Path) -> tuple[int, object]:
    mirror = mirror_in(drive)
    return max(mirror.recoveries, read_fence(drive / ETCD_FOLDER)), mirror
