"""The background jobs of a node, by what they do: whoever shows them asks each for its own figures."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

import msgspec
from msgspec import Struct

from objstore.cluster.control.store import ControlStore
from objstore.config.settings import StorageSettings
from objstore.jobs.maintenance import GarbageCollector, Job, Repairer, TrashPurger
from objstore.jobs.rebalance import MovableCatalog, Rebalancer
from objstore.jobs.rebuild import ExtentWalk, Rebuilder
from objstore.jobs.sweep import Places, Sweeper, SweepSettings
from objstore.metadata.catalog import ANY_TIME_MS, Catalog
from objstore.model.instant import Clock, Instant
from objstore.model.names import NodeId
from objstore.observability.metrics import Metrics
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import Drives
from objstore.replication.store import DataStore
from objstore.service.ports import Ids

__all__ = ["JobCatalog", "JobFigures", "JobParts", "NodeJobs", "make_jobs"]

_COUNTED_MAX: Final = 1000


class JobFigures(msgspec.Struct, frozen=True, kw_only=True):
    """What jobs have to do and have done: of one node, or of several that share them."""

    repairs: int = 0
    """Extents that wait, counted up to 1,000; so is garbage."""
    garbage: int = 0
    rebuild_left: int = 0
    """Partitions."""
    rebuilt: int = 0
    """Blocks."""
    is_sweeping: bool = False
    swept: int = 0
    """Files looked at."""
    sweep_ended: Instant = Instant(0)
    silent: tuple[str, ...] = ()
    """Addresses of nodes that did not answer."""

    @classmethod
    def together(cls, figures: Sequence[JobFigures]) -> JobFigures:
        """Return those of several nodes as one; what one does for all, the others have zeros for."""
        return cls(
            repairs=min(_COUNTED_MAX, sum(one.repairs for one in figures)),
            garbage=min(_COUNTED_MAX, sum(one.garbage for one in figures)),
            rebuild_left=max(one.rebuild_left for one in figures),
            rebuilt=max(one.rebuilt for one in figures),
            is_sweeping=any(one.is_sweeping for one in figures),
            swept=max(one.swept for one in figures),
            sweep_ended=max(one.sweep_ended for one in figures),
            silent=tuple(address for one in figures for address in one.silent),
        )


class JobCatalog(Catalog, ExtentWalk, MovableCatalog, Protocol):
    """A catalogue whose records can be walked, where that is done."""


class JobParts(Struct, frozen=True, kw_only=True):
    """What they work on."""

    control: ControlStore
    catalog: JobCatalog
    data: DataStore
    rings: DataRings
    drives: Drives
    """Those of all nodes."""
    own_drives: Drives
    repairer: Repairer
    """It exists before the others: readers report to it."""
    ids: Ids
    clock: Clock
    node: NodeId


class NodeJobs(Struct, frozen=True):
    """All of them."""

    sweeper: Sweeper
    collector: GarbageCollector
    purger: TrashPurger
    repairer: Repairer
    rebuilder: Rebuilder
    mover: Rebalancer
    others: tuple[Job, ...] = ()
    """Those that look after the files of the catalogue."""

    def all(self) -> tuple[Job, ...]:
        """Return them in the order in which they begin."""
        return (
            self.sweeper,
            self.collector,
            self.purger,
            self.repairer,
            self.rebuilder,
            self.mover,
            *self.others,
        )

    async def count(
        self, catalog: Catalog, is_on_duty: Callable[[], bool] = lambda: True
    ) -> JobFigures:
        """Return their figures; a node that is not on duty leaves sweeps and rebuilds to another one."""
        waiting = JobFigures(
            repairs=len(await catalog.repairs(limit=_COUNTED_MAX)),
            garbage=len(await catalog.garbage(before_ms=ANY_TIME_MS, limit=_COUNTED_MAX)),
        )
        if not is_on_duty():
            return waiting
        return msgspec.structs.replace(
            waiting,
            rebuild_left=self.rebuilder.partitions_left,
            rebuilt=self.rebuilder.blocks_done,
            is_sweeping=self.sweeper.is_running,
            swept=self.sweeper.report.scanned,
            sweep_ended=self.sweeper.ended_at,
        )

    def show(self, metrics: Metrics) -> None:
        """Let be seen when the last sweep ended, how far the present one is, what was found, and what was moved."""
        sweeper = self.sweeper
        metrics.show("objstore_sweep_ended_seconds", lambda: sweeper.ended_at / 1000)
        metrics.show("objstore_sweep_scanned_files", lambda: sweeper.report.scanned)
        metrics.show("objstore_sweep_trashed_bytes", lambda: sweeper.trashed_bytes)
        metrics.show("objstore_data_in_place", lambda: float(self._is_in_place(metrics)))
        metrics.show("objstore_data_moved_bytes", lambda: self.mover.moved_bytes)

    def _is_in_place(self, metrics: Metrics) -> bool:
        """Tell whether all is as safe as what is new: the catalogue has to move, too."""
        return self.mover.is_done and not metrics.number("objstore_metadata_partitions_to_align")


def make_jobs(
    parts: JobParts,
    storage: StorageSettings,
    *,
    begun_at: Instant,
    others: tuple[Job, ...] = (),
    judges_copies: bool = True,
) -> NodeJobs:
    """Make them; no write of before `begun_at` is under way any more. `judges_copies` as in `SweepSettings`."""
    catalog, data, ids, clock = parts.catalog, parts.data, parts.ids, parts.clock
    guard = parts.repairer.guard
    return NodeJobs(
        sweeper=Sweeper(
            catalog,
            Places(parts.drives, parts.rings),
            ids,
            clock,
            settings=SweepSettings(
                age_s=storage.sweep_age_s,
                every_s=storage.sweep_every_s,
                begun_at=begun_at,
                judges_copies=judges_copies,
            ),
            guard=guard,
        ),
        collector=GarbageCollector(catalog, data, ids, clock),
        purger=TrashPurger(parts.own_drives.values(), clock, retention_s=storage.trash_retention_s),
        repairer=parts.repairer,
        rebuilder=Rebuilder(parts.control, catalog, data, parts.rings),
        mover=Rebalancer(
            parts.control,
            catalog,
            data,
            lambda: parts.rings.version,
            ids,
            clock,
            guard=guard,
            node=parts.node,
            late_writes_s=0.0 if begun_at else storage.sweep_age_s,
        ),
        others=others,
    )
