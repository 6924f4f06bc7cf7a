"""Contention: whether clients need the capacity that background work is using, in any process of any node.

It is measured with the counters of the request schedulers. Waiting for a slow client counts for nothing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from time import monotonic
from typing import Final, NamedTuple, Protocol

from objstore.model.errors import ObjstoreError
from objstore.rpc.client import Client, RemoteNode
from objstore.rpc.method import Method, SizedMethod
from objstore.rpc.router import Router
from objstore.runtime.tasks import gather

__all__ = ["IS_BUSY", "LOAD", "Contention", "Load"]

_WINDOW_S: Final = 1.0
"""The load is averaged over at least this time, which includes the steps and the pauses of background work."""


class _Counters(Protocol):
    waited_s: float
    charged_s: float

    @property
    def busy_s(self) -> float: ...


class Load(NamedTuple):
    """The cumulative counters of one process's scheduler."""

    busy_s: float
    waited_s: float
    charged_s: float

    @classmethod
    def of(cls, scheduler: _Counters) -> Load:
        return cls(scheduler.busy_s, scheduler.waited_s, scheduler.charged_s)


_CONTENDED: Final = Load(busy_s=0.95, waited_s=1.0, charged_s=0.2)
"""The growth per second at which any one counter means contention.

Background work can stretch a few requests until one is always in service. A short pause then brings `busy_s`
below its limit, whereas clients that saturate any resource keep it above.
"""

LOAD: Final = Method[None, Load]("owner.load", 1.0)
"""The main process calls a worker."""
IS_BUSY: Final = SizedMethod[None, bool]("scrub.is_busy", 2.0)
"""Returns whether the node has contention. Up to release 0.3.0, any client activity counts."""


class Contention:
    """Measures this node on demand, and asks the others. A process that is connected but does not respond counts as contended."""

    def __init__(
        self,
        scheduler: _Counters,
        workers: Callable[[], Iterable[Client]] | None = None,
        peers: Sequence[RemoteNode] = (),
    ) -> None:
        """`workers` returns the worker processes that serve requests. It is None on a node that runs as one process."""
        self._scheduler = scheduler
        self._workers = workers
        self._peers = peers
        self._samples: deque[tuple[float, dict[Client | None, Load]]] = deque()

    def register(self, router: Router) -> None:
        router.register(IS_BUSY, self._is_local)

    async def exists(self) -> bool:
        """Return whether any node has contention."""
        remote = [_is_remote(peer) for peer in self._peers if peer.is_connected]
        return any(await gather([self._is_local(), *remote]))

    async def _is_local(self, _request: None = None) -> bool:
        workers = () if self._workers is None else self._workers()
        responses, errors = await LOAD.broadcast(workers, None)
        loads: dict[Client | None, Load] = {None: Load.of(self._scheduler)}
        loads.update(responses.items())
        samples, now_s = self._samples, monotonic()
        samples.append((now_s, loads))
        while len(samples) > 1 and now_s - samples[1][0] >= _WINDOW_S:
            samples.popleft()
        since_s, before = samples[0]
        return bool(errors) or any(
            new - old > limit * max(now_s - since_s, _WINDOW_S)
            for process in loads.keys() & before.keys()
            for new, old, limit in zip(loads[process], before[process], _CONTENDED, strict=True)
        )


async def _is_remote(peer: RemoteNode) -> bool:
    try:
        return await IS_BUSY.call(peer, None, framed_bytes_max=0)
    except ObjstoreError:
        return peer.is_connected
