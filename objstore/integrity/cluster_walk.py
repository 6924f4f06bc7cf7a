"""The client side of `objstore-node cluster check`: walks the catalog of a running cluster and combines the findings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Final

from objstore.integrity.cluster_check import SLICE, CheckRequest, SeenSlice
from objstore.integrity.store_check import OBJECTS_NAMED_MAX, CheckedDirectory, StoreCheck
from objstore.metadata.replicas.inspection.comparison import Agreement
from objstore.model.names import PartitionId
from objstore.rpc.client import Client

__all__ = ["walk_cluster"]

_OFFLINE_STEP: Final = (
    "bring the offline drives and nodes back, or replace them, and check again. "
    "`objstore-node cluster status` shows their state."
)


async def walk_cluster(node: Client, show_progress: Callable[[str], object]) -> StoreCheck:
    """Have a node verify the whole cluster, one slice of a partition at a time, and return the combined result.

    `show_progress` gets a line after each slice, and an empty one at the end.
    """
    result = StoreCheck([])
    drives: dict[str, CheckedDirectory] = {}
    findings: Counter[str] = Counter()
    request = CheckRequest()
    partitions = 1  # The first response has the real number.
    while request.partition < partitions:
        checked = await SLICE.call(node, request)
        partitions = checked.partitions
        _add(result, drives, checked)
        if checked.agreement:
            result.partitions[Agreement(checked.agreement)] += 1
        if checked.finding:
            findings[f"{checked.agreement} ({checked.finding})"] += 1
        # `after` is the position at which the same partition continues. It is empty at the partition's end.
        next_partition = request.partition if checked.after else PartitionId(request.partition + 1)
        request = CheckRequest(next_partition, checked.after)
        shards = sum(drive.shards for drive in drives.values())
        show_progress(f"{request.partition} of {partitions} partitions, {shards:,} shards verified")
    show_progress("")
    result.findings = [f"{count} {text}" for text, count in findings.items()]
    result.directories = [drives[place] for place in sorted(drives)]
    if any(drive.problem for drive in result.directories):
        result.absence_step = _OFFLINE_STEP
    return result


def _add(result: StoreCheck, drives: dict[str, CheckedDirectory], checked: SeenSlice) -> None:
    """Add the findings of one slice to the totals. Beyond a limit, unreadable objects are counted instead of named."""
    for place, drive_findings in checked.drives.items():
        drives.setdefault(place, CheckedDirectory(directory=Path(place))).add(drive_findings)
    named = checked.unreadable[: OBJECTS_NAMED_MAX - len(result.unreadable)]
    result.unreadable += named
    result.more_unreadable += len(checked.unreadable) - len(named)
    result.superseded += checked.superseded
