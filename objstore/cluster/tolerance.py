"""The store's tolerance: how many nodes, or drives of a standalone server, may fail at the same time.

An operator chooses 1 or 2, and one control store item holds the value. It determines the rings and the number of etcd members:

    tolerance   catalog replicas   a block is acknowledged on   the redundancy scheme (k data shards) is sized for
    1           3                  k+1 shards                   all nodes
    2           5                  k+2 shards                   all but two nodes, so that two can take redirected writes

A store that has too few nodes for tolerance 2, for example after a disaster recovery, uses tolerance 1 until it has enough.

A second item holds the *drive tolerance*. With 2, a store with six or more drives keeps working without any two of them, however
few nodes it has. It then has five catalog replicas, and small objects get as much parity as large ones. A new store has the item
from the start, so the layout follows when the store has grown to six drives.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from objstore.cluster.control.keys import DRIVE_TOLERANCE_KEY, TOLERANCE_KEY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import ABSENT, STORAGE, NodeRecord
from objstore.model.features import DRIVE_TOLERANCE, TWO_LOSSES
from objstore.model.startup import StartupError
from objstore.placement import Member, count_domains
from objstore.placement.shares import find_domains

__all__ = [
    "DRIVES_MIN",
    "DRIVE_TOLERANCE_KEY",
    "TOLERANCE_KEY",
    "can_lose_two_drives",
    "count_data_nodes",
    "domains_needed",
    "drive_tolerance_for",
    "read_drive_tolerance",
    "read_tolerance",
    "require_enough",
    "store_drive_tolerance",
    "store_tolerance",
]

DRIVES_MIN: Final = 6
"""The number of drives from which drive tolerance 2 takes effect."""


def domains_needed(tolerance: int) -> int:
    """Return how many nodes or drives are needed so that a majority remains after `tolerance` of them fail."""
    return 2 * tolerance + 1


def require_enough(tolerance: int, count: int, what: str) -> None:
    """Raise `StartupError` if `count` nodes or directories are too few for a new store that must survive two failures.

    Does nothing if `tolerance` is 1. `what` names the counted things in the error message.
    """
    if tolerance > 1 and count < domains_needed(tolerance):
        raise StartupError(
            f"initial_tolerance: {tolerance} needs at least {domains_needed(tolerance)} {what}, not {count}",
            next_step=f"list more, or start without this setting and run `objstore-node tolerance {tolerance}` later",
        )


def count_data_nodes(records: Iterable[NodeRecord]) -> int:
    """Count the nodes that store data, including those marked out for being offline, because they are expected to return."""
    return sum(STORAGE in record.roles and record.out in {"", ABSENT} for record in records)


async def read_tolerance(control: ControlStore) -> int:
    """Return how many simultaneous failures the store is configured to survive: 1 (the default) or 2.

    A cluster node reads the value from its local copy of etcd, so this works while etcd is down.
    """
    items = await control.list(TOLERANCE_KEY)
    return int(items[0].value) if items else 1


async def store_tolerance(control: ControlStore, tolerance: int) -> None:
    """Save how many simultaneous failures the store must survive: 1 or 2.

    Raises `UpgradeIncomplete` if `tolerance` is 2 and a node runs a release that does not support it.
    """
    if tolerance == 1:
        await control.delete(TOLERANCE_KEY)
        return
    await FeatureGate(control).require(TWO_LOSSES)
    await control.put(TOLERANCE_KEY, b"%d" % tolerance)


def can_lose_two_drives(members: Sequence[Member]) -> bool:
    """Return whether these drives are enough for drive tolerance 2. No node of several may get three replicas."""
    if sum(not member.is_draining for member in members) < DRIVES_MIN:
        return False
    width = domains_needed(2)
    return count_domains(members) == 1 or 2 * find_domains(members, width=width).node_cap < width


async def read_drive_tolerance(control: ControlStore) -> int:
    """Return the chosen drive tolerance: 1 or 2. It may not be in effect; see `drive_tolerance_for`."""
    return 2 if await control.list(DRIVE_TOLERANCE_KEY) else 1


async def drive_tolerance_for(control: ControlStore, members: Sequence[Member]) -> int:
    """Return the drive tolerance of a ring with these members. Its publisher must require `DRIVE_TOLERANCE` if that is 2."""
    is_wanted = await read_drive_tolerance(control) > 1 and can_lose_two_drives(members)
    return 2 if is_wanted and await FeatureGate(control).could_be_available(DRIVE_TOLERANCE) else 1


async def store_drive_tolerance(control: ControlStore, tolerance: int) -> None:
    if tolerance > 1:
        await control.put(DRIVE_TOLERANCE_KEY, b"%d" % tolerance)
    else:
        await control.delete(DRIVE_TOLERANCE_KEY)
