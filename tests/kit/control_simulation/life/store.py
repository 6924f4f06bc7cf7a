"""A simulated store with its machines, its crashes, and the checks of its protection."""

from __future__ import annotations

import random
from collections.abc import Collection, Sequence
from contextvars import Context
from math import inf
from pathlib import Path
from typing import Final

from objstore.cluster.control.store import Item as ControlItem
from objstore.cluster.nodes import NODES, NodeRecord, decode_node
from objstore.cluster.stored_rings import DATA_RINGS, METADATA_RINGS
from objstore.config.control_address import KEY_PREFIX
from objstore.config.settings import Settings, build_settings
from objstore.metadata.cluster_catalog.bootstrap import members_of
from objstore.placement import Ring
from objstore.replication.data_rings import DataRings
from objstore.replication.scheme import schemes_of
from tests.kit.control_simulation.cluster import Cluster, Violation
from tests.kit.control_simulation.etcd import Entry, EtcdModel
from tests.kit.control_simulation.host import Host
from tests.kit.control_simulation.life.contents import Contents, Item, Survival, least_survival
from tests.kit.control_simulation.life.machine import Machine, Speeds, World
from tests.kit.control_simulation.life.rebalancer import RebalancerModel
from tests.kit.control_simulation.loop import PROCESS

__all__ = ["Store"]

_TERABYTE: Final = 10**12
_PUBLICATION_S: Final = 0.2
"""The longest time from reading the node records to the commit of the ring that was built from them."""
_OUTAGES_S: Final = (0.1, 0.1, 1, 1, 3, 6)


class Store(Cluster):
    """`hosts` are the machines that should run. A crashed one starts again by itself."""

    hosts: list[Machine]  # type: ignore[assignment]

    def __init__(self, folder: Path, etcd: EtcdModel, chance: random.Random) -> None:
        super().__init__(folder, etcd, chance, size=0, drive_tolerance=2)
        self.contents = Contents()
        self.records: dict[str, NodeRecord] = {}
        """The node records in etcd, by address."""
        self.rings: dict[str, Ring] = {}
        """The newest data ring and metadata ring in etcd, by their key prefix."""
        self.changed_s = 0.0
        """When a node record or a ring has last changed."""
        self.joining: Sequence[Machine] = ()
        """The machines that were started together to join the running cluster."""
        self._registered_s: dict[str, float] = {}
        self._folder = folder
        self._names = iter("abcdefghijklmnopqrstuvwxyz")
        speeds = Speeds(chance.choice([1, 3, 8, 15]), chance.choice([1, 2, 8, 8]))
        self._world = World(etcd, self.contents, speeds, chance, self._is_coordinator)
        self._shared = {
            "initial_drive_tolerance": chance.choice([1, 2, 2, 2]),
            "initial_data_tolerance": chance.choice(["auto", "auto", "auto", "two-nodes"]),
        }
        self.note(f"{self._shared}, {speeds}")
        self._coordinator: Host | None = None
        self._writes_until_crash = 0
        self._floors: dict[str, Survival] = {}
        self._weakest: dict[str, list[Item]] = {}
        self.contents.on_change = self._observe

    # --- machines

    def add_machine(self, drives_count: int, join: Sequence[str]) -> Machine:
        """Without `join`, the machine is a standalone server."""
        name, terabytes = next(self._names), self._chance.choice([1, 1, 1, 1, 2, 4])
        settings = self.settings_of(name, drives_count, join)
        self.hosts.append(machine := Machine(name, settings, self._world, terabytes * _TERABYTE))
        self.note(f"{name} has {drives_count} drives of {terabytes} TB, and joins {list(join)}")
        return machine

    def settings_of(self, name: str, drives_count: int, join: Sequence[str]) -> Settings:
        dirs = tuple(self._folder / name / str(number + 1) for number in range(drives_count))
        values: dict[str, object] = {**self._shared, "dirs": dirs}
        if join:
            values["join"] = tuple(f"{other}:1" for other in join)
            values["peer_address"] = f"{name}:1"
            values["cluster_secret_file"] = self._folder / "secret"
        return build_settings(values)

    def retire(self, machine: Machine) -> None:
        """Switch a machine off for good."""
        self.note(f"{machine} is switched off, and its drives are erased")
        self.hosts.remove(machine)
        machine.kill()
        self.contents.lose(machine)
        for item in self.contents.items():
            self._observe(item)

    def _is_coordinator(self, host: Host) -> bool:
        """Like the elected coordinator, the chosen one stays until it fails."""
        able = [machine for machine in self.hosts if machine.serves_drives]
        if self._coordinator not in able and able:
            self._coordinator = self._chance.choice(able)
        return host is self._coordinator

    # --- crashes

    def plan_crash(self) -> None:
        """Let a crash follow a random write to etcd, or a random callback of any process."""
        if self._chance.random() < 0.7:
            self._writes_until_crash = int(2 ** self._chance.uniform(0, 5.3))
        else:
            self.loop.after_steps(int(2 ** self._chance.uniform(3, 12)), self._crash)

    def cancel_crash(self) -> None:
        self._writes_until_crash = 0
        self.loop.after_steps(-1, bool)

    def _crash(self, writer: str = "") -> None:
        chance = self._chance
        writers = [machine for machine in self.hosts if machine.name == writer]
        anyone = [chance.choice(self.hosts)]
        for machine in chance.choice([writers or anyone] * 3 + [anyone, self.hosts]):
            if machine.process.is_alive:
                self.note(f"{machine} crashes")
                machine.kill()
                outage_s = chance.choice(_OUTAGES_S)
                self.loop.call_later(outage_s, self._restart, machine, context=Context())
        if chance.random() < 0.3:
            self.plan_crash()

    def _restart(self, machine: Machine) -> None:
        if machine in self.hosts:
            self.note(f"{machine} starts")
            machine.start()

    def _check_commit(self, entry: Entry) -> None:
        super()._check_commit(entry)
        for event in entry.events:
            key = event["kv"]["key"].decode().removeprefix(KEY_PREFIX)
            if key.startswith((NODES, DATA_RINGS, METADATA_RINGS)) and event["kv"].get("value"):
                self._follow(key, event["kv"]["value"])
        self._writes_until_crash -= 1
        if self._writes_until_crash == 0:
            # The write is committed, and the writer has no response yet.
            process = PROCESS.get(None)
            keys = [event["kv"]["key"].decode() for event in entry.events]
            self.note(f"a crash follows the write of {keys or 'the member list'}")
            self.loop.call_later(0, self._crash, process and process.host, context=Context())

    def _follow(self, key: str, value: bytes) -> None:
        self.changed_s = self.loop.now_s
        if key.startswith(NODES):
            record = decode_node(ControlItem(key, value, 0))
            earlier = self.records.get(record.address)
            if record.address and (earlier is None or earlier.out != record.out):
                self.note(f"the record of {record.address} says: {record.out or 'data node'}")
            self.records[record.address] = record
            self._registered_s.setdefault(record.address, self.loop.now_s)
            return
        prefix = DATA_RINGS if key.startswith(DATA_RINGS) else METADATA_RINGS
        ring = Ring.decode(value)
        if prefix not in self.rings or ring.version > self.rings[prefix].version:
            self.rings[prefix] = ring
            large = schemes_of(ring).large
            layout = f"{large.k}+{large.m}" if prefix == DATA_RINGS else f"{ring.width} replicas"
            self.note(f"{key}: {layout} on {self._addresses_in(ring)}")
            self._allow_for_latecomers()
            if prefix == DATA_RINGS:
                rings = DataRings({ring.version: ring})
                RebalancerModel(self.contents, rings, self._chance).overwrite_objects()

    def _allow_for_latecomers(self) -> None:
        """A joining node starts a second change if the publisher of a ring cannot have heard of it."""
        since_s = self.loop.now_s - _PUBLICATION_S
        late = [m for m in self.joining if self._registered_s.get(m.address, inf) > since_s]
        if late:
            self.allow_layout([machine for machine in self.hosts if machine not in late])

    def _addresses_in(self, ring: Ring) -> list[str]:
        """Return the address of each active drive's node. The ring of a single node names its drives instead."""
        addresses = {record.node_id: address for address, record in self.records.items()}
        active = [member for member in ring.members if not member.is_draining]
        disks = self.contents.disks
        return sorted(
            disks[one.drive].machine.address if one.drive in disks else addresses.get(one.node, "?")
            for one in active
        )

    # --- the state of a change

    def unsettled(self, data_nodes: Collection[Machine]) -> str:
        """Return what is still missing for a healthy cluster with exactly these data nodes, or an empty string."""
        nodes = self.running()
        for machine in self.hosts:
            if machine not in nodes or not nodes[machine].is_serving:
                return f"{machine} does not serve: {machine.readiness.step}"
        wanted = sorted(machine.address for machine in data_nodes for _ in machine.drives)
        if len(self.rings) < 2 or self._addresses_in(self.rings[DATA_RINGS]) != wanted:
            return f"the data ring does not have exactly the drives of {list(data_nodes)}"
        holders = set(self._addresses_in(self.rings[METADATA_RINGS]))
        if holders != set(wanted):
            return f"the metadata ring has the nodes {sorted(holders)}"
        return (
            self.unmoved_object(self.rings[DATA_RINGS].version)
            or self.unmoved_partition()
            or self._unsettled_etcd(len(data_nodes))
        )

    def unmoved_object(self, ring_version: int) -> str:
        for one in self.contents.objects:
            if one.extent.ring_version < ring_version:
                return f"{one.name} is still placed by data ring {one.extent.ring_version}"
        return ""

    def unmoved_partition(self) -> str:
        for partition, wanted in members_of(self.rings[METADATA_RINGS]).items():
            members = self.contents.partitions.get(partition)
            if members is None or set(members.voters) != set(wanted.voters):
                return (
                    f"catalog partition {partition} does not have the voters of the metadata ring"
                )
        return ""

    def _unsettled_etcd(self, nodes_count: int) -> str:
        voters, running = self._etcd_voters(), {each.process.host for each in self.etcd.servers}
        least = 1 if nodes_count < 3 else 3 if nodes_count < 5 else 5
        has_leader = all(server.working_leader() for server in self.etcd.servers)
        if len(voters) < least or set(voters) != running or not has_leader:
            return f"etcd has the voters {voters}, and runs on {sorted(running)}"
        return ""

    def _etcd_voters(self) -> list[str]:
        members = self.head.members
        return sorted(members[number].url.split("/")[-1][0] for number in self.head.voters)

    def dependence_on(self, machines: Collection[Machine]) -> str:
        """Return something that still needs one of these machines, or an empty string."""
        for item in self.contents.items():
            there = sum(disk.machine in machines for disk in item.disks)
            if there and (item.kind != "catalog" or 2 * there >= len(item.disks)):
                return str(item)
        voters = self._etcd_voters()
        if 2 * sum(machine.name in voters for machine in machines) >= len(voters):
            return f"etcd, whose voters are {voters}"
        return ""

    # --- protection

    def begin_change(self) -> None:
        self._floors = {item.name: item.survival for item in self.contents.items()}
        self._weakest, self.joining = {}, ()

    def allow_layout(self, data_nodes: Collection[Machine]) -> None:
        """The operator has asked for these data nodes, and then for others. The store may get as weak as the first request."""
        self.note(f"the change may pass through a layout on {list(data_nodes)}")
        for item in self.contents.items():
            if item.name in self._floors:
                least = least_survival(item.kind, data_nodes)
                self._floors[item.name] = self._floors[item.name].lowered_to(least)

    def _observe(self, item: Item) -> None:
        floor = self._floors.get(item.name)
        if floor is not None and not item.survival.covers(floor):
            self._weakest.setdefault(item.name, []).append(item)

    def end_change(self, data_nodes: Collection[Machine]) -> None:
        """Check the protection during the change, and after it."""
        for item in self.contents.items():
            after = item.survival
            floor = self._floors.get(item.name, after).lowered_to(after)
            for earlier in self._weakest.get(item.name, ()):
                if not earlier.survival.covers(floor):
                    raise Violation(
                        f"lowered protection: {earlier} survived {earlier.survival} during the change, "
                        f"but at least {floor} both before and after it"
                    )
        for item in self.contents.items():
            least = least_survival(item.kind, data_nodes)
            if not item.survival.covers(least):
                raise Violation(
                    f"weak layout: {item} survives {item.survival}, but {list(data_nodes)} should survive {least}"
                )
