"""Batches of extents to heal: how a node works through one in parallel, and how the coordinator spreads them over the nodes.

An extent goes to a node that holds one of its shards, so that its data crosses the network once. Any node can heal any extent,
and healing one twice is harmless. If a node fails, is too old or does not know the goal yet, the coordinator does its batch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from enum import IntEnum
from typing import Final, NamedTuple, TypeVar

import msgspec

from objstore.jobs.healing.checkpoint import Goal
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.errors import ObjstoreError
from objstore.model.limits import KIB, MIB
from objstore.model.names import PartitionId, origin_of
from objstore.model.objects import Extent
from objstore.replication.drive_batches import BATCH_SHARDS_MAX
from objstore.replication.parallel import in_parallel
from objstore.replication.repair import BLOCKS_AT_ONCE
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import SizedMethod
from objstore.runtime.tasks import gather

__all__ = [
    "BATCH_TIMEOUT_S",
    "EXTENTS_AT_ONCE",
    "Batch",
    "Failure",
    "Outcomes",
    "Task",
    "Verdict",
    "heal_each",
    "spread",
]

T = TypeVar("T")
R = TypeVar("R")

EXTENTS_AT_ONCE: Final = 24
"""The nodes share this limit, because they often all write to the same drive. A small extent counts as a fraction."""
_NODE_EXTENTS_MIN: Final = 2
_BYTES_AT_ONCE: Final = 48 * MIB
"""The blocks that a job has in flight on one node."""
_FRAMED_BYTES_MAX: Final = 128 * KIB
BATCH_TIMEOUT_S: Final = 3600.0
_TIMEOUT_S: Final = 60.0
_BYTES_PER_S_MIN: Final = MIB
"""A batch that takes longer than `_TIMEOUT_S` plus its bytes at this rate is abandoned before `BATCH_TIMEOUT_S`."""


class Task(NamedTuple):
    """An extent to heal."""

    partition: PartitionId
    reference: Reference


class Verdict(IntEnum):
    """What follows from the failure of an extent."""

    WAITS = 0
    """A later attempt can succeed."""
    LOST = 1
    """Too few shards are left."""
    BLOCKS_ALL = 2
    """The other extents would fail too."""


class Failure(msgspec.Struct, frozen=True, array_like=True):
    """Why an extent was not healed."""

    cause: str
    verdict: Verdict = Verdict.WAITS


class Batch(msgspec.Struct, frozen=True, array_like=True):
    """The request to heal some extents."""

    goal: Goal
    tasks: list[Task]
    extents_at_once: int


Outcomes = list[Failure | None]
"""One entry for each task."""


async def heal_each(
    items: Sequence[T],
    heal: Callable[[T], Awaitable[R]],
    extent_of: Callable[[T], Extent],
    extents_at_once: int = EXTENTS_AT_ONCE,
) -> list[R]:
    """Heal extents in parallel and in bounded memory. Many small ones run at once, to fill the batches of the drives.

    Further names of the same data come afterwards, when they can link to the files of the first.
    """

    def weigh(item: T) -> int:
        extent = extent_of(item)
        share = min(extent.size * EXTENTS_AT_ONCE, _BYTES_AT_ONCE) // extents_at_once
        return max(share, min(extent.size, BLOCKS_AT_ONCE * extent.block_size))

    origins = [origin_of(extent.data_id, extent.part) for extent in map(extent_of, items)]
    firsts = set({origin: n for n, origin in reversed([*enumerate(origins)])}.values())
    results: dict[int, R] = {}
    for numbers in (sorted(firsts), [n for n in range(len(items)) if n not in firsts]):
        healed = await in_parallel(
            [items[n] for n in numbers],
            heal,
            BATCH_SHARDS_MAX,
            weigh=weigh,
            weight_max=_BYTES_AT_ONCE,
        )
        results.update(zip(numbers, healed, strict=True))
    return [results[number] for number in range(len(items))]


async def spread(
    method: SizedMethod[Batch, Outcomes],
    goal: Goal,
    tasks: Mapping[RemoteNode | None, list[Task]],
    run_here: Callable[[Batch], Awaitable[Outcomes]],
) -> Sequence[Outcomes]:
    """Run the tasks of all nodes at once, and return the outcomes of each node. None is this node."""
    at_once = max(_NODE_EXTENTS_MIN, EXTENTS_AT_ONCE // len(tasks))
    one_at_a_time = asyncio.Lock()

    async def run(node: RemoteNode | None, batch: Batch) -> Outcomes:
        if node is not None:
            size = sum(task.reference.extent.size for task in batch.tasks)
            with suppress(ObjstoreError, TimeoutError):
                async with asyncio.timeout(_TIMEOUT_S + size / _BYTES_PER_S_MIN):
                    return await method.call(node, batch, framed_bytes_max=_FRAMED_BYTES_MAX)
        async with one_at_a_time:
            return await run_here(batch)

    return await gather(run(node, Batch(goal, own, at_once)) for node, own in tasks.items())
