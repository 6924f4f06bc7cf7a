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
from typing import Final, NamedTuple

import msgspec

from objstore.model.errors import ObjstoreError
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.runtime.tasks import gather
from objstore.scheduling.concurrency import ConcurrencyLimit, Limits, Samples
from objstore.scheduling.limits import Demand
from objstore.scheduling.meters import Demands, Meters, RateName
from objstore.scheduling.usage import UsageReport

__all__ = ["WORKER_USAGE", "NodeLoad", "report_demands_to_main", "report_lanes_to_main"]

_DEMAND_EXPIRY_S: Final = 3.0
"""A demand counts for this long. That spans several reports, so a late one does no harm, and a dead node soon loses its share."""
_COLLECT_S: Final = 0.03
"""The delay before a node sends its demands. Its processes report at the same moment, so one message covers them all."""
_MAIN_PROCESS: Final = ""
"""The name under which the main process reports. Workers have names that are not empty."""


class DemandReport(msgspec.Struct, frozen=True):
    """The demands of one process or node, which replace its earlier ones."""

    sender: str
    demands: Demands


class LanesReport(msgspec.Struct, frozen=True):
    """The activity of the lanes of one busy process during its last tick."""

    sender: str
    samples: Samples


WORKER_LANES: Final = Method[LanesReport, Limits]("worker.lanes", 3.0)
"""A worker reports its lanes to its main process, and gets their concurrency limits."""
NODE_LANES: Final = Method[LanesReport, Limits]("load.lanes", 2.0)
"""A main process forwards such a report to the node that adapts the concurrency limit."""
WORKER_DEMAND: Final = Method[DemandReport, Demands]("worker.demand", 2.0)
"""A worker reports its demands to its main process, and gets those of the whole store."""
NODE_DEMAND: Final = Method[DemandReport, None]("load.demand", 2.0)
"""A node sends the sum of its demands to a peer, and expects no response."""
WORKER_USAGE: Final = Method[None, UsageReport]("owner.usage", 2.0)
"""The main process requests the usage of a worker."""
NODE_USAGE: Final = Method[None, UsageReport]("load.usage", 3.0)
"""A node requests the usage of all processes of a peer."""


async def report_demands_to_main(main: Client, worker_name: str, demands: Demands) -> Demands:
    """Send a worker's demands for rate limits to the main process, and return the whole store's demands for the same limits."""
    return await WORKER_DEMAND.call(main, DemandReport(worker_name, demands))


async def report_lanes_to_main(main: Client, worker_name: str, samples: Samples) -> Limits:
    """Send the activity of a worker's lanes to the main process, and return their concurrency limits: none if the call fails."""
    try:
        return await WORKER_LANES.call(main, LanesReport(worker_name, samples))
    except ObjstoreError:
        return {}


class _StoredDemands(NamedTuple):
    expires_at: float
    demands: Demands


class _LatestDemands:
    """The latest demands of each sender, until they expire."""

    def __init__(self) -> None:
        self._by_sender: dict[str, _StoredDemands] = {}

    def put(self, report: DemandReport) -> None:
        """Store a report in place of its sender's previous one."""
        expires_at = asyncio.get_running_loop().time() + _DEMAND_EXPIRY_S
        self._by_sender[report.sender] = _StoredDemands(expires_at, report.demands)

    def current(self) -> list[Demands]:
        """Drop the expired reports, and return the demands of each remaining sender."""
        now = asyncio.get_running_loop().time()
        self._by_sender = {
            sender: stored for sender, stored in self._by_sender.items() if stored.expires_at > now
        }
        return [stored.demands for stored in self._by_sender.values()]


def _uses_any_limit(demands: Demands) -> bool:
    """Return whether the demands show at least one process that uses a rate limit."""
    return any(demand.processes for demand in demands.values())


def _sum_demands(reports: Sequence[Demands], names: Iterable[RateName]) -> Demands:
    """Return the total demand of all reports for each of the named rates."""
    totals: Demands = {}
    for name in names:
        total = Demand()
        for report in reports:
            if name in report:
                total += report[name]
        totals[name] = total
    return totals


class NodeLoad:
    """The main process's view of the client load in the whole store.

    At first it covers only this process. `serve_workers` adds the node's workers, and `serve_peers` the other nodes.
    """

    def __init__(self, meters: Meters) -> None:
        self._meters = meters
        self._list_workers: Callable[[], Iterable[Client]] | None = None
        """Returns the connections to the running workers. It is None on a node without workers."""
        self._peers: Sequence[RemoteNode] = ()
        self._address = ""
        """The node's peer address. It is empty on a standalone server."""
        self._process_demands = _LatestDemands()
        """The demands of this node's processes."""
        self._peer_demands = _LatestDemands()
        self._is_send_scheduled = False
        self._concurrency_limit = ConcurrencyLimit()

    def serve_workers(self, router: Router, list_workers: Callable[[], Iterable[Client]]) -> None:
        """Handle the reports of this node's workers, and include the workers that `list_workers` returns in the usage."""
        self._list_workers = list_workers
        router.register(WORKER_DEMAND, self._exchange_demands)
        router.register(WORKER_LANES, self._handle_worker_lanes)

    def serve_peers(self, router: Router, address: str, peers: Sequence[RemoteNode]) -> None:
        """Share demands, lanes and usage with the other nodes of a cluster. `address` is this node's peer address."""
        self._address = address
        self._peers = peers
        router.register_immediate(NODE_DEMAND, self._peer_demands.put)
        router.register(NODE_USAGE, lambda _: self._node_usage())
        router.register(NODE_LANES, self._handle_peer_lanes)

    # --- rate limits

    async def report_demands(self, demands: Demands) -> Demands:
        """Record the main process's demands for rate limits, and return the whole store's demands for the same limits."""
        return await self._exchange_demands(DemandReport(_MAIN_PROCESS, demands))

    async def _exchange_demands(self, report: DemandReport) -> Demands:
        """Record the demands of one of this node's processes, and return the whole store's demands for the same limits.

        The peers get this node's new sum shortly afterwards. The result uses what they last sent, without a wait.
        """
        had_demand = any(_uses_any_limit(demands) for demands in self._process_demands.current())
        self._process_demands.put(report)
        # The peers must also learn that a demand has ended. After that, an idle node sends nothing.
        has_news = had_demand or _uses_any_limit(report.demands)
        if self._peers and has_news and not self._is_send_scheduled:
            self._is_send_scheduled = True
            asyncio.get_running_loop().call_later(_COLLECT_S, self._send_demands_to_peers)
        all_reports = self._process_demands.current() + self._peer_demands.current()
        return _sum_demands(all_reports, names=report.demands.keys())

    def _send_demands_to_peers(self) -> None:
        """Send the sum of the demands of this node's processes to every peer, without waiting for a response."""
        self._is_send_scheduled = False
        reports = self._process_demands.current()
        names: set[RateName] = set()
        for report in reports:
            names.update(report.keys())
        node_report = DemandReport(self._address, _sum_demands(reports, names))
        body = NODE_DEMAND.request.encode(node_report)
        for peer in self._peers:
            peer.send(NODE_DEMAND.name, body)

    # --- the concurrency limit

    async def report_lanes(self, samples: Samples, process_name: str = _MAIN_PROCESS) -> Limits:
        """Pass the lanes of one of this node's processes to the node that adapts the concurrency limit, and return their limits.

        If that is another node, and it fails or has an older release, this node adapts a limit of its own.
        """
        sender = f"{self._address}/{process_name}"
        adapting_peer = self._adapting_peer()
        if adapting_peer is not None:
            with suppress(ObjstoreError):
                return await NODE_LANES.call(adapting_peer, LanesReport(sender, samples))
        return await self._concurrency_limit.report(sender, samples)

    def _adapting_peer(self) -> RemoteNode | None:
        """Return the connected node with the lowest address, which adapts the concurrency limit. None means this node."""
        lower_peers = [
            peer for peer in self._peers if peer.is_connected and peer.address < self._address
        ]
        if not lower_peers:
            return None
        return min(lower_peers, key=lambda peer: peer.address)

    async def _handle_worker_lanes(self, report: LanesReport) -> Limits:
        """Return the concurrency limits for the lanes that a worker of this node reports."""
        return await self.report_lanes(report.samples, report.sender)

    async def _handle_peer_lanes(self, report: LanesReport) -> Limits:
        """Return the concurrency limits for the lanes that another node forwards, because it expects this node to adapt them."""
        return await self._concurrency_limit.report(report.sender, report.samples)

    # --- usage

    async def usage(self) -> tuple[UsageReport, list[str]]:
        """Return the recent usage of the whole store, and the addresses of the nodes that did not respond and so are left out."""
        silent_addresses: list[str] = []

        async def peers_usage() -> UsageReport:
            """Return the summed usage of the peers that respond, and add the others to `silent_addresses`."""
            results = await NODE_USAGE.broadcast(self._peers, None)
            silent_addresses.extend(peer.address for peer in results.errors)
            return UsageReport().merged(results.responses.values())

        reports = await gather([self._node_usage(), peers_usage()])
        return UsageReport().merged(reports), silent_addresses

    async def _node_usage(self) -> UsageReport:
        """Return the summed usage of this node's main process and of the workers that respond."""
        workers = () if self._list_workers is None else self._list_workers()
        results = await WORKER_USAGE.broadcast(workers, None)
        return self._meters.usage().merged(results.responses.values())
