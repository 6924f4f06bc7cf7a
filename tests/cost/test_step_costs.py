"""The cost of one step does not depend on the size of the store.

The same commands, queries and jobs run on a small and a large store. A step is a statement, a command, or the reads between two
pauses. Exercise a new statement, command, query or job in `catalog_calls`, `job_steps` or `replica_steps`, or list it in
`exceptions`. If its batch is larger than the small store, add its limit to `BATCH_LIMITS`.
"""

from __future__ import annotations

import importlib
import re
import sys
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path
from typing import get_args

import pytest

import objstore
from objstore.jobs.cleanup.sweep import SweepSettings
from objstore.jobs.job import Job
from objstore.metadata.routing import RoutedCatalog
from objstore.metadata.state_machine.commands import AnyCommand
from tests.cost import catalog_calls, job_steps, replica_steps
from tests.cost.exceptions import JOBS_WITHOUT_ROWS, MAY_GROW, NOT_RUN
from tests.cost.filled_store import FilledStore
from tests.cost.meter import Meter
from tests.cost.sql_sites import sql_sites
from tests.kit.fakes.cold_cache import ColdCache

pytestmark = pytest.mark.system

SMALL, LARGE = 300, 900
GROWTH_MAX = 1.5
"""A scan grows threefold."""
SLACK_STEPS = 50
_KNOWN_SCAN = "AS counted FROM shards"
BATCH_LIMITS = {
    "objstore.integrity.scrub.rows._ROWS_MAX": 40,
    "objstore.jobs.buckets.compress.SAVE_S": 0.0,
    "objstore.jobs.buckets.compress.PAGE_VERSIONS": 100,
    "objstore.jobs.job.COUNTED_MAX": 100,
    "objstore.jobs.healing.partition_walk.SLICE_ROWS": 50,
    "objstore.jobs.buckets.pitr.STEP_S": 0.0,
    "objstore.jobs.security.rewrap.PAGE_ITEMS": 100,
    "objstore.metadata.listing._REACH_MAX": 100,
    "objstore.metadata.sqlite.list_cursor.SCANS_PER_TURN": 1,
    "objstore.metadata.replicas.log.LOADED_BYTES": 10_000,
    "objstore.metadata.replicas.log.READ_ENTRIES": 100,
    "objstore.metadata.replicas.log.SLICE_ENTRIES": 100,
    "objstore.metadata.sqlite.image_stage.PURGED_ROWS": 100,
    "objstore.metadata.sqlite.partition_rows.ROWS_MAX": 100,
    "objstore.metadata.state_machine.changes.TRIMMED_ROWS_MAX": 100,
    "objstore.metadata.state_machine.purge.PURGED_ROWS_MAX": 50,
    "objstore.metadata.state_machine.retired._SCAN_ROWS": 20,
    "objstore.metadata.state_machine.snapshots.DROPPED_ENTRIES_MAX": 50,
    "objstore.metadata.state_machine.tombstones._PRUNED_ROWS_MAX": 100,
    "objstore.service.compression.sharing._PAGE_ROWS": 50,
    "objstore.service.reports.inventory_rows._PAGE": 100,
    "objstore.service.pitr.history.PAGE_ROWS": 100,
}
"""Limits that the small store would not reach. Lowering them is quicker than filling larger stores."""


@cache
def may_grow(statement: str) -> bool:
    return any(part in statement for part in MAY_GROW)


def lower_limits(patch: pytest.MonkeyPatch) -> None:
    for target, limit in BATCH_LIMITS.items():
        home, _, name = target.rpartition(".")
        original = getattr(importlib.import_module(home), name)
        for path, module in list(sys.modules.items()):
            if path.startswith("objstore.") and vars(module).get(name) is original:
                patch.setattr(module, name, limit)
    patch.setattr("objstore.jobs.lifecycle.due_actions.LifecycleJob.page_size", 100)
    patch.setattr("objstore.jobs.lifecycle.due_actions.LifecycleJob._due.__defaults__", (100,))
    patch.setattr("objstore.server.jobs.SweepSettings", partial(SweepSettings, slice_rows=50))
    # After a slow step, the scrub polls during its pause, and each poll would count as a pause.
    patch.setattr("objstore.integrity.scrub.throttle._POLL_S", float("inf"))


def measure(home: Path, size: int) -> Meter:
    with pytest.MonkeyPatch.context() as patch:
        lower_limits(patch)
        ColdCache(
            patch
        )  # It is never emptied, so lookups stay on the event loop, whatever the filesystem.
        meter = Meter(patch, may_grow)
        store = FilledStore(patch, home / str(size), size)
        try:
            store.fill()
            catalog_calls.measure_queries(meter, store)
            catalog_calls.measure_scrub(meter, store)
            catalog_calls.measure_commands(meter, store)
            job_steps.measure_jobs(meter, store)
            catalog_calls.measure_removals(meter, store)
            replica_steps.measure_replica(meter, store)
        finally:
            store.store.close()
    return meter


def growing(small: Meter, large: Meter) -> list[tuple[str, str]]:
    """Return the steps that cost more in the larger store, with the figures."""
    return [
        (subject, f"{action}: {before} -> {steps}")
        for action, costs in large.costs.items()
        for subject, steps in costs.items()
        if (before := small.costs[action].get(subject)) is not None
        and steps > GROWTH_MAX * before + SLACK_STEPS
    ]


def job_names(base: type[Job] = Job) -> Iterator[str]:
    for kind in base.__subclasses__():
        if kind.__module__.startswith("objstore."):
            yield from (kind.name,) if "name" in vars(kind) else ()
            yield from job_names(kind)


def import_jobs() -> None:
    package = Path(objstore.__file__).parent
    for path in package.rglob("*.py"):
        if re.search(r"class \w+\(\w*Job\)", path.read_text(encoding="utf-8")):
            parts = path.relative_to(package.parent).with_suffix("").parts
            importlib.import_module(".".join(parts))


def gaps(meter: Meter) -> Iterator[str]:
    """Yield what is neither measured nor listed, and what is listed without need."""
    import_jobs()
    subjects = {subject for costs in meter.costs.values() for subject in costs}
    actions = {" ".join(action.split()[:2]) for action, costs in meter.costs.items() if costs}
    sites = {site.name for site in sql_sites() if not site.was_executed(meter.issuers)}
    jobs = {name for name in job_names() if f"job {name}" not in actions}
    missed = [
        *(name for name in sites if not name.startswith(tuple(NOT_RUN))),
        *(kind.__name__ for kind in get_args(AnyCommand) if kind.__name__ not in subjects),
        *(
            name
            for name in vars(RoutedCatalog)
            if name[0] != "_" and f"query {name}" not in actions
        ),
        *(jobs - JOBS_WITHOUT_ROWS.keys()),
    ]
    unneeded = [
        *(start for start in NOT_RUN if not any(name.startswith(start) for name in sites)),
        *(part for part in MAY_GROW if not any(part in text for text in meter.issuers)),
        # Their costs prove nothing: a read of the previous, cancelled job can end during the measurement.
        *(JOBS_WITHOUT_ROWS.keys() - set(job_names())),
    ]
    yield from (f"not measured: {name}" for name in sorted(missed))
    yield from (f"listed without need: {name}" for name in unneeded)


def test_every_step_costs_the_same_in_a_larger_store(tmp_path):
    """This is one test, so that parallel workers do not each fill the stores."""
    small, large = measure(tmp_path, SMALL), measure(tmp_path, LARGE)
    found = growing(small, large)
    assert any(_KNOWN_SCAN in subject for subject, _ in found), "the meter no longer detects a scan"
    problems = [f"{costs}: {subject}" for subject, costs in found if not may_grow(subject)]
    if problems := [*problems, *gaps(large)]:
        pytest.fail("\n".join(problems))
