"""Cluster redundancy: the verdict on the loss of any one node, as it follows from the loss limits."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Final, Literal, TypeAlias

import msgspec

from objstore.cluster.nodes import list_nodes
from objstore.health.fault_tolerance import Survey, ToleranceHandler
from objstore.health.loss_limits import component_limits
from objstore.rpc.method import Codec, Method
from objstore.rpc.router import Router

__all__ = ["SAFETY", "NextLoss", "Redundancy", "RedundancyHandler", "line_of"]

NextLoss: TypeAlias = Literal["nothing", "writes", "pause", "data"]
"""The effect of losing one more node: none, failing writes, unavailability until a node returns, or data loss."""


class Redundancy(msgspec.Struct, frozen=True, kw_only=True):
    """What still works after the loss of any one node."""

    catalogue: float
    """The fraction of the metadata partitions that keep a quorum."""
    data: float
    """1 if all object data is certain to stay readable, otherwise 0. Older nodes report a fraction during a rebalance."""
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
    is_healing: bool = False
    """Data is being rebalanced or repaired."""

    @property
    def is_whole(self) -> bool:
        """Whether any one node can be lost now."""
        is_hindered = self.etcd_missing or self.control_error or self.rebuilding
        return self.catalogue == self.data == 1 and self.is_writable and not is_hindered


_PAIR: Final = 2
_DECIMAL: Final = Codec[int](lambda number: b"%d" % number, int)

SAFETY: Final = Method[None, Redundancy]("cluster.safety", 10.0)
_SURVIVING: Final = Method[None, int]("catalogue.surviving", 10.0, response=_DECIMAL)
"""Returns how many of the partitions that a node leads survive the loss of any node. Only older nodes call it."""


class RedundancyHandler:
    """Reports what the loss of one more node would cost."""

    def __init__(
        self, tolerance: ToleranceHandler, etcd_missing: Callable[[], Awaitable[tuple[str, ...]]]
    ) -> None:
        self._tolerance = tolerance
        self._etcd_missing = etcd_missing

    def register(self, router: Router) -> None:
        router.register(SAFETY, lambda _: self.redundancy())
        router.register(_SURVIVING, lambda _: self._surviving())

    async def redundancy(self) -> Redundancy:
        return (await self._assess())[0]

    async def next_loss(self) -> NextLoss:
        redundancy, is_durable, _ = await self._assess()
        if not is_durable:
            return "data"
        if not msgspec.structs.replace(redundancy, is_writable=True).is_whole:
            return "pause"
        return "nothing" if redundancy.is_writable else "writes"

    async def _surviving(self) -> int:
        redundancy, _, survey = await self._assess()
        return int(redundancy.catalogue * survey.led_count)

    async def _assess(self) -> tuple[Redundancy, bool, Survey]:
        """Return the redundancy, whether everything acknowledged outlasts one more node, and the survey behind both."""
        (state, survey), etcd_missing = await asyncio.gather(
            self._tolerance.state(), self._etcd_missing()
        )
        kept, reads, writes, _ = await asyncio.to_thread(component_limits, state, "node")
        broken = [component for component, count in writes if count < 1]
        has_failover = "coordinator" not in broken and bool(
            "etcd" not in broken
            or etcd_missing
            or survey.control_error  # These name the cause themselves.
        )
        catalog = [count > 0 for component, count in reads if component == "catalog"]
        with_space = [count > 0 for component, count in writes if component == "catalog"]
        staying = [member.drive for member in state.rings[-1].members if not member.is_draining]
        rebuilding = {
            state.places[drive].node for drive in state.online if drive in state.rebuilding
        }
        records = (await list_nodes(self._tolerance.control)).values()
        redundancy = Redundancy(
            catalogue=sum(catalog) / len(catalog) if catalog and has_failover else 0.0,
            data=float(dict(reads)["data"] > 0),
            is_writable="data" not in broken and with_space == catalog,
            is_missing_some=bool(survey.cut_off) or any(d not in state.online for d in staying),
            etcd_missing=etcd_missing,
            control_error=survey.control_error,
            rebuilding=tuple(each.address for each in records if each.node_id in rebuilding),
            data_nodes=len({state.places[drive].node for drive in staying}),
            is_healing=len(state.rings) > 1 or survey.queue != (),
        )
        return redundancy, all(count > 0 for _, count in kept), survey


def line_of(safety: Redundancy, running: Collection[str] = ()) -> str:
    """Return the last line of `cluster status`. Scripts wait for its exact text. `running` has the nodes that respond."""
    if safety.is_whole and safety.is_missing_some:
        return "Any one more machine can be lost, except that REDUCED_REDUNDANCY objects may become unreadable."
    if safety.is_whole:
        return "Any one machine can be lost."
    if cause := _cause(safety, running):
        return f"The cluster cannot tolerate the loss of a node: {cause}"
    return (
        "If a node fails, all data stays readable, but some objects cannot be written: "
        "too few nodes with working drives and free space would remain."
    )


def _cause(safety: Redundancy, running: Collection[str]) -> str:
    if safety.etcd_missing:
        missing = f"etcd is not running on {' and '.join(safety.etcd_missing)}"
        if safety.control_error:  # No node can join or be removed now.
            return f"{missing}, so it accepts no writes, and no node can take over from one that fails."
        step = "A running node rejoins etcd by itself, or logs why it cannot."
        stopped = [address for address in safety.etcd_missing if address not in running]
        if len(stopped) > 1:  # Their loss can need a recovery instead of a removal.
            step = f"Start those nodes. {step}"
        elif stopped:
            step = f"Start that node, or if it is permanently lost, replace it or run `objstore-node cluster remove NODE`. {step}"
        return f"{missing}, and would lose its majority with one more node. {step}"
    if safety.control_error:
        return f"failover needs etcd, which accepts no writes: {safety.control_error}"
    if safety.data_nodes == 1:
        return "only one node stores data. Start further nodes with empty directories, and they join by themselves."
    if safety.data_nodes == _PAIR and not safety.catalogue:
        return "the catalog needs both data nodes. Add a third node or a witness, or start the one that is down."
    return _data_cause(safety)


def _data_cause(safety: Redundancy) -> str:
    if safety.catalogue == 1 and safety.rebuilding:
        return f"a drive of {' and '.join(safety.rebuilding)} is being rebuilt. `objstore-node status` shows the progress."
    if safety.catalogue == 1 > safety.data and safety.is_healing and not safety.is_missing_some:
        return "some data may depend on one node until the rebalance and the repairs have finished."
    if min(safety.catalogue, safety.data) < 1:
        effects = {
            f"requests for up to {100 - int(100 * safety.catalogue)}% of the keys could fail": safety.catalogue,
            "some object data could become unreadable": safety.data,
        }
        return (
            f"{', and '.join(effect for effect, share in effects.items() if share < 1)}. If this lasts, "
            "`objstore-node status` shows which node, drive or network link is down, or which drive is full."
        )
    return ""
