"""The construction of a node's rebuild and rebalance jobs, with their RPC methods and metrics."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from objstore.integrity.scrub.service import Scrub
from objstore.jobs.heal_progress import HealProgress
from objstore.jobs.healing.engine import HealingJob, HealingNodes
from objstore.jobs.healing.rebalance import Rebalancer
from objstore.jobs.healing.rebalance_progress import read_throttle
from objstore.jobs.healing.rebuild import Rebuilder
from objstore.model.names import DriveId
from objstore.observability.metrics import Gauge
from objstore.placement import active_drives
from objstore.server.backends.interface import Backend
from objstore.server.request_path import RequestPath

if TYPE_CHECKING:
    from objstore.drive_management.remote_drives import ClusterDrives

__all__ = ["healing_jobs"]


def healing_jobs(backend: Backend, path: RequestPath, scrub: Scrub) -> tuple[Rebuilder, Rebalancer]:
    """The scrub keeps the list of unrecoverable objects."""
    control, catalog, peers = backend.control, backend.job_catalog, backend.peers
    repairer = scrub.parts.repairer

    async def read_pace() -> tuple[int, bool]:
        return await read_throttle(control), await scrub.parts.is_contended()

    repairer.heal_throttle.read = read_pace
    node_of = None if peers is None else cast("ClusterDrives", backend.drives).node_of
    nodes = HealingNodes(repairer.heal_throttle, node_of, scrub.parts.scratch_drives)
    rebuilder = Rebuilder(control, catalog, path.data, scrub.report_loss, nodes=nodes)

    def directory_of(slot: DriveId) -> str:
        return next((one.name for one in backend.inventory.all() if one.slot == slot), slot)

    def failed_drives() -> list[str]:
        receivers = active_drives(backend.rings.current.members)
        drives = backend.inventory.all()
        return [one.name for one in drives if one.has_failed and one.slot in receivers]

    rebalancer = Rebalancer(
        control,
        catalog,
        path.data,
        lambda: backend.rings.version,
        path.parts.ids,
        path.parts.clock,
        guard=repairer.guard,
        node=backend.directories.node_id,
        late_writes_s=backend.settings.storage.sweep_age_s,
        is_standalone=peers is None,
        on_loss=scrub.report_loss,
        nodes=nodes,
        directory_of=directory_of,
        failed_drives=failed_drives,
    )

    if peers is not None:
        rebuilder.register(peers.router)
        rebalancer.register(peers.router)
    path.parts.metrics.add(*_progress_gauges((rebuilder, rebalancer), backend.is_coordinator))
    path.parts.metrics.add(
        Gauge(
            "objstore_rebalance_missing_bytes",
            "The free space that drives lack for the rebalance to continue. Only the coordinator reports it.",
            lambda: sum(rebalancer.progress.missing_bytes.values()) * backend.is_coordinator(),
        )
    )
    return rebuilder, rebalancer


def _progress_gauges(
    jobs: Sequence[HealingJob], is_coordinator: Callable[[], bool]
) -> Iterator[Gauge]:
    def read(value: Callable[[HealProgress], float]) -> dict[str, float]:
        running = {job.name: job.saved_progress if is_coordinator() else None for job in jobs}
        return {name: 0 if one is None else value(one) for name, one in running.items()}

    rows: dict[str, tuple[str, Callable[[HealProgress], float]]] = {
        "extents": ("Objects and parts", lambda progress: progress.extents_left),
        "bytes": ("Object bytes", lambda progress: progress.bytes_left),
        "seconds": (
            "Estimated seconds, or -1 if unknown,",
            lambda progress: -1 if progress.left_s is None else progress.left_s,
        ),
    }
    for unit, (what, value) in rows.items():
        meaning = (
            f"{what} that the rebuild or the rebalance has left. Only the coordinator reports them."
        )
        yield Gauge(f"objstore_healing_left_{unit}", meaning, partial(read, value), label="name")
