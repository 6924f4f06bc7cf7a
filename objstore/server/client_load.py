"""Client load across processes and nodes: the demands for rate limits, the concurrency limit, and the collection of usage.

Each process that uses a limit reports its demand to the main process, which sends the sum of its node to all peers. No node
waits for another. The demand of a silent process or node expires, and the others then divide its share.

The connected node with the lowest address adapts the concurrency limit. Limits of single processes would compete: one that
lowers its own only leaves more of the drives and cores to the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from objstore.model.errors import ObjstoreError
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import gather
from objstore.scheduling.concurrency import ConcurrencyLimit, Limits, Samples
from objstore.scheduling.limits import Demand
from objstore.scheduling.meters import Demands, Meters
from objstore.scheduling.usage import UsageReport

__all__ = ["WORKER_USAGE", "NodeLoad", "report_demands_to_main", "report_lanes_to_main"]

_EXPIRY_S: Final = 3.0
_COLLECT_S: Final = 0.03
"""The processes of a node report at the same moment, and one message to each peer covers them all."""


class DemandReport(msgspec.Struct, frozen=True):
    """The demands of one process or node, which replace its earlier ones."""

    sender: str
    demands: Demands


class LanesReport(msgspec.Struct, frozen=True):
    """The last tick of one busy process."""

    sender: str
    samples: Samples


WORKER_LANES: Final = Method[LanesReport, Limits]("worker.lanes", 3.0)
NODE_LANES: Final = Method[LanesReport, Limits]("load.lanes", 2.0)
WORKER_DEMAND: Final = Method[DemandReport, Demands]("worker.demand", 2.0)
NODE_DEMAND: Final = Method[DemandReport, None]("load.demand", 2.0)
WORKER_USAGE: Final = Method[None, UsageReport]("owner.usage", 2.0)
NODE_USAGE: Final = Method[None, UsageReport]("load.usage", 3.0)


async def report_demands_to_main(main: Client, name: str, demands: Demands) -> Demands:
    return await WORKER_DEMAND.call(main, DemandReport(name, demands))


async def report_lanes_to_main(main: Client, name: str, samples: Samples) -> Limits:
    try:
        return await WORKER_LANES.call(main, LanesReport(name, samples))
    except ObjstoreError:
        return {}


class _Reports:
    """The latest demands of each sender."""

    def __init__(self) -> None:
        self._latest: dict[str, tuple[float, Demands]] = {}

    def put(self, report: DemandReport) -> None:
        self._latest[report.sender] = asyncio.get_running_loop().time() + _EXPIRY_S, report.demands

    def current(self) -> list[Demands]:
        now_s = asyncio.get_running_loop().time()
        self._latest = {sender: one for sender, one in self._latest.items() if one[0] > now_s}
        return [demands for _, demands in self._latest.values()]


def _has_demand(reports: Iterable[Demands]) -> bool:
    return any(demand.processes for report in reports for demand in report.values())


def _sum(reports: Sequence[Demands], keys: Iterable[tuple[str, str]]) -> Demands:
    return {key: sum((one[key] for one in reports if key in one), Demand()) for key in keys}


class NodeLoad:
    """The main process's view of the demands and the usage of the whole store."""

    def __init__(self, meters: Meters) -> None:
        self._meters = meters
        self._workers: Callable[[], Iterable[Client]] = tuple
        self._peers: Sequence[RemoteNode] = ()
        self._address = ""
        self._local, self._remote = _Reports(), _Reports()
        self._is_sending = False
        self._limit = ConcurrencyLimit()

    def serve_workers(self, router: Router, workers: Callable[[], Iterable[Client]]) -> None:
        self._workers = workers
        router.register(WORKER_DEMAND, self._exchange)
        router.register(WORKER_LANES, lambda one: self.report_lanes(one.samples, one.sender))

    def serve_peers(self, router: Router, address: str, peers: Sequence[RemoteNode]) -> None:
        self._address, self._peers = address, peers
        router.register_immediate(NODE_DEMAND, self._remote.put)
        router.register(NODE_USAGE, lambda _: self._node_usage())
        router.register(NODE_LANES, lambda one: self._limit.report(one.sender, one.samples))

    async def report_demands(self, demands: Demands) -> Demands:
        return await self._exchange(DemandReport("", demands))

    async def report_lanes(self, samples: Samples, worker: str = "") -> Limits:
        """If the other node fails or has an older release, this one adapts a limit of its own."""
        sender = f"{self._address}/{worker}"
        if lower := [
            one for one in self._peers if one.is_connected and one.address < self._address
        ]:
            with suppress(ObjstoreError):
                first = min(lower, key=lambda peer: peer.address)
                return await NODE_LANES.call(first, LanesReport(sender, samples))
        return await self._limit.report(sender, samples)

    async def usage(self) -> tuple[UsageReport, list[str]]:
        """Return the usage of the store, and the addresses of the nodes that it lacks."""
        silent: list[str] = []

        async def of_peers() -> UsageReport:
            results = await NODE_USAGE.broadcast(self._peers, None)
            silent.extend(peer.address for peer in results.errors)
            return UsageReport().merged(results.responses.values())

        return UsageReport().merged(await gather([self._node_usage(), of_peers()])), silent

    async def _node_usage(self) -> UsageReport:
        results = await WORKER_USAGE.broadcast(self._workers(), None)
        return self._meters.usage().merged(results.responses.values())

    async def _exchange(self, report: DemandReport) -> Demands:
        has_news = _has_demand(self._local.current())
        self._local.put(report)
        if self._peers and (has_news or _has_demand([report.demands])) and not self._is_sending:
            self._is_sending = True
            asyncio.get_running_loop().call_later(_COLLECT_S, self._send)
        return _sum(self._local.current() + self._remote.current(), report.demands)

    def _send(self) -> None:
        self._is_sending = False
        reports = self._local.current()
        demands = _sum(reports, {key for one in reports for key in one})
        body = NODE_DEMAND.request.encode(DemandReport(self._address, demands))
        for peer in self._peers:
            peer.send(NODE_DEMAND.name, body)
