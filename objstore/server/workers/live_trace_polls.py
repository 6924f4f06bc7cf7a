"""The live trace across processes and nodes: a poll goes from a worker to its main process, and from there to all others."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from objstore.model.errors import ObjstoreError
from objstore.observability.live_trace import Batch, LiveTrace, Poll, merged
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import gather

__all__ = ["trace_nodes", "trace_through_main", "trace_workers"]

WORKER_TRACE: Final = Method[Poll, Batch]("owner.trace", 1.5)
NODE_TRACE: Final = Method[Poll, Batch]("trace.poll", 3.0)
STORE_TRACE: Final = Method[Poll, Batch]("worker.trace", 5.0)
"""Each timeout exceeds those of the calls that its handler makes."""


def trace_workers(
    router: Router, trace: LiveTrace, workers: Callable[[], Iterable[Client]]
) -> None:
    """In the main process: include the workers, and serve their watchers."""

    async def of_node(request: Poll) -> Batch:
        serving = list(workers())
        share = request.divided(len(serving) + 1)
        results = await WORKER_TRACE.broadcast(serving, share)
        silent = {trace.node: "one of its worker processes does not respond"}
        batches = [trace.poll(share), *results.responses.values()]
        return merged([*batches, Batch(missing=silent if results.errors else {})])

    trace.gather = of_node
    router.register(STORE_TRACE, lambda request: trace.gather(request))  # noqa: PLW0108 - `trace_nodes` replaces it


def trace_nodes(router: Router, trace: LiveTrace, peers: Sequence[RemoteNode]) -> None:
    """In a cluster, after `trace_workers`: include the peers, and serve their watchers."""
    of_node = trace.gather

    async def of_peers(request: Poll) -> Batch:
        results = await NODE_TRACE.broadcast(peers, request)
        missing = {peer.address: _reason(error) for peer, error in results.errors.items()}
        return merged([*results.responses.values(), Batch(missing=missing)])

    async def of_cluster(request: Poll) -> Batch:
        share = request.divided(len(peers) + 1)
        return merged(await gather([of_node(share), of_peers(share)]))

    trace.gather = of_cluster
    router.register(NODE_TRACE, of_node)


def trace_through_main(router: Router, trace: LiveTrace, main: Client) -> None:
    """In a worker: the main process polls all processes, including this one."""
    trace.gather = lambda request: STORE_TRACE.call(main, request)
    router.register_immediate(WORKER_TRACE, trace.poll)


def _reason(error: ObjstoreError) -> str:
    if is_unknown_method(error):
        return "it runs an older release, or is still starting"
    return "it does not respond"
