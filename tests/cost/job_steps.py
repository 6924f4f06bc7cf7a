"""Gives every job of a filled store something to do, and measures its first steps."""

from __future__ import annotations

import asyncio

from objstore.jobs.healing.rebuild import mark_for_rebuild
from objstore.jobs.job import Job, JobState
from objstore.jobs.security.rewrap import start_rewrap
from objstore.metadata.state_machine.commands import DropSnapshot
from objstore.node_management.local.drive_rollback import RollbackCheck
from objstore.operating_system.clock import SystemClock
from objstore.service.object_data.lost_data import LostData
from tests.cost.filled_store import FilledStore
from tests.cost.meter import Meter
from tests.model.clock import DAY, iso_time

_PAUSES = {"changes": 1, "scrubber": 12, "lifecycle": 24, "mover": 100, "rollback-check": 10_000}
"""By default, a job is cancelled at its 8th pause. After its first, `changes` would run its consumers at their own pace."""
_INVENTORY = (
    "<InventoryConfiguration><Id>all</Id><IsEnabled>true</IsEnabled>"
    "<Destination><S3BucketDestination><Bucket>arn:aws:s3:::reports</Bucket><Format>CSV</Format>"
    "</S3BucketDestination></Destination><Schedule><Frequency>Daily</Frequency></Schedule>"
    "<IncludedObjectVersions>All</IncludedObjectVersions><OptionalFields><Field>Size</Field>"
    "<Field>ReplicationStatus</Field><Field>LifecycleExpirationDate</Field></OptionalFields></InventoryConfiguration>"
)


def measure_jobs(meter: Meter, store: FilledStore) -> None:
    jobs = {job.name: job for job in store.jobs}
    lifecycle = jobs.pop("lifecycle")
    backend = store.backend
    backend.directories.was_interrupted = True
    parts = backend.control, backend.catalog, backend.drives, backend.rings, backend.directories
    _measure(meter, store, RollbackCheck(*parts), "")
    _request_work(store)
    for job in jobs.values():
        _measure(meter, store, job, "")
    store.set_lifecycle("versioned", 1)
    _measure(meter, store, lifecycle, "after a change of rules")
    store.clock.advance(4 * DAY)
    store.run(jobs["clock-guard"].work())
    _measure(meter, store, lifecycle, "with due actions")


def _request_work(store: FilledStore) -> None:
    control = store.backend.control
    store.s3("PUT", "/versioned", _INVENTORY, inventory="", id="all")
    store.admin("POST", "restores", bucket="versioned", at=iso_time(store.empty_at), dry_run=True)
    store.admin("POST", "restores", bucket="plain", snapshot="first", dry_run=True)
    (_, first), *_ = store.run(store.catalog.snapshots(store.bucket("versioned")))
    store.submit([store.kit("versioned").make(DropSnapshot, snapshot=first.id)])
    store.admin("POST", "scrub", action="start")
    store.run(LostData(control).mark(bytes(16)))
    store.run(start_rewrap(control))
    store.admin("PUT", "compression/bucket", bucket="versioned", mode="on")
    store.admin("POST", "compression/job", bucket="versioned")
    store.run(mark_for_rebuild(control, next(iter(store.backend.drives))))
    store.patch.setattr(
        "objstore.jobs.healing.rebalance.is_balanced", lambda *_: asyncio.to_thread(bool)
    )
    monotonic_s = SystemClock.monotonic_s
    store.patch.setattr(SystemClock, "monotonic_s", lambda clock: monotonic_s(clock) + 86_400)
    store.clock.advance(3_600_000)


def _measure(meter: Meter, store: FilledStore, job: Job, case: str) -> None:
    async def work() -> None:
        while await job.work() is JobState.BUSY:  # noqa: ASYNC110 - as the runner does
            await asyncio.sleep(0)

    store.run(meter.run(f"job {job.name} status {case}", job.status))
    store.run(meter.run(f"job {job.name} {case}", work, _PAUSES.get(job.name, 8)))
