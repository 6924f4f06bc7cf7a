"""The only way to publish a data ring or a metadata ring, and the check that every ring passes first.

A ring must obey the placement rules. A ring that survives fewer losses than the current one must also be the final layout of a
change, because the rebalancer and the coordinator begin to move data into it at once:

1. It does not keep a single copy while it has several drives.
2. It leaves out a node only for a recorded reason: the node is drained, removed or marked out, or its drives are marked.
3. It does not add a node to a cluster of one or two nodes while a further node is joining. The data would first be rewritten for
   two nodes, and then again for three. The data ring and the metadata ring wait independently, because a step that keeps the
   protection of one can lower that of the other. An operator's `cluster add` ends both waits.

Each version is an immutable item. Concurrent publishers conflict on the version number. One wins; the other reads the winner's
ring and decides again whether a change is still needed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import Final

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_marks import read_marks
from objstore.cluster.drive_records import nodes_of, slot_of
from objstore.cluster.nodes import NEW, NodeRecord, list_nodes
from objstore.cluster.stored_rings import (
    DATA_RINGS,
    InvalidRing,
    PlacementError,
    read_rings,
    require_valid,
    ring_key,
)
from objstore.model.errors import check
from objstore.model.names import DriveId, NodeId
from objstore.placement import Ring, active_drives
from objstore.replication.survival import catalog_survival, data_survival, is_weaker

__all__ = [
    "NodeChange",
    "RingPostponed",
    "is_postponed",
    "publish_ring",
    "publish_safe_changes",
    "require_safe",
]

NodeChange = Callable[[NodeRecord], NodeRecord]

_FULL_CLUSTER: Final = 3
"""From this number of nodes on, an operator adds each further node, and so decides when a change is complete."""

_log = structlog.get_logger("objstore.rings")


class RingPostponed(PlacementError):
    """A ring would lower the protection only until the nodes that are joining have been admitted."""

    __slots__ = ("newcomers", "version")

    def __init__(
        self, message: str = "", /, *, version: int = 0, newcomers: Collection[NodeId] = ()
    ) -> None:
        super().__init__(message)
        self.version = version
        self.newcomers = newcomers
        """The nodes that the ring would add."""


async def publish_ring(
    control: ControlStore,
    prefix: str,
    decide: Callable[[Ring | None], Awaitable[Ring | None]],
    *,
    is_final: bool = False,
) -> dict[int, Ring]:
    """Check and publish the next ring, if one is needed, and return all versions. Raises like `require_safe`.

    `decide` gets the newest ring, or None before the first. It returns the next ring, or None if no change is needed. It is
    called again if another node publishes first.
    """
    while True:
        rings = await read_rings(control, prefix)
        newest = rings[max(rings)] if rings else None
        ring = await decide(newest)
        if ring is None:
            return rings
        check(newest is None or ring.version == newest.version + 1, "a ring skips a version")
        await require_safe(control, prefix, newest, ring, is_final=is_final)
        key = ring_key(prefix, ring.version)
        if await control.put(key, ring.encode(), expected_revision=0) is not None:
            _log.info("ring_published", ring=key, drives=len(ring.members), width=ring.width)
            return {**rings, ring.version: ring}


async def publish_safe_changes(
    control: ControlStore,
    prefix: str,
    decide: Callable[[NodeChange, Ring | None], Awaitable[Ring | None]],
    *,
    is_final: bool = False,
) -> dict[int, Ring]:
    """Like `publish_ring`, but if the new nodes of a ring must wait for others, publish only its other changes.

    `decide` also gets a function that it must apply to each node record.
    """
    try:
        unchanged = partial(decide, lambda record: record)
        return await publish_ring(control, prefix, unchanged, is_final=is_final)
    except RingPostponed as postponed:
        newcomers, version = postponed.newcomers, postponed.version

    def held_back(record: NodeRecord) -> NodeRecord:
        return msgspec.structs.replace(record, out=NEW) if record.node_id in newcomers else record

    async def without_newcomers(newest: Ring | None) -> Ring | None:
        if newest is None or newest.version >= version:
            return None  # Another node has published that version, perhaps with the newcomers.
        return await decide(held_back, newest)

    try:
        return await publish_ring(control, prefix, without_newcomers)
    except RingPostponed:  # A further node was admitted meanwhile, which leads to another attempt.
        return await read_rings(control, prefix)


async def require_safe(
    control: ControlStore, prefix: str, newest: Ring | None, ring: Ring, *, is_final: bool = False
) -> None:
    """Raise `InvalidRing` or `RingPostponed` unless `ring` may succeed the current ring, `newest`.

    `is_final` says that an operator has chosen the nodes of this ring, so that it waits for no others.
    """
    require_valid(prefix, newest, ring)
    if newest is None:
        return
    survival = data_survival if prefix == DATA_RINGS else catalog_survival
    old = await asyncio.to_thread(survival, newest)
    new = await asyncio.to_thread(survival, ring)
    if not is_weaker(new, old):
        return
    if ring.width == 1 and len(active_drives(ring.members)) > 1:
        raise _rejection(prefix, ring, "it would keep a single copy on several drives")
    records = await list_nodes(control)
    # A data ring names a drive by its slot, and a metadata ring by its ID.
    owners = await nodes_of(control, slot_of) | await nodes_of(control, lambda one: one.drive_id)
    before, after = _nodes_in(newest, owners), _nodes_in(ring, owners)
    for node in sorted((before - after) & records.keys()):
        if not await _has_reason_to_leave(control, records[node], owners):
            cause = f"it would take the data off {records[node].address}, which is not drained"
            raise _rejection(prefix, ring, cause)
    if not is_final and len(before) < _FULL_CLUSTER:
        _require_complete(prefix, ring, records, after - before, after)


async def is_postponed(control: ControlStore, prefix: str, newest: Ring | None, ring: Ring) -> bool:
    """Return whether `ring` waits for a node that is joining, and is otherwise valid."""
    try:
        await require_safe(control, prefix, newest, ring)
    except PlacementError as error:
        return isinstance(error, RingPostponed)
    return False


def _require_complete(
    prefix: str,
    ring: Ring,
    records: Mapping[NodeId, NodeRecord],
    newcomers: Collection[NodeId],
    included: Collection[NodeId],
) -> None:
    """Raise `RingPostponed` if a ring with `newcomers` lacks a node that is joining, or was admitted after the ring was built."""
    joining = sorted(
        record.address
        for node, record in records.items()
        if record.address and record.is_storage and record.out in {"", NEW} and node not in included
    )
    if not (newcomers and joining):
        return
    waiting = sorted(records[node].address for node in newcomers if node in records)
    contents = "data" if prefix == DATA_RINGS else "catalog replica"
    raise RingPostponed(
        f"no {contents} moves to {' and '.join(waiting)} until {' and '.join(joining)} has joined too, because the store would "
        "survive fewer losses in between. If that node keeps waiting, `objstore-node cluster status` names the cause. "
        f"To go on without it, run `objstore-node cluster add {''.join(waiting[:1])}`.",
        version=ring.version,
        newcomers=newcomers,
    )


async def _has_reason_to_leave(
    control: ControlStore, record: NodeRecord, owners: Mapping[DriveId, NodeId]
) -> bool:
    if record.out not in {"", NEW} or not record.is_storage:
        return True
    return any(owners.get(drive) == record.node_id for drive in await read_marks(control))


def _nodes_in(ring: Ring, owners: Mapping[DriveId, NodeId]) -> set[NodeId]:
    return {owners[drive] for drive in active_drives(ring.members) if drive in owners}


def _rejection(prefix: str, ring: Ring, cause: str) -> InvalidRing:
    return InvalidRing(
        f"ring {ring_key(prefix, ring.version)} lowers the protection and was not published: {cause}",
        next_step="finish any upgrade of the nodes. If this error remains, report it as a bug",
    )
