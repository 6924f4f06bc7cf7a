"""The model of a store's bytes: the disks that hold the shards of each object, and the voters of each catalog partition.

Nothing here uses the product's own computation of loss limits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from objstore.consensus import Membership
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent

if TYPE_CHECKING:
    from tests.kit.control_simulation.life.machine import Machine

__all__ = ["MACHINE", "Contents", "Disk", "StoredObject", "Survival", "least_survival"]

MACHINE: Final = ContextVar["Machine"]("machine")
"""The machine of the running process, for the models that the product creates."""


class Disk(NamedTuple):
    """A physical drive, whatever the product calls it."""

    machine: Machine
    name: str

    def __repr__(self) -> str:
        return f"{self.machine}/{self.name}"


class Survival(NamedTuple):
    """How many drives, or how many nodes, can be lost in the worst case. -1 means that the data is lost."""

    drives: int
    nodes: int

    def __str__(self) -> str:
        return f"{self.drives} drives or {self.nodes} nodes"

    def lowered_to(self, other: Survival) -> Survival:
        return Survival(min(self.drives, other.drives), min(self.nodes, other.nodes))

    def covers(self, other: Survival) -> bool:
        return self.drives >= other.drives and self.nodes >= other.nodes


@dataclass
class StoredObject:
    """An object of one block."""

    name: str
    is_reduced: bool
    """The storage class that its client has asked for."""
    extent: Extent
    shards: Sequence[DriveId | None]


class Item(NamedTuple):
    """An object or a catalog partition, as far as its survival is concerned."""

    name: str
    kind: str
    """`standard`, `reduced` or `catalog`."""
    disks: Sequence[Disk]
    needed: int
    """How many of the shards or replicas must remain."""

    def __str__(self) -> str:
        return f"{self.name} (any {self.needed} of {list(self.disks)})"

    @property
    def survival(self) -> Survival:
        machines = [disk.machine for disk in self.disks]
        return Survival(_losses(self.disks, self.needed), _losses(machines, self.needed))


def _losses(holders: Iterable[Hashable], needed: int) -> int:
    """Lose the holders with the most shards first, and count the losses after which `needed` shards remain."""
    counts = sorted(Counter(holders).values())
    survived = -1
    while sum(counts) >= needed:
        survived += 1
        counts.pop()
    return survived


def least_survival(kind: str, machines: Collection[Machine]) -> Survival:
    """Return what docs/redundancy.md promises for every layout of these data nodes."""
    if len(machines) > 1:
        drives = 1 if kind == "reduced" else min(2, len(machines) - 1)
        return Survival(drives, nodes=1)
    drives_count = sum(len(machine.drives) for machine in machines)
    if kind == "catalog":
        return Survival(2 if drives_count >= 3 else 0, nodes=0)
    return Survival(min(1 if kind == "reduced" else 2, drives_count - 1), nodes=0)


class Contents:
    """All objects and partitions. Whatever changes one of them calls `on_change` with it."""

    def __init__(self) -> None:
        self.disks: dict[str, Disk] = {}
        """By drive ID and by slot. A drive is missing until its node has opened it, and after its node was lost."""
        self.objects: list[StoredObject] = []
        self.partitions: dict[PartitionId, Membership] = {}
        self.on_change: Callable[[Item], None] = lambda _item: None

    def is_online(self, drive: str | None) -> bool:
        disk = self.disks.get(drive or "")
        return disk is not None and disk.machine.serves_drives

    def lose(self, machine: Machine) -> None:
        self.disks = {name: disk for name, disk in self.disks.items() if disk.machine != machine}

    def move_object(
        self, one: StoredObject, extent: Extent, shards: Sequence[DriveId | None]
    ) -> None:
        """The product makes the new shards durable, switches the record in one command, and then deletes the old shards."""
        one.extent, one.shards = extent, shards
        self.on_change(self._of_object(one))

    def set_members(self, partition: PartitionId, members: Membership) -> None:
        self.partitions[partition] = members
        self.on_change(self._of_partition(partition))

    def items(self) -> Iterator[Item]:
        yield from map(self._of_object, self.objects)
        yield from map(self._of_partition, self.partitions)

    def _of_object(self, one: StoredObject) -> Item:
        kind = "reduced" if one.is_reduced else "standard"
        return Item(one.name, kind, self._disks_of(one.shards), one.extent.scheme.k)

    def _of_partition(self, partition: PartitionId) -> Item:
        """Every voter has the inline objects and the records of all objects that are older than a moment."""
        disks = self._disks_of(self.partitions[partition].voters)
        return Item(f"catalog partition {partition}", "catalog", disks, needed=1)

    def _disks_of(self, drives: Iterable[str | None]) -> list[Disk]:
        return [self.disks[drive] for drive in drives if drive in self.disks]
