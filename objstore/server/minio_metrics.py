"""MinIO's metrics paths in the main process: the series that common alerts use. `ScrapeGate` has authorized the request."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from math import inf
from typing import Any, Final

from objstore.api.app import Asgi
from objstore.api.respond import send_reply
from objstore.cluster.drive_capacities import read_drive_counts, sum_filesystems
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import ObjstoreError
from objstore.model.objects import Usage
from objstore.observability.minio_series import Sample, exposition, request_samples
from objstore.replication.placement_report import ring_capacity
from objstore.rpc.method import Method
from objstore.s3.reply import Reply
from objstore.server.backends.interface import Backend
from objstore.server.request_path import RequestPath

__all__ = ["MinioMetrics"]

_TIMEOUT_S: Final = 5.0
"""For each source. They are read concurrently, and Prometheus waits for 10 seconds."""
_REFRESH_S: Final = 10.0
_NODE_SAMPLES: Final = Method[None, list[Sample]]("node.minio_metrics", _TIMEOUT_S)
_HEADERS: Final = [(b"Content-Type", b"text/plain; version=0.0.4"), (b"Cache-Control", b"no-store")]


class MinioMetrics:
    """An ASGI application in front of the other endpoints. A source that fails costs only its own series."""

    def __init__(
        self,
        backend: Backend,
        path: RequestPath,
        others: Asgi,
        gather: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0),
    ) -> None:
        """`gather` collects the counters of the workers."""
        self._gather = gather
        self._others = others
        self._backend = backend
        self._path = path
        self._server = backend.peers.address if backend.peers else backend.settings.listen.address
        self._refreshing = asyncio.Lock()
        self._refreshed_s = -inf
        self._is_writable = False
        self._drive_counts: dict[str, int] = {}
        self._usage: dict[str, Usage | None] | None = None
        """By bucket, in the order of their last reading."""
        if backend.peers is not None:
            backend.peers.router.register(_NODE_SAMPLES, lambda _: self._node())

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        path, peers = scope["path"], self._backend.peers
        if not path.startswith("/minio/"):
            await self._others(scope, receive, send)
            return
        others = peers.others if peers and path.endswith(("metrics/cluster", "/resource")) else ()
        own, remote, _ = await asyncio.gather(
            self._node(), _NODE_SAMPLES.broadcast(others, None), self._refresh()
        )
        store = [*own, *self._store(), *self._buckets()]
        servers = {self._server: store} | {n.address: s for n, s in remote.responses.items()}
        reply = Reply(200, [*_HEADERS], exposition(path, servers))
        await send_reply(send, reply, [], is_head=scope["method"] == "HEAD")

    async def _node(self) -> list[Sample]:
        await _attempt(self._gather())
        samples = request_samples(self._path.parts.metrics.operations())
        usages = self._backend.inventory.usages
        for drive in self._backend.inventory.counted(is_local=True):
            if not drive.cause and (usage := usages.get(drive.slot)) and usage.total_bytes:
                total, free = usage.total_bytes, usage.free_bytes
                values = {"total": total, "free": free, "used": total - free}
                samples += [(f"node_drive_{k}_bytes", drive.path, v) for k, v in values.items()]
        return samples

    def _store(self) -> Iterator[Sample]:
        backend, counts = self._backend, self._drive_counts
        drives, usages = backend.inventory.counted(), backend.inventory.usages
        online = [one.slot for one in drives if not one.cause]
        states = [view.state for view in backend.peers.views()] if backend.peers else ["self"]
        nodes_online = sum(state in {"self", "alive", "suspect"} for state in states)
        yield "cluster_health_status", "", int(self._is_writable)
        yield "cluster_nodes_online_total", "", nodes_online
        yield "cluster_nodes_offline_total", "", len(states) - nodes_online
        yield "cluster_drive_total", "", len(drives)
        yield "cluster_drive_online_total", "", len(online)
        yield "cluster_drive_offline_total", "", len(drives) - len(online)
        scheme = backend.rings.schemes.of_class(is_reduced=backend.settings.s3.is_reduced)
        data = (slot for slot in online if not is_catalog_drive(slot))
        measured = {s: usages[s] for s in data if s in usages and usages[s].total_bytes}
        for kind in ("total", "free") if measured else ():
            raw: dict[str, int] = {
                slot: getattr(one, f"{kind}_bytes") for slot, one in measured.items()
            }
            net = {
                s: max(1, (raw[s] - usages[s].reserve_bytes) // counts.get(s, 1)) for s in measured
            }
            exact = ring_capacity(backend.rings.current, net, scheme)  # None with an offline drive
            usable = exact.usable_bytes if exact else sum(net.values()) * scheme.k // scheme.width
            yield f"cluster_capacity_raw_{kind}_bytes", "", sum_filesystems(raw, counts)
            yield f"cluster_capacity_usable_{kind}_bytes", "", usable

    def _buckets(self) -> Iterator[Sample]:
        if self._usage is None:
            return
        known = {name: usage for name, usage in self._usage.items() if usage is not None}
        yield "cluster_bucket_total", "", len(self._usage)
        for name, usage in known.items():
            yield "bucket_usage_total_bytes", name, usage.size_bytes
            yield "bucket_usage_object_total", name, usage.objects
        if len(known) == len(self._usage):
            yield "cluster_usage_total_bytes", "", sum(one.size_bytes for one in known.values())
            yield "cluster_usage_object_total", "", sum(one.objects for one in known.values())

    async def _refresh(self) -> None:
        """Read the costly sources, but not for every scrape: the paths can be public."""
        now_s = self._path.parts.clock.monotonic_s
        async with self._refreshing:
            if now_s() >= self._refreshed_s + _REFRESH_S:
                report, counts, _ = await asyncio.gather(
                    _attempt(self._backend.tolerance_handler().report(only_drives=True)),
                    _attempt(read_drive_counts(self._backend.control)),
                    _attempt(self._read_usage()),
                )
                self._is_writable = report is not None and report.writes.drives.count >= 0
                self._drive_counts, self._refreshed_s = counts or self._drive_counts, now_s()

    async def _read_usage(self) -> None:
        """After a timeout, the next call continues with the following bucket."""
        buckets = {str(one.name): one async for one in self._path.gateway.registry.scan()}
        kept = {name: one for name, one in (self._usage or {}).items() if name in buckets}
        usage = self._usage = dict.fromkeys(buckets.keys() - kept) | kept
        for name in list(usage):
            usage[name] = usage.pop(name)
            with suppress(ObjstoreError):
                usage[name] = await self._backend.catalog.usage(buckets[name])
            await asyncio.sleep(0)


async def _attempt(source: Awaitable[Any]) -> Any:
    with suppress(ObjstoreError, TimeoutError):
        async with asyncio.timeout(_TIMEOUT_S):
            return await source
