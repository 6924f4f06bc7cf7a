"""The store's tolerance: how many nodes, or drives of a standalone server, may fail at the same time.

An operator chooses 1 or 2, and one control store item holds the value. It determines the rings and the number of etcd members:

    tolerance   catalog replicas   a block is acknowledged on   the redundancy scheme (k data shards) is sized for
    1           3                  k+1 shards                   all nodes
    2           5                  k+2 shards                   all but two nodes, so that two can take redirected writes

A store that has too few nodes for tolerance 2, for example after a disaster recovery, uses tolerance 1 until it has enough.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import ABSENT, STORAGE, NodeRecord
from objstore.model.features import TWO_LOSSES
from objstore.model.startup import StartupError

__all__ = [
    "TOLERANCE_KEY",
    "count_data_nodes",
    "domains_needed",
    "read_tolerance",
    "require_enough",
    "store_tolerance",
]

TOLERANCE_KEY: Final = "tolerance"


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
