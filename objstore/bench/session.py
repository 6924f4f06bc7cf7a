"""A benchmark session: runs a plan, including preparation and cleanup, and returns the results.

The session first sets up its bucket. For each case, size and client count, it prepares objects, measures, and deletes what was
written if that is a lot. At the end, even after an error or an interrupt, it deletes everything unless the plan says to keep it.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Iterator
from itertools import product
from multiprocessing.pool import Pool
from time import perf_counter
from typing import Final, NamedTuple

import msgspec

from objstore.bench.bucket import Place, Store
from objstore.bench.cases import CASES, Case
from objstore.bench.load import Limits, LoadResult, Progress
from objstore.bench.results import Figures, figures_of
from objstore.bench.target import Target
from objstore.bench.units import render_size
from objstore.bench.worker import Share, run_share, run_shares, split, worker_pool
from objstore.model.limits import GIB, KIB, MIB
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock

__all__ = ["Measurement", "Plan", "Screen", "measurements", "run_plan"]

WRITTEN_BYTES_MAX: Final = 4 * GIB
"""A write case stops after this many bytes, so that a fast server does not fill its drive."""
_CLEAR_ABOVE_BYTES: Final = 256 * MIB
"""A measurement that has written more than this deletes its objects at once, so that they do not add up."""
_READ_BYTES: Final = 256 * MIB
"""The total size of the objects that a read case prepares by default, within the next two limits on their number."""
_READ_OBJECTS_MIN: Final = 4
_READ_OBJECTS_MAX: Final = 1_000
_LIST_OBJECTS: Final = 10_000
_LIST_OBJECT_BYTES: Final = 16
_FILL_CLIENTS: Final = 16
"""The number of clients that prepare objects."""
_FILL_CLIENTS_LARGE: Final = 4
"""The same for objects of `_FILL_LARGE_BYTES` and more."""
_FILL_LARGE_BYTES: Final = 8 * MIB
_FILL_DEADLINE_S: Final = 600.0
_START_DELAY_S: Final = 0.5
"""The time for all worker processes to receive their shares and connect, before their common start."""
_HASHED_BYTES_PER_S: Final = 100 * MIB
"""A conservative estimate, which gives all processes time to generate bodies before their common start."""


class Plan(msgspec.Struct, frozen=True):
    """The parameters of a benchmark run."""

    target: Target
    cases: tuple[str, ...]
    sizes: tuple[int, ...]
    concurrencies: tuple[int, ...]
    duration_s: float
    run_id: str
    requests_max: int | None = None
    bucket: str | None = None
    processes: int = 1
    keys_count: int | None = None
    """Number of objects for read cases. The default is 256 MiB worth of objects, or 10,000 for LIST."""
    keeps: bool = False
    is_signed: bool = True


class Measurement(NamedTuple):
    """One planned row of the report."""

    case: Case
    size_bytes: int
    clients_count: int

    @property
    def title(self) -> str:
        size = f" {render_size(self.size_bytes)}" if self.case.is_sized else ""
        clients = "client" if self.clients_count == 1 else "clients"
        return f"{self.case.name}{size}, {self.clients_count} {clients}"


class Screen:
    """A receiver of progress reports. This base class shows nothing."""

    def progress(self, title: str, duration_s: float) -> Progress | None:  # noqa: ARG002
        return None

    def finished(self, figures: Figures) -> None:
        """Receive the results of a finished measurement."""


def measurements(plan: Plan) -> Iterator[Measurement]:
    """Yield what a plan measures, in order: sizes where they matter, else the smallest alone."""
    smallest = min(plan.sizes)
    for case in CASES.values():
        if case.name not in plan.cases:
            continue
        sizes = [size for size in plan.sizes if size >= case.size_bytes_min]
        if not case.is_sized:
            sizes = [_LIST_OBJECT_BYTES if case.name == "list" else smallest]
        for size, clients_count in product(sizes, plan.concurrencies):
            yield Measurement(case, size, clients_count)


async def run_plan(plan: Plan, screen: Screen) -> list[Figures]:
    """Measure everything; return the figures in order. Raises `StartupError`."""
    store = Store(plan.target, SystemClock())
    figures = []
    with worker_pool(plan.processes) if plan.processes > 1 else contextlib.nullcontext() as workers:
        async with _place(store, plan) as place:
            session = _Session(plan, store, place, screen, workers)
            for measurement in measurements(plan):
                found = await session.measure(measurement)
                screen.finished(found)
                figures.append(found)
    return figures


@contextlib.asynccontextmanager
async def _place(store: Store, plan: Plan) -> AsyncIterator[Place]:
    """Provide the run's bucket and prefix for a block. Afterwards delete what the run wrote, unless the plan keeps it."""
    place = await store.make_place(plan.bucket, plan.run_id)
    try:
        yield place
    finally:
        if not plan.keeps:
            await _remove_place(store, place)


async def _remove_place(store: Store, place: Place) -> None:
    """Delete what the run wrote. If that fails, raise a `StartupError` that says where the objects remain."""
    try:
        await store.remove_place(place)
    except StartupError as error:
        raise StartupError(
            f"{error.causes[0]}\nNot deleted: the objects with prefix {place.prefix} in bucket {place.bucket}",
            next_step=error.next_step,
        ) from error


class _Session:
    """The run's bucket and prefix, and the objects prepared there."""

    def __init__(
        self, plan: Plan, store: Store, place: Place, screen: Screen, workers: Pool | None
    ) -> None:
        self._plan = plan
        self._store = store
        self._place = place
        self._screen = screen
        self._workers = workers
        self._prepared: dict[str, int] = {}

    async def measure(self, measurement: Measurement) -> Figures:
        """Prepare, run and clean up one measurement."""
        case, size, clients_count = measurement
        group, objects_count = await self._prepare(measurement)
        plan = self._plan
        limits = Limits(
            duration_s=plan.duration_s,
            operations_max=plan.requests_max,
            bytes_max=WRITTEN_BYTES_MAX if case.writes else None,
        )
        share = Share(
            target=plan.target,
            case=case.name,
            prefix=self._place.path(group),
            size_bytes=size,
            objects_count=objects_count,
            clients_count=clients_count,
            limits=limits,
            is_signed=plan.is_signed,
            workload=case.workload,
        )
        result = await self._run(share, measurement.title)
        if case.writes and result.moved_bytes > _CLEAR_ABOVE_BYTES and not plan.keeps:
            await self._store.clear(self._place, group)
        return figures_of(
            result,
            case=case.name,
            size_bytes=size,
            concurrency=clients_count,
            processes=min(plan.processes, clients_count),
        )

    async def _run(self, share: Share, title: str) -> LoadResult:
        """Run a measurement in this process, or divide it among the worker processes if there are any."""
        progress = self._screen.progress(title, share.limits.duration_s)
        workers = self._workers
        if workers is None:
            return await run_share(share, progress)
        start_at_s = perf_counter() + _START_DELAY_S + share.size_bytes / _HASHED_BYTES_PER_S
        shares = split(msgspec.structs.replace(share, start_at_s=start_at_s), self._plan.processes)
        return await run_shares(shares, workers, start_at_s=start_at_s, progress=progress)

    async def _prepare(self, measurement: Measurement) -> tuple[str, int]:
        """Return the group of keys that a measurement works in, and how many prepared objects it has."""
        case, size, clients_count = measurement
        group = f"{case.needs.group or case.name}-{size}"
        if not case.needs.group:
            return f"{group}-{clients_count}", 0
        if case.needs.is_used_up:
            group = f"{group}-{clients_count}"
            return group, await self._fill(
                case, group, size, clients_count=clients_count, objects_count=None
            )
        if group not in self._prepared:
            wanted = self._plan.keys_count or default_keys(case, size)
            self._prepared[group] = await self._fill(
                case,
                group,
                size,
                clients_count=_FILL_CLIENTS if size < _FILL_LARGE_BYTES else _FILL_CLIENTS_LARGE,
                objects_count=wanted,
            )
        return group, self._prepared[group]

    async def _fill(
        self, case: Case, group: str, size: int, *, clients_count: int, objects_count: int | None
    ) -> int:
        """Write a given number of objects, or write for the duration of one measurement. Return how many were written."""
        plan = self._plan
        if objects_count is None:
            limits = Limits(plan.duration_s, plan.requests_max, bytes_max=WRITTEN_BYTES_MAX)
        else:
            limits = Limits(_FILL_DEADLINE_S, operations_max=objects_count)
        share = Share(
            target=plan.target,
            case="put",
            prefix=self._place.path(group),
            size_bytes=size,
            objects_count=0,
            clients_count=clients_count,
            limits=limits,
            is_signed=plan.is_signed,
            workload=case.workload,
        )
        what = "objects" if objects_count is None else f"{objects_count:,} x {render_size(size)}"
        result = await run_share(
            share, self._screen.progress(f"preparing {what}", limits.duration_s)
        )
        done = len(result.latencies_s)
        if result.errors or done < (objects_count or 1):
            kind = next(iter(result.errors), "timed out")
            raise StartupError(f"cannot prepare objects to read: {kind}")
        return done


def default_keys(case: Case, size_bytes: int) -> int:
    """Return the default number of objects for a read case."""
    if case.name == "list":
        return _LIST_OBJECTS
    fitting = _READ_BYTES // max(size_bytes, KIB)
    return max(_READ_OBJECTS_MIN, min(_READ_OBJECTS_MAX, fitting))
