"""The request path of a process: data store and gateway. The main process and its workers build it with the same code."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from objstore.cluster.control.lease import Lease, serving_check
from objstore.cluster.control.propagating_store import Propagate, PropagatingStore
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate, mirrored_level
from objstore.config.root_keys import RootKeys
from objstore.config.settings import Settings
from objstore.drive_management.write_fence import write_fence
from objstore.metadata.catalog import Catalog
from objstore.model.errors import ObjstoreError
from objstore.model.features import DATA_GOALS, LINKED_DATA, Feature
from objstore.model.instant import Clock
from objstore.model.names import DriveId
from objstore.model.trusted_time import ReadTrustedTime
from objstore.observability.metrics import Gauge, Metrics
from objstore.observability.readiness import Readiness
from objstore.replication.block_writer import WriteTimes
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import DamageReport, Drives
from objstore.replication.store import DataStore
from objstore.runtime import timeouts
from objstore.runtime.tasks import FEW_RESTARTS, SUPERVISOR, Loop, supervised
from objstore.server.gateway.build import Gateway, GatewayParts, open_gateway
from objstore.server.recorded_settings import missing_key_protection
from objstore.service.object_data.lost_data import LostData
from objstore.service.ports import Ids
from objstore.service.quotas.writes_in_flight import InFlight

__all__ = [
    "Mode",
    "Process",
    "RequestPath",
    "Stores",
    "new_ids",
    "open_request_path",
]

_LEVEL_S: Final = 1.0


class Mode(Enum):
    """The purpose for which a process opens a store."""

    SERVER = auto()
    OFFLINE_WRITE = auto()
    """An admin command that changes a stopped store."""
    OFFLINE_READ = auto()
    """A reading command or dry run on a stopped store."""


class Process(NamedTuple):
    """What every component of a process needs while it opens."""

    stack: AsyncExitStack
    """Closes the components in the reverse order of their opening."""
    clock: Clock
    metrics: Metrics
    readiness: Readiness
    mode: Mode = Mode.SERVER

    async def start(self, *loops: Loop, is_vital: bool = False) -> None:
        """Supervise loops until the stack closes. A vital loop that keeps failing stops the process."""
        limit = FEW_RESTARTS if is_vital else None
        await self.stack.enter_async_context(supervised(*loops, restarts_max=limit))

    def supervise_tasks(self) -> None:
        """Report the failures of the tasks that start before the stack closes to this process's readiness and metrics."""
        tasks = self.readiness.tasks
        self.stack.callback(SUPERVISOR.reset, SUPERVISOR.set(tasks))
        meaning = "Failures of the background task."
        tasks.failures = self.metrics.counter(
            "objstore_task_failures", meaning, label="name", values=()
        )
        meaning = "Background tasks that keep failing."
        self.metrics.add(Gauge("objstore_tasks_failing", meaning, lambda: len(tasks.failing)))


@dataclass(kw_only=True)
class Stores:
    """The open stores below a gateway."""

    settings: Settings
    control: ControlStore
    catalog: Catalog
    drives: Drives
    """The drives of all nodes."""
    rings: DataRings
    root_keys: RootKeys
    distance: Callable[[DriveId], int] | None = None
    """Ranks drives for reads, if some are remote."""
    lease: Lease | None
    """The serving lease of a cluster node. None on a standalone server."""
    writes: InFlight
    """The writes that count against quotas. A worker has a proxy for the main process."""


class RequestPath(NamedTuple):
    """The result of `open_request_path`."""

    data: DataStore
    parts: GatewayParts
    gateway: Gateway
    control: PropagatingStore
    readiness: Readiness


async def new_ids(directories: Sequence[Path], clock: Clock) -> Ids:
    """Return a source of IDs that are newer than the write fence of these directories."""
    return Ids(os.urandom, floor=await asyncio.to_thread(write_fence, directories, clock.now()))


async def open_request_path(  # noqa: PLR0913 - its dependencies
    process: Process,
    stores: Stores,
    *,
    ids: Ids,
    on_damage: DamageReport,
    cluster_id: str,
    host_id: bytes,
    trusted_time: ReadTrustedTime,
    propagate: Propagate,
) -> RequestPath:
    """Return when the gateway has loaded its users and can serve."""
    control, kms = PropagatingStore(stores.control, propagate), stores.settings.kms
    is_offline = process.mode is not Mode.SERVER
    lost_data = LostData(control)
    data = DataStore(
        stores.drives,
        stores.rings,
        on_damage=on_damage,
        block_bytes=stores.settings.storage.block_bytes,
        times=WriteTimes().with_spin_up(timeouts.current.spin_up_s),
        distance=stores.distance,
        cluster_id=cluster_id,
        has_links=partial(_is_available, stores.control, LINKED_DATA),
        has_marks=partial(_is_available, stores.control, DATA_GOALS),
        on_loss=lost_data.mark,
    )
    await process.stack.enter_async_context(data)
    parts = GatewayParts(
        settings=stores.settings,
        control=control,
        ensure_current=serving_check(stores.control, stores.lease),
        catalog=stores.catalog,
        data=data,
        writes=stores.writes,
        ids=ids,
        clock=process.clock,
        trusted_time=trusted_time,
        root_keys=stores.root_keys,
        metrics=process.metrics,
        host_id=host_id,
        lost_data=lost_data,
        has_auto_encryption=await _auto_encryption(process, stores),
        key_creation_error=await missing_key_protection(stores.control, kms) if is_offline else "",
        is_offline=is_offline,
    )
    gateway = process.stack.enter_context(open_gateway(parts))
    process.readiness.on_drain(gateway.pipeline.drain)
    process.readiness.on_drain(gateway.services.feed.begin_drain)
    await process.start(process.metrics.sample_loop_lag, stores.rings.follow)
    await process.start(partial(gateway.scheduler.meters.follow_buckets, gateway.registry.find))
    await process.start(gateway.directory.follow, is_vital=True)
    await gateway.directory.loaded()
    if not is_offline:
        await process.start(lost_data.save_remaining)
    if recorder := gateway.pipeline.recorder:
        await process.stack.enter_async_context(recorder.buffer.delivering())
    return RequestPath(data, parts, gateway, control, process.readiness)


async def _is_available(control: ControlStore, feature: Feature) -> bool:
    with suppress(ObjstoreError, TimeoutError):
        async with asyncio.timeout(_LEVEL_S):
            is_known = await mirrored_level(control) >= feature.level
            return is_known or await FeatureGate(control).is_available(feature)
    return False


async def _auto_encryption(process: Process, stores: Stores) -> Callable[[], bool]:
    if (is_set := stores.settings.kms.auto_encryption) or not stores.settings.cluster.join:
        return lambda: is_set
    from objstore.node_management.joining.auto_encryption import AutoEncryptionWatch  # noqa: PLC0415 - only clusters need it

    watch = AutoEncryptionWatch(stores.control)
    await process.start(watch.follow, is_vital=True)
    await watch.loaded()
    return watch.is_on
