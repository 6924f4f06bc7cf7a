"""The command `objstore-node cluster check`: walks the catalog of a running cluster and combines the findings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from objstore.cli.cluster.connection import Given, dial_node
from objstore.cli.output import echo_response, show_progress, with_store
from objstore.integrity.cluster_check import SLICE, CheckRequest, SeenSlice
from objstore.integrity.store_check import OBJECTS_NAMED_MAX, CheckedDirectory, StoreCheck
from objstore.metadata.replicas.inspection.comparison import Agreement
from objstore.model.names import PartitionId
from objstore.rpc.client import Client

__all__ = ["check_cluster", "print_check", "summary_of"]

_OFFLINE_STEP: Final = (
    "bring the offline drives and nodes back, or replace them, and check again. "
    "`objstore-node cluster status` shows their state."
)


def check_cluster(given: Given, environ: Mapping[str, str], config: Path | None) -> StoreCheck:
    """Verify the metadata and object data of the whole cluster, through the configured node. Raises `StartupError`."""
    return dial_node(given, environ, config, _check)


async def _check(node: Client) -> StoreCheck:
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
    show_progress()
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


def print_check(result: StoreCheck, *, is_json: bool) -> int:
    """Print the result of `check` or `cluster check`, and return the exit code."""
    lines = (with_store(one) if one.startswith("Next step:") else one for one in result.lines())
    echo_response(summary_of(result), lines, is_json=is_json)
    return 0 if result.is_whole else 1


def summary_of(result: StoreCheck) -> dict[str, object]:
    return {
        "is_whole": result.is_whole,
        "drives": [
            {
                "place": str(drive.directory),
                "problem": drive.problem,
                "shards": drive.shards,
                "missing": drive.missing,
                "damaged": drive.damaged,
                "missing_count": drive.missing_count,
                "damaged_count": drive.damaged_count,
            }
            for drive in result.directories
        ],
        "partitions": {kind.value: result.partitions[kind] for kind in Agreement},
        "findings": result.findings,
        "unreadable": result.unreadable,
        "unreadable_count": len(result.unreadable) + result.more_unreadable,
        "superseded": result.superseded,
        "problems": [*result.database_problems, *result.unfinished, *result.key_problems],
        "unwritten_count": result.unwritten,
    }
