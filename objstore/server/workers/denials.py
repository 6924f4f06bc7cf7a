"""The denial and rejection logs across processes and nodes: whichever process is queried collects the entries of all."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import Final

from objstore.iam.authorization.denials import DenialLog, Refused
from objstore.model.errors import Unavailable
from objstore.model.instant import Instant
from objstore.observability.rejections import Rejections, merged
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["gather_from_main", "gather_from_nodes", "gather_from_workers"]

REFUSED: Final = Method[None, list[Refused]]("owner.refused", 5.0)
"""Returns the denials of a worker to its main process, or those of a whole node to a peer."""
ALL_REFUSED: Final = Method[None, list[Refused]]("worker.refused", 10.0)
"""Returns the denials of all processes and nodes to a worker."""
REJECTED: Final = Method[None, Rejections]("owner.rejected", 5.0)
"""Like `REFUSED`. Only a main process needs the complete log, because it serves the admin API."""
_PEER_TIMEOUT_S: Final = 2.0


def gather_from_workers(
    router: Router, denials: DenialLog, workers: Callable[[], Iterable[Client]]
) -> None:
    """In the main process: include the workers that respond, and serve the complete log to them."""
    own_rejected = denials.rejected.gather

    async def rejected() -> Rejections:
        results = await REJECTED.broadcast(workers(), None)
        return Rejections(merged([await own_rejected(), *results.responses.values()]))

    async def gather() -> list[Refused]:
        results = await REFUSED.broadcast(workers(), None)
        return list(chain(denials.own(), *results.responses.values()))

    denials.gather, denials.rejected.gather = gather, rejected
    router.register(ALL_REFUSED, lambda _: denials.gather())  # `gather_from_nodes` replaces it


def gather_from_nodes(router: Router, denials: DenialLog, peers: Sequence[RemoteNode]) -> None:
    """In a cluster, after `gather_from_workers`: include the peers' logs, name silent peers, and serve this node's log."""
    of_node, own_rejected = denials.gather, denials.rejected.gather

    async def rejected() -> Rejections:
        results = await REJECTED.broadcast(peers, None, timeout_s=_PEER_TIMEOUT_S)
        found = merged([await own_rejected(), *results.responses.values()])
        return Rejections(found, [peer.address for peer in results.errors])

    async def gather() -> list[Refused]:
        results = await REFUSED.broadcast(peers, None, timeout_s=_PEER_TIMEOUT_S)
        blank = ("", "", "", "", None, Instant(0))
        silent = [Refused(*blank, silent_node=peer.address) for peer in results.errors]
        return list(chain(await of_node(), *results.responses.values(), silent))

    denials.gather, denials.rejected.gather = gather, rejected
    router.register(REFUSED, lambda _: of_node())
    router.register(REJECTED, lambda _: own_rejected())


def gather_from_main(router: Router, denials: DenialLog, main: Client) -> None:
    """In a worker: use the log of the main process, or the local one if it does not respond."""
    of_worker = denials.gather

    async def gather() -> list[Refused]:
        try:
            return await ALL_REFUSED.call(main, None)
        except Unavailable:
            return denials.own()

    denials.gather = gather
    router.register(REFUSED, lambda _: of_worker())
    router.register(REJECTED, lambda _: denials.rejected.gather())
