"""Cluster redundancy: whether the store currently survives the loss of any one node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Protocol

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import nodes_of, slot_of
from objstore.cluster.rings import DATA_RINGS, read_rings
from objstore.jobs.rebalance import Urgency, is_balanced
from objstore.jobs.rebalance_progress import MoveProgress, read_progress
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId
from objstore.placement.ring import Ring
from objstore.replication.scheme import scheme_for, scheme_of_class, scheme_of_small
from objstore.rpc.method import Codec, Method
from objstore.rpc.router import Router
from objstore.storage.drive import Drive
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["SAFETY", "Redundancy", "RedundancyHandler", "line_of", "surviving_data"]


class Redundancy(msgspec.Struct, frozen=True, kw_only=True):
    """Which part of a store can do without any one of its machines, from 0 to 1."""

    catalogue: float
    data: float
    is_writable: bool = True
    """Without any one of them there are still machines enough for new data."""
    is_missing_some: bool = False
    """A drive or a machine is out of service, and what it had is not made anew yet."""
    etcd_missing: tuple[str, ...] = ()
    """Whose etcd does not serve, where it would have no majority without one more: then nobody takes over from a lost machine."""

    @property
    def is_whole(self) -> bool:
        """Tell whether any one machine can be lost now."""
        return self.catalogue == self.data == 1 and self.is_writable and not self.etcd_missing


_DECIMAL: Final = Codec[int](lambda number: b"%d" % number, int)

SAFETY: Final = Method[None, Redundancy]("cluster.safety", 10.0)
_SURVIVING: Final = Method[None, int]("catalogue.surviving", 10.0, response=_DECIMAL)
"""Returns how many of the partitions that a node leads survive the loss of any node. Only older nodes call it."""


class _Catalogue(Protocol):
    """What the nodes know of it: `objstore.metadata.nodes.replication_status.ReplicationStatusBoard`."""

    @property
    def partitions_count(self) -> int: ...

    async def surviving(self, *, is_local: bool = False) -> int: ...


class RedundancyHandler:
    """Computes the redundancy of the whole cluster."""

    def __init__(
        self,
        control: ControlStore,
        catalogue: _Catalogue,
        drives: Mapping[DriveId, Drive],
        *,
        is_reduced: bool = False,
        etcd_missing: Callable[[], Awaitable[tuple[str, ...]]] | None = None,
    ) -> None:
        """Make it; `is_reduced` says that new data survives one loss only, where nobody says otherwise.

        `etcd_missing` is None where machines have no etcd of their own.
        """
        self._control = control
        self._catalogue = catalogue
        self._drives = drives
        self._is_reduced = is_reduced
        self._etcd_missing = etcd_missing

    def register(self, router: Router) -> None:
        router.register(SAFETY, lambda _: self.look())
        router.register(_SURVIVING, lambda _: self._catalogue.surviving(is_local=True))

    async def look(self) -> Redundancy:
        """Ask all nodes; who does not answer vouches for nothing."""
        surviving = await self._catalogue.surviving()
        catalogue = surviving / max(1, self._catalogue.partitions_count)
        rings = await read_rings(self._control, DATA_RINGS)
        ring = rings[max(rings)]
        nodes = await nodes_of(self._control, slot_of)
        holding = {slot: nodes.get(slot) for slot in (member.drive for member in ring.members)}
        staying = [member.drive for member in ring.members if not member.is_draining]
        taking = await asyncio.gather(*map(self._takes, staying))
        serving = {holding[slot] for slot, takes in zip(staying, taking, strict=True) if takes}
        missing = {holding[slot] for slot in staying if not self._is_served(slot)}
        scheme = scheme_of_class(scheme_for(ring.width), is_reduced=self._is_reduced)
        can_lose = len({*holding.values()}) > 1 and len(missing) < scheme.m
        return Redundancy(
            catalogue=min(1.0, catalogue),
            data=await self._data(ring) if can_lose else 0.0,
            is_writable=len(serving) > _needed(ring),
            is_missing_some=bool(missing),
            etcd_missing=() if self._etcd_missing is None else await self._etcd_missing(),
        )

    def _is_served(self, slot: DriveId) -> bool:
        drive = self._drives.get(slot)
        return drive is not None and not isinstance(drive, OfflineDrive)

    async def _takes(self, slot: DriveId) -> bool:
        """Tell whether a drive is in service and has room."""
        if not self._is_served(slot):
            return False
        try:
            return (await self._drives[slot].usage()).takes(0)
        except ObjstoreError:
            return False

    async def _data(self, ring: Ring) -> float:
        if await is_balanced(self._control, ring.version):
            return 1.0
        return surviving_data(ring.version, await read_progress(self._control))


def _needed(ring: Ring) -> int:
    """Return how many machines take what is stored, whatever its size."""
    scheme = scheme_for(ring.width)
    return max(scheme.durable_shards_min, scheme_of_small(scheme).durable_shards_min)


def surviving_data(ring_version: int, progress: MoveProgress | None) -> float:
    """Return which part of the data a move has made safe: it begins with what the next loss would take. Pure."""
    if progress is None or progress.ring_version != ring_version or not progress.partitions:
        return 0.0
    if progress.urgency != Urgency.LAST.name.lower():
        return 1.0
    return progress.partitions_done / progress.partitions


def line_of(safety: Redundancy) -> str:
    """Return what people read."""
    if safety.is_whole and safety.is_missing_some:
        return "Any one more machine can be lost, but for objects of the class REDUCED_REDUNDANCY."
    if safety.is_whole:
        return "Any one machine can be lost."
    if safety.etcd_missing:
        names = " and ".join(safety.etcd_missing)
        return (
            f"Not every machine can be lost: etcd does not serve on {names}, and would have no majority without one more. "
            "Start what does not run; the log of what runs says why (`etcd_ended`); `objstore-node cluster remove` is for "
            "what is lost for good."
        )
    if safety.catalogue == safety.data == 1:
        return (
            "Everything can be read without any one machine, but large objects could not be stored: "
            "too few machines with working drives and room would be left."
        )
    return (
        "Not every machine can be lost: so far what any one of them may take along is made sure of for "
        f"{_percent(safety.catalogue)} % of the catalogue and {_percent(safety.data)} % of the data. Where that does not grow, a "
        "machine or a drive is away: `objstore-node cluster check` names it."
    )


def _percent(part: float) -> int:
    """All of it is not reached before all is there."""
    return int(100 * part)
