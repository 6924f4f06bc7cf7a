"""Cluster redundancy: whether the store currently survives the loss of any one node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import nodes_of, slot_of
from objstore.cluster.nodes import list_nodes
from objstore.cluster.rings import DATA_RINGS, is_balanced, read_rings
from objstore.jobs.rebalance import Urgency
from objstore.jobs.rebalance_progress import MoveProgress, read_progress
from objstore.jobs.rebuild import marked_for_rebuild
from objstore.metadata.nodes.replication_status import ReplicationStatusBoard
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId
from objstore.placement.ring import Ring
from objstore.replication.scheme import scheme_for, scheme_of_class, scheme_of_small, write_quorum
from objstore.rpc.method import Codec, Method
from objstore.rpc.router import Router
from objstore.storage.drive import Drive
from objstore.storage.offline_drive import OfflineDrive

__all__ = [
    "SAFETY",
    "Redundancy",
    "RedundancyHandler",
    "control_error",
    "line_of",
    "surviving_data",
]


class Redundancy(msgspec.Struct, frozen=True, kw_only=True):
    """What still works after the loss of any one node."""

    catalogue: float
    """The fraction of the metadata partitions that keep a quorum."""
    data: float
    """The fraction of the object data that stays readable."""
    is_writable: bool = True
    """Enough nodes remain to store new objects."""
    is_missing_some: bool = False
    """A drive or a node is offline, and its data has not been rebuilt elsewhere."""
    etcd_missing: tuple[str, ...] = ()
    """The nodes whose etcd member is down, if one more loss would end the quorum of etcd. Failover needs that quorum."""
    control_error: str = ""
    """Why etcd accepts no writes, which failover needs."""
    rebuilding: tuple[str, ...] = ()
    """The nodes with a drive that is being rebuilt."""
    data_nodes: int = 0
    """The number of nodes that get data. Older nodes do not report it."""

    @property
    def is_whole(self) -> bool:
        """Whether any one node can be lost now."""
        is_hindered = self.etcd_missing or self.control_error or self.rebuilding
        return self.catalogue == self.data == 1 and self.is_writable and not is_hindered


_PAIR: Final = 2
_PROBE_KEY: Final = "probe"
_PROBE_S: Final = 4.0
_DECIMAL: Final = Codec[int](lambda number: b"%d" % number, int)

SAFETY: Final = Method[None, Redundancy]("cluster.safety", 10.0)
_SURVIVING: Final = Method[None, int]("catalogue.surviving", 10.0, response=_DECIMAL)
"""Returns how many of the partitions that a node leads survive the loss of any node. Only older nodes call it."""


class RedundancyHandler:
    """Computes the redundancy of the whole cluster."""

    def __init__(
        self,
        control: ControlStore,
        replication: ReplicationStatusBoard,
        drives: Mapping[DriveId, Drive],
        *,
        is_reduced: bool = False,
        etcd_missing: Callable[[], Awaitable[tuple[str, ...]]] | None = None,
    ) -> None:
        """`is_reduced` means that the default storage class survives the loss of only one drive.

        `etcd_missing` is None if the nodes do not run their own etcd members.
        """
        self._control = control
        self._replication = replication
        self._drives = drives
        self._is_reduced = is_reduced
        self._etcd_missing = etcd_missing

    def register(self, router: Router) -> None:
        router.register(SAFETY, lambda _: self.look())
        router.register(_SURVIVING, lambda _: self._replication.surviving(is_local=True))

    async def look(self) -> Redundancy:
        """Query all nodes. The replicas and drives of a node that does not respond count as lost."""
        surviving, error, etcd_missing = await asyncio.gather(
            self._replication.surviving(),
            control_error(self._control),
            self._missing_etcd_members(),
        )
        fraction = surviving / max(1, self._replication.partitions_count)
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
        marked = filter(self._is_served, await marked_for_rebuild(self._control))
        rebuilding = {holding.get(slot) for slot in marked}
        records = (await list_nodes(self._control)).values()
        return Redundancy(
            catalogue=min(1.0, fraction),
            data=await self._data(ring) if can_lose else 0.0,
            is_writable=len(serving) > _needed(ring),
            is_missing_some=bool(missing),
            etcd_missing=etcd_missing,
            control_error=error,
            data_nodes=len({holding[slot] for slot in staying}),
            rebuilding=tuple(each.address for each in records if each.node_id in rebuilding),
        )

    async def _missing_etcd_members(self) -> tuple[str, ...]:
        return () if self._etcd_missing is None else await self._etcd_missing()

    def _is_served(self, slot: DriveId) -> bool:
        drive = self._drives.get(slot)
        return drive is not None and not isinstance(drive, OfflineDrive)

    async def _takes(self, slot: DriveId) -> bool:
        """Tell whether a drive is in service and has room."""
        if not self._is_served(slot):
            return False
        try:
            return not (await self._drives[slot].usage()).shortage
        except ObjstoreError:
            return False

    async def _data(self, ring: Ring) -> float:
        if await is_balanced(self._control, ring.version):
            return 1.0
        return surviving_data(ring.version, await read_progress(self._control))


async def control_error(control: ControlStore) -> str:
    """Send a write whose condition is never true. It changes nothing, but needs a quorum and free space."""
    try:
        async with asyncio.timeout(_PROBE_S):
            await control.put(_PROBE_KEY, b"", expected_revision=1)
    except TimeoutError:
        return "etcd does not respond"
    except ObjstoreError as error:
        return error.message
    return ""


def _needed(ring: Ring) -> int:
    """Return how many machines take what is stored, whatever its size."""
    scheme = scheme_for(ring.width)
    return max(write_quorum(each, ring.tolerance) for each in (scheme, scheme_of_small(scheme)))


def surviving_data(ring_version: int, progress: MoveProgress | None) -> float:
    """Return which part of the data a move has made safe: it begins with what the next loss would take. Pure."""
    if progress is None or progress.ring_version != ring_version or not progress.partitions:
        return 0.0
    if progress.urgency != Urgency.LAST.name.lower():
        return 1.0
    return progress.partitions_done / progress.partitions


def line_of(safety: Redundancy) -> str:
    """Return the last line of `cluster status`. Scripts wait for its exact text."""
    if safety.is_whole and safety.is_missing_some:
        return "Any one more machine can be lost, except that REDUCED_REDUNDANCY objects may become unreadable."
    if safety.is_whole:
        return "Any one machine can be lost."
    if cause := _cause(safety):
        return f"The cluster cannot tolerate the loss of a node: {cause}"
    return (
        "If a node fails, all data stays readable, but large objects cannot be written: "
        "too few nodes with working drives and free space would remain."
    )


def _cause(safety: Redundancy) -> str:
    if safety.etcd_missing:
        effect = (
            "it accepts no writes" if safety.control_error else "one more loss would end its quorum"
        )
        return (
            f"etcd is not running on {' and '.join(safety.etcd_missing)}, and {effect}. Start that node, or see "
            "its warning in `objstore-node cluster status` and its log. "
            "If it is lost, run `objstore-node cluster remove`."
        )
    if safety.control_error:
        return f"failover needs etcd, which accepts no writes: {safety.control_error}"
    if safety.data_nodes == 1:
        return "only one node stores data. Add nodes with `objstore-node cluster add`."
    if safety.data_nodes == _PAIR and not safety.catalogue:
        return "the catalog needs both data nodes. Add a third node or a witness, or start the one that is down."
    if min(safety.catalogue, safety.data) < 1:
        return (
            f"only {int(100 * safety.catalogue)}% of the catalog and {int(100 * safety.data)}% of "
            "the data would stay available. If these figures do not rise, a node, drive or link "
            "is down: `objstore-node cluster check` identifies it."
        )
    if safety.rebuilding:
        return f"a drive of {' and '.join(safety.rebuilding)} is being rebuilt. `objstore-node status` shows the progress."
    return ""
