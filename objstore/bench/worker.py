"""Benchmark worker processes, and the share of a measurement that each one runs."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing import get_context
from multiprocessing.pool import Pool
from time import perf_counter
from typing import Final

import msgspec

from objstore.bench.bodies import Bodies
from objstore.bench.cases import CASES, PART_BYTES
from objstore.bench.load import Limits, LoadResult, Progress, run_load
from objstore.bench.request import Script
from objstore.bench.target import Target
from objstore.bench.workload import Workload
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.server.process.event_loop import new_event_loop

__all__ = ["Share", "run_share", "run_shares", "split", "worker_pool"]

_POLL_S: Final = 0.1
_GRACE_S: Final = 120.0
"""Extra time for operations still in flight at the end, which have their own timeouts."""


class Share(msgspec.Struct, frozen=True):
    """The work of one process. `limits` apply only to this share."""

    target: Target
    case: str
    prefix: bytes
    size_bytes: int
    objects_count: int
    clients_count: int
    limits: Limits
    is_signed: bool = True
    workload: type[Workload] = Workload
    share: int = 0
    """The index of this share among the `shares` of its measurement."""
    shares: int = 1
    start_at_s: float = 0.0
    """The reading of `perf_counter` at which all shares begin."""


def split(share: Share, processes: int) -> list[Share]:
    """Divide clients and limits over at most as many processes as there are clients."""
    shares = min(processes, share.clients_count)
    return [
        msgspec.structs.replace(
            share,
            clients_count=_part(share.clients_count, index, shares),
            limits=Limits(
                share.limits.duration_s,
                _optional_part(share.limits.operations_max, index, shares),
                _optional_part(share.limits.bytes_max, index, shares),
            ),
            share=index,
            shares=shares,
        )
        for index in range(shares)
    ]


async def run_share(share: Share, progress: Progress | None = None) -> LoadResult:
    """Run the clients of a share in this process."""
    case = CASES[share.case]
    bodies = Bodies(share.size_bytes, is_signed=share.is_signed)
    if case.writes or case.name == "mixed":
        bodies.warm(PART_BYTES if case.name == "multipart" else None)
    load = share.workload(
        share.prefix,
        bodies,
        objects_count=share.objects_count,
        share=share.share,
        shares=share.shares,
    )
    return await run_load(
        share.target,
        _script_factory(share, load),
        clients_count=share.clients_count,
        limits=share.limits,
        clock=SystemClock(),
        progress=progress,
        start_at_s=share.start_at_s,
    )


async def run_shares(
    shares: list[Share], workers: Pool, *, start_at_s: float, progress: Progress | None = None
) -> LoadResult:
    """Run shares in worker processes at the same time and add up what they measured. Raises `StartupError`."""
    pending = workers.map_async(_run_in_worker, shares, 1)
    give_up_s = start_at_s + shares[0].limits.duration_s + _GRACE_S
    while not pending.ready():
        await asyncio.sleep(_POLL_S)
        now_s = perf_counter()
        if now_s > give_up_s:
            raise StartupError("a load generator process does not respond")
        if progress is not None:
            progress(max(0.0, now_s - start_at_s), 0, 0)
    results = pending.get()
    total: LoadResult = results[0]
    for other in results[1:]:
        total.add(other)
    return total


@contextmanager
def worker_pool(processes: int) -> Iterator[Pool]:
    """Run worker processes; each is a fresh interpreter, so that no state of this one leaks into a measurement."""
    workers = get_context("spawn").Pool(processes, initializer=_leave_interrupts_to_the_parent)
    try:
        yield workers
    finally:
        workers.terminate()
        workers.join()


def _leave_interrupts_to_the_parent() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)


def _run_in_worker(share: Share) -> LoadResult:
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(run_share(share))


def _script_factory(share: Share, load: Workload) -> Callable[[], Script | None]:
    """Return a function that gives the share's next operation, or None once a case has used up this share's objects."""
    case = CASES[share.case]
    if not case.needs.is_used_up:
        return lambda: case.script(load)
    # The shares take the prepared objects in turn.
    remaining_objects = len(range(share.share, share.objects_count, share.shares))

    def next_script() -> Script | None:
        nonlocal remaining_objects
        if not remaining_objects:
            return None
        remaining_objects -= 1
        return case.script(load)

    return next_script


def _part(total: int, index: int, parts: int) -> int:
    """Return the size of the part at `index` when `total` is divided evenly. The first parts take the remainder."""
    size, remainder = divmod(total, parts)
    return size + 1 if index < remainder else size


def _optional_part(total: int | None, index: int, parts: int) -> int | None:
    """Divide a limit like `_part`. None means no limit, and stays None."""
    return None if total is None else _part(total, index, parts)
