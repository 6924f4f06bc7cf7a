"""The store's tolerance: how many nodes, or drives of a standalone server, may fail at the same time.

An operator chooses 1 or 2, and one control store item holds the choice. The rings and the etcd members follow it:

    tolerance   catalog replicas   a block is acknowledged on   the data scheme is chosen for
    1           3                  k+1 shards                   all nodes
    2           5                  k+2 shards                   two nodes fewer, which leaves room for handoffs

A store that has too few nodes for its choice, for example after a disaster recovery, works with tolerance 1 until it has enough.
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
    """Return how many nodes or drives keep a majority after that many losses."""
    return 2 * tolerance + 1


def require_enough(tolerance: int, count: int, what: str) -> None:
    """Raise `StartupError` if a new store has too few nodes or directories for its initial tolerance."""
    if tolerance > 1 and count < domains_needed(tolerance):
        raise StartupError(
            f"initial_tolerance: {tolerance} needs at least {domains_needed(tolerance)} {what}, not {count}",
            next_step=f"list more, or start without this setting and run `objstore-node tolerance {tolerance}` later",
        )


def count_data_nodes(records: Iterable[NodeRecord]) -> int:
    """Count the nodes that store data. A node that is marked out counts, because it is expected to return."""
    return sum(STORAGE in record.roles and record.out in {"", ABSENT} for record in records)


async def read_tolerance(control: ControlStore) -> int:
    """Return the operator's choice. A cluster node reads only its mirror, so this works while etcd is down."""
    items = await control.list(TOLERANCE_KEY)
    return int(items[0].value) if items else 1


async def store_tolerance(control: ControlStore, tolerance: int) -> None:
    """Store the choice. Raises `UpgradeIncomplete` if a node is too old for it."""
    if tolerance == 1:
        await control.delete(TOLERANCE_KEY)
        return
    await FeatureGate(control).require(TWO_LOSSES)
    await control.put(TOLERANCE_KEY, b"%d" % tolerance)
