"""The command `objstore-node cluster check`, and the output that it shares with `check`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from objstore.cli.cluster.connection import Given, dial_node
from objstore.cli.output import echo_response, show_progress, with_store
from objstore.integrity.cluster_walk import walk_cluster
from objstore.integrity.store_check import StoreCheck
from objstore.metadata.replicas.inspection.comparison import Agreement

__all__ = ["check_cluster", "print_check", "summary_of"]


def check_cluster(given: Given, environ: Mapping[str, str], config: Path | None) -> StoreCheck:
    """Verify the metadata and object data of the whole cluster, through the configured node. Raises `StartupError`."""
    return dial_node(given, environ, config, lambda node: walk_cluster(node, show_progress))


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
