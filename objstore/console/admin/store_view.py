"""What a node shows of itself in the admin API."""

from __future__ import annotations

import asyncio
from typing import Final, Literal

from objstore.cluster.control.store import ControlStore
from objstore.console.admin.inside import Inside, RemoteDirectory
from objstore.console.admin.operation import Nothing
from objstore.console.admin.store import (
    Activity,
    Cluster,
    Drive,
    HistoryAsked,
    Job,
    Point,
    RingShape,
)
from objstore.console.admin.store import History as ShownHistory
from objstore.console.principal import AdminPrincipal
from objstore.jobs.metrics_history import HOUR_S, MINUTE_S
from objstore.jobs.metrics_history import Point as Noted
from objstore.jobs.rebalance import is_in_place
from objstore.jobs.rebalance_progress import read_progress
from objstore.model.errors import ObjstoreError
from objstore.observability.metrics import Metrics
from objstore.placement import Ring
from objstore.replication.scheme import scheme_of_class
from objstore.s3.dates import iso_date
from objstore.storage import Drive as StoreDrive

__all__ = ["ActivityView", "StoreView"]

_ARCS_SHOWN: Final = 256
_REBUILDS: Final = "rebuild/"
_ANSWER_S: Final = 2.0
_NO_ROOM: Final = {"size_bytes": 0, "free_bytes": 0, "reserve_bytes": 0, "errors": 0}


class StoreView:
    """Serves it."""

    def __init__(self, inside: Inside, metrics: Metrics) -> None:
        self._inside = inside
        self._metrics = metrics

    async def cluster(self, _: AdminPrincipal, __: Nothing) -> Cluster:
        """Tell what the store is made of."""
        inside = self._inside
        scheme = scheme_of_class(inside.rings.scheme, is_reduced=inside.is_reduced)
        readiness = inside.readiness
        return Cluster(
            cluster_id=inside.sites.cluster_id,
            node_id=inside.sites.node_id,
            state=readiness.state.value,
            scheme=f"{scheme.k}+{scheme.m}",
            durable_shards_min=scheme.durable_shards_min,
            problems={**readiness.problems(), **readiness.notices()},
            drives=[*self._drives(), *await self._drives_of_others()],
            ring=_shape(inside.rings.current),
        )

    def _drives(self) -> list[Drive]:
        """Return the drives with the room that they had when they were asked last."""
        names = ("size_bytes", "free_bytes", "reserve_bytes", "errors")
        room = {name: self._metrics.value(f"objstore_drive_{name}") for name in names}
        sites = self._inside.sites
        found = [(site.slot, site.path, site.drive is not None, site.cause) for site in sites.sites]
        found += [
            (slot, path, False, sites.away.get(path, "")) for slot, path in sites.unnamed.items()
        ]
        return [
            Drive(
                slot=slot,
                directory=path,
                is_up=is_up,
                cause=cause,
                node="",
                **{name: int(values.get(slot, 0)) for name, values in room.items()},
            )
            for slot, path, is_up, cause in found
        ]

    async def _drives_of_others(self) -> list[Drive]:
        """Return the drives of other nodes, each with the address of its node."""
        drives, sites = self._inside.drives, self._inside.remote_directories()
        return list(await asyncio.gather(*(_far_drive(drives[site.slot], site) for site in sites)))


class ActivityView:
    """Serves what is under way in the whole store, and what this node did."""

    def __init__(self, inside: Inside, control: ControlStore) -> None:
        self._inside = inside
        self._control = control

    async def activity(self, _asker: AdminPrincipal, _: Nothing) -> Activity:
        """Tell what is under way."""
        figures = await self._inside.count_jobs()
        rebuilds = await self._control.list(_REBUILDS)
        return Activity(
            [
                _waiting("repair", figures.repairs),
                Job(
                    "rebuild",
                    is_running=bool(rebuilds),
                    left=figures.rebuild_left if rebuilds else 0,
                    done=figures.rebuilt,
                    ended=None,
                ),
                await self._move(),
                Job(
                    "sweep",
                    is_running=figures.is_sweeping,
                    left=None,
                    done=figures.swept,
                    ended=iso_date(figures.sweep_ended) if figures.sweep_ended else None,
                ),
                _waiting("garbage", figures.garbage),
            ],
            silent=list(figures.silent),
        )

    async def _move(self) -> Job:
        """Return how far data is on its way to where new data is put."""
        version = self._inside.rings.version
        if await is_in_place(self._control, version):
            return Job("move", is_running=False, left=0, done=None, ended=None)
        move = await read_progress(self._control)
        if move is None or move.ring_version != version:
            return Job("move", is_running=True, left=None, done=None, ended=None)
        left = move.partitions - move.partitions_done
        return Job(
            "move", is_running=True, left=left or None, done=move.partitions_done, ended=None
        )

    async def history(self, _: AdminPrincipal, asked: HistoryAsked) -> ShownHistory:
        """Return what was noted."""
        history = self._inside.history
        await history.load()
        points = {
            "hour": list(history.minutes)[-HOUR_S // MINUTE_S :],
            "day": list(history.minutes),
            "month": list(history.hours),
        }[asked.span]
        step_s = HOUR_S if asked.span == "month" else MINUTE_S
        shown = list(map(_shown, points))
        return ShownHistory(step_s, iso_date(history.since), shown, self._inside.address)


def _waiting(name: Literal["repair", "garbage"], left: int) -> Job:
    return Job(name, is_running=left > 0, left=left, done=None, ended=None)


def _shape(ring: Ring) -> RingShape:
    rows = ring.rows()
    step = max(1, len(rows) // _ARCS_SHOWN)
    return RingShape(
        version=ring.version,
        partitions=ring.partitions_count,
        width=ring.width,
        homes=[list(row) for row in rows[::step]],
        slots=[member.drive for member in ring.members],
    )


def _shown(point: Noted) -> Point:
    return Point(
        iso_date(point.at),
        *point.done,
        used_bytes=point.used_bytes,
        free_bytes=point.free_bytes,
    )


async def _far_drive(drive: StoreDrive, site: RemoteDirectory) -> Drive:
    """Ask a drive of another node for its room; one that does not answer is away."""
    node = site.directory.partition(" ")[0]
    try:
        async with asyncio.timeout(_ANSWER_S):
            usage = await drive.usage()
    except (ObjstoreError, TimeoutError) as error:
        cause = site.cause or getattr(error, "message", "") or "no answer"
        return Drive(site.slot, site.directory, is_up=False, cause=cause, node=node, **_NO_ROOM)
    return Drive(
        site.slot,
        site.directory,
        is_up=True,
        cause="",
        size_bytes=usage.total_bytes,
        free_bytes=usage.free_bytes,
        reserve_bytes=usage.reserve_bytes,
        errors=usage.errors_count,
        node=node,
    )
