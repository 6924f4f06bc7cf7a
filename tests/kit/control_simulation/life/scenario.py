"""One seed: a store is created, and an operator then changes it several times by the manual while nodes crash.

The operator repeats a command that has failed, and never repairs anything.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Collection, Coroutine
from pathlib import Path
from typing import Any, Final

import apsw

from objstore.cluster.nodes import DRAINED, NEW
from objstore.model.errors import ObjstoreError
from objstore.node_management.changes.requests import CHANGE, ChangeRequest, Outlook
from tests.kit.control_simulation.cluster import Violation
from tests.kit.control_simulation.etcd import EtcdModel
from tests.kit.control_simulation.life.machine import BUCKET_KEY, Machine
from tests.kit.control_simulation.life.store import Store
from tests.kit.fakes.router_client import RouterClient

__all__ = ["LifeScenario"]

_DRIVE_COUNTS: Final = (1, 2, 3, 4, 6)
_NODES_MAX: Final = 6
_CHANGE_S: Final = 150.0
"""The time within which each step of a change must end."""
_POLL_S: Final = 0.25
_QUIET_S: Final = 1.0
"""Within this time, every running node has seen a change of etcd, and the coordinator has reacted to it."""


class LifeScenario:
    """Each change starts and ends with a healthy, balanced store."""

    def __init__(self, folder: Path, etcd: EtcdModel, chance: random.Random) -> None:
        self.cluster = self._store = Store(folder, etcd, chance)
        self._chance, self._note = chance, self._store.note
        self._data_nodes: list[Machine] = []
        self._draining: list[Machine] = []
        self._usual_drives = chance.choice(_DRIVE_COUNTS)
        self._crash_share = chance.choice([0, 0.5, 1, 1])

    async def play(self) -> None:
        chance = self._chance
        if chance.random() < 0.6:
            await self._run_standalone()
            await self._change(self._convert)
        else:
            await self._create_cluster()
        if chance.random() < 0.15:
            while len(self._data_nodes) < 3:
                await self._change(self._grow)
            while len(self._data_nodes) > 1:
                await self._change(self._shrink)
        else:
            for _ in range(chance.randint(1, 3)):
                await self._change(self._choose_change())
        await self._check_control_store()

    def _choose_change(self) -> Callable[[], Coroutine[Any, Any, None]]:
        count = len(self._data_nodes)
        weights = {
            self._grow: 4 if count < 3 else 2 * (count < _NODES_MAX),
            self._shrink: 5 * (count > 1),
            self._cancel_drain: 2 * (count > 1),
            self._remove_lost_node: 3 * (count > 2),
        }
        return self._chance.choices([*weights], [*weights.values()])[0]

    async def _change(self, change: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._store.begin_change()
        self._plan_crash()
        await change()
        await self._settle()
        self._store.end_change(self._data_nodes)
        self._note(f"the store has the data nodes {self._data_nodes}")

    def _plan_crash(self) -> None:
        if self._chance.random() < self._crash_share:
            self._store.plan_crash()

    # --- new stores

    async def _run_standalone(self) -> None:
        machine = self._store.add_machine(self._drives_count(), join=())
        machine.start()
        await self._until(lambda: "" if machine.rebalancer else "the server does not start")
        assert machine.rebalancer is not None
        machine.rebalancer.upload_objects()
        if self._chance.random() < 0.8:
            machine.stop.set()
            await asyncio.sleep(1)
        machine.kill()
        self._data_nodes = [machine]

    async def _create_cluster(self) -> None:
        store = self._store
        names = "abcd"[: self._chance.choice([1, 2, 2, 3, 3, 3, 4])]
        self._note(f"CHANGE: a new cluster of {len(names)} nodes")
        self._data_nodes = [store.add_machine(self._drives_count(), names) for _ in names]
        for machine in self._data_nodes:
            machine.start()
        await self._settle()
        host, node = next(iter(store.running().items()))
        await store.spawn(host, node.store.put(BUCKET_KEY, b""))
        rebalancer = self._data_nodes[0].rebalancer
        assert rebalancer is not None
        rebalancer.upload_objects()
        store.end_change(self._data_nodes)

    def _drives_count(self) -> int:
        return self._chance.choice([self._usual_drives, self._chance.choice(_DRIVE_COUNTS)])

    # --- changes

    async def _convert(self) -> None:
        """Restart the standalone server as a cluster of its own, or as the first of several initial nodes."""
        store, (first,) = self._store, self._data_nodes
        names = "abcd"[: self._chance.choice([1, 1, 1, 1, 2, 3, 3, 4])]
        self._note(f"CHANGE: the standalone server becomes a cluster of {len(names)} nodes")
        first.reconfigure(store.settings_of(first.name, len(first.drives), names))
        self._data_nodes += [store.add_machine(self._drives_count(), names) for _ in names[1:]]
        for machine in self._chance.sample(self._data_nodes, len(names)):
            machine.start()
            await asyncio.sleep(self._chance.choice([0, 0, 0.5, 2]))

    async def _grow(self) -> None:
        store, chance = self._store, self._chance
        count = min(chance.choice([1, 1, 1, 2, 2, 3]), _NODES_MAX - len(self._data_nodes))
        self._note(f"CHANGE: {count} nodes join")
        new = [
            store.add_machine(self._drives_count(), [chance.choice(self._data_nodes).name])
            for _ in range(count)
        ]
        for machine in new:
            machine.start()
        self._data_nodes += new
        store.joining = new

    async def _shrink(self) -> None:
        store, chance = self._store, self._chance
        count = min(chance.choice([1, 1, 1, 1, 2]), len(self._data_nodes) - 1)
        leaving = chance.sample(self._data_nodes, count)
        before = len(self._data_nodes)
        self._note(f"CHANGE: the cluster shrinks from {before} to {before - count} nodes")
        for machine in leaving:
            if self._draining:
                store.allow_layout(self._data_nodes)
            await self._drain(machine)
        for machine in leaving:
            # A node that has just crashed can be removed like a lost one, which would be a fault and no change.
            if not self._crash_share and chance.random() < 0.6:
                await self._remove_as_soon_as_possible(machine)
            else:
                await self._until_balanced()
                self._plan_crash()
                await self._remove(machine)

    async def _drain(self, machine: Machine) -> None:
        self._data_nodes.remove(machine)
        self._draining.append(machine)
        await self._command(ChangeRequest(drain=machine.address))

    async def _remove(self, machine: Machine) -> None:
        store, request = self._store, ChangeRequest(drain=machine.address, is_gone=True)
        if self._chance.random() < 0.5:
            store.retire(machine)
            await self._command(request)
            self._draining.remove(machine)
        else:
            await self._command(request)
            await self._retire_removed(machine)

    async def _remove_as_soon_as_possible(self, machine: Machine) -> None:
        """An impatient operator relies on the refusal of the command."""
        await self._command(ChangeRequest(drain=machine.address, is_gone=True))
        await self._retire_removed(machine)

    async def _retire_removed(self, machine: Machine) -> None:
        self._require_unneeded([machine], "`cluster remove` has accepted a running node")
        self._draining.remove(machine)
        if self._chance.random() < 0.4:
            await self._until_balanced()
        self._store.retire(machine)

    async def _cancel_drain(self) -> None:
        machine = self._chance.choice(self._data_nodes)
        self._note(f"CHANGE: the drain of {machine} from {self._data_nodes} is cancelled")
        await self._drain(machine)
        self._store.allow_layout(self._data_nodes)
        if self._chance.random() < 0.3:
            await self._until_balanced()
        await asyncio.sleep(self._chance.choice([0, 0.3, 1, 2.5]))
        self._plan_crash()
        self._draining.remove(machine)
        self._data_nodes.append(machine)
        await self._command(ChangeRequest(add=machine.address))

    async def _remove_lost_node(self) -> None:
        """The loss is a fault, so the change begins after it."""
        machine = self._chance.choice(self._data_nodes)
        self._note(f"CHANGE: {machine} of {self._data_nodes} is lost, and removed")
        self._data_nodes.remove(machine)
        self._store.retire(machine)
        self._store.begin_change()
        await self._command(ChangeRequest(drain=machine.address, is_gone=True))

    # --- the operator's commands

    async def _call(self, request: ChangeRequest) -> Outlook | str:
        """Send a request to any running node. Return its response, or why there is none."""
        store = self._store
        if not (running := store.running()):
            return "no node runs"
        machine = self._chance.choice([*running])
        client = RouterClient(running[machine].peers.router)
        call: asyncio.Task[Outlook] = store.spawn(machine, CHANGE.call(client, request))
        while not call.done():
            await asyncio.wait([call], timeout=_POLL_S)
            if not call.done() and store.running().get(machine) is not running[machine]:
                return f"{machine} has crashed"
        try:
            return call.result()
        except (ObjstoreError, apsw.Error) as error:
            return f"{machine}: {type(error).__name__}: {error}"

    async def _command(self, request: ChangeRequest) -> None:
        """Repeat a command until it succeeds."""
        verb = "add" if request.add else "remove" if request.is_gone else "drain"
        command = f"`cluster {verb} {request.add or request.drain}`"
        end_s = self._store.loop.now_s + _CHANGE_S
        self._note(f"the operator runs {command}")
        while isinstance(outcome := await self._call(request), str):
            self._note(f"{command} fails: {outcome}"[:240])
            if self._store.loop.now_s > end_s:
                raise Violation(f"unfinished change: {command} keeps failing: {outcome}")
            await self._says_balanced()
            await asyncio.sleep(1)
        self._note(f"{command} succeeds")

    async def _says_balanced(self) -> bool:
        """Run `cluster plan`, and check its verdict."""
        store, started_s = self._store, self._store.loop.now_s
        plan = await self._call(ChangeRequest(is_trial=True))
        if isinstance(plan, str) or not plan.is_in_place:
            return False
        missing = store.unmoved_object(plan.ring_version)
        if not missing and store.changed_s + _QUIET_S < started_s:
            missing = store.unmoved_partition()
        if missing:
            raise Violation(f"false status: the plan says balanced, but {missing}")
        drained = {node.address for node in plan.nodes if node.out == DRAINED}
        machines = [machine for machine in self._draining if machine.address in drained]
        for machine in machines:
            self._require_unneeded([machine], "the plan says drained and balanced")
        return len(machines) == len(self._draining)

    def _require_unneeded(self, machines: Collection[Machine], claim: str) -> None:
        if dependent := self._store.dependence_on(machines):
            raise Violation(f"false status: {claim}, but {list(machines)} is needed by {dependent}")

    # --- waiting

    async def _pause(self) -> None:
        """Let time pass, in which clients change the control store."""
        store = self._store
        await asyncio.sleep(_POLL_S)
        store.check_serving_nodes()
        running = [*store.running().items()]
        if running and self._chance.random() < 0.05:
            machine, node = self._chance.choice(running)
            if node.is_serving:
                store.spawn(machine, store.change(machine, node, is_by_client=True))

    async def _until(self, obstacle: Callable[[], str]) -> None:
        end_s = self._store.loop.now_s + _CHANGE_S
        while cause := obstacle():
            if self._store.loop.now_s > end_s:
                raise Violation(f"unfinished change: {cause}")
            await self._pause()

    async def _until_balanced(self) -> None:
        end_s = self._store.loop.now_s + _CHANGE_S
        while not await self._says_balanced():
            if self._store.loop.now_s > end_s:
                raise Violation("unfinished change: the plan never says balanced")
            for _ in range(self._chance.randint(1, 4)):
                await self._pause()
        self._note("the plan says balanced")

    async def _settle(self) -> None:
        store, loop = self._store, self._store.loop
        end_s = loop.now_s + _CHANGE_S
        while cause := self._unsettled():
            if loop.now_s > end_s:
                raise Violation(f"unfinished change: {cause}")
            await self._add_waiting_node()
            if self._chance.random() < 0.2:
                await self._says_balanced()
            await self._pause()
        store.cancel_crash()
        await self._until_balanced()

    def _unsettled(self) -> str:
        store = self._store
        is_quiet = store.changed_s + _QUIET_S < store.loop.now_s
        return store.unsettled(self._data_nodes) or ("" if is_quiet else "the rings keep changing")

    async def _add_waiting_node(self) -> None:
        """A cluster with fewer than three data nodes must admit a new node by itself."""
        records = self._store.records
        if sum(record.is_data_node for record in records.values()) < 3:
            return
        registered = [machine for machine in self._data_nodes if machine.address in records]
        waiting = [machine for machine in registered if records[machine.address].out == NEW]
        if not waiting or not all(machine.node for machine in waiting):
            return
        added = waiting if self._chance.random() < 0.7 else waiting[:1]
        chosen = [machine for machine in registered if machine in added or machine not in waiting]
        if len(chosen) < len(self._data_nodes):
            self._store.allow_layout(chosen)
        await self._command(ChangeRequest(add="all" if len(added) > 1 else added[0].address))

    async def _check_control_store(self) -> None:
        store = self._store

        def lost_change() -> str:
            for machine, node in store.running().items():
                for key in store.missing_on(node):
                    return f"{machine} lacks the change of {key}"
            return ""

        await self._until(lost_change)
