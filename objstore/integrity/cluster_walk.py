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
    result, drives, findings = StoreCheck([]), dict[str, CheckedDirectory](), Counter[str]()
    request, partitions = CheckRequest(), 1
    while request.partition < partitions:
        seen = await SLICE.call(node, request)
        partitions = seen.partitions
        _add(result, drives, seen)
        if seen.agreement:
            result.partitions[Agreement(seen.agreement)] += 1
        if seen.finding:
            findings[f"{seen.agreement} ({seen.finding})"] += 1
        request = CheckRequest(
            request.partition if seen.after else PartitionId(request.partition + 1), seen.after
        )
        shards = sum(drive.shards for drive in drives.values())
        show_progress(f"{request.partition} of {partitions} partitions, {shards:,} shards verified")
    show_progress("")
    result.findings = [f"{count} {text}" for text, count in findings.items()]
    result.directories = [drives[place] for place in sorted(drives)]
    if any(drive.problem for drive in result.directories):
        result.absence_step = _OFFLINE_STEP
    return result


def _add(result: StoreCheck, drives: dict[str, CheckedDirectory], seen: SeenSlice) -> None:
    for place, found in seen.drives.items():
        drives.setdefault(place, CheckedDirectory(directory=Path(place))).add(found)
    named = seen.unreadable[: OBJECTS_NAMED_MAX - len(result.unreadable)]
    result.unreadable += named
    result.more_unreadable += len(seen.unreadable) - len(named)
    result.superseded += seen.superseded
