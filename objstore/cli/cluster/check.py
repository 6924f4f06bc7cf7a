"""`objstore-node cluster check`: goes through the catalogue of a running cluster, and puts together what a node sees."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import click
import msgspec

from objstore.cli.cluster.status import Given, dial_node
from objstore.integrity.cluster_check import SLICE, CheckRequest, SeenSlice
from objstore.integrity.store_check import CheckedDirectory, StoreCheck
from objstore.metadata.replicas.comparison import Agreement
from objstore.model.names import PartitionId
from objstore.rpc.framed_transport import FramedConnection

__all__ = ["check_cluster", "json_of"]

_SLICE_S: Final = 3_600.0
"""A slice may name some of the largest objects."""


def check_cluster(given: Given, environ: Mapping[str, str], config: Path | None) -> StoreCheck:
    """Check the store of the node with these settings. Raises `StartupError`."""
    return dial_node(given, environ, config, _check)


async def _check(node: FramedConnection) -> StoreCheck:
    result, drives, findings = StoreCheck([]), dict[str, CheckedDirectory](), Counter[str]()
    is_shown = sys.stderr.isatty()
    look, partitions = CheckRequest(), 1
    while look.partition < partitions:
        answer = await node.call(SLICE, msgspec.msgpack.encode(look), deadline_s=_SLICE_S)
        seen = msgspec.msgpack.decode(answer, type=SeenSlice)
        partitions = seen.partitions
        _add(result, drives, seen)
        if seen.agreement:
            result.partitions[Agreement(seen.agreement)] += 1
        if seen.finding:
            findings[f"{seen.agreement} ({seen.finding})"] += 1
        look = CheckRequest(
            look.partition if seen.after else PartitionId(look.partition + 1), seen.after
        )
        if is_shown:
            shards = sum(drive.shards for drive in drives.values())
            text = f"{look.partition} of {partitions} partitions, {shards:,} shards verified"
            click.echo(f"\r\x1b[2K{text}", nl=False, err=True)
    if is_shown:
        click.echo("\r\x1b[2K", nl=False, err=True)
    result.findings = [f"{count} {text}" for text, count in findings.items()]
    result.directories = [drives[place] for place in sorted(drives)]
    return result


def _add(result: StoreCheck, drives: dict[str, CheckedDirectory], seen: SeenSlice) -> None:
    """Add what was found in a slice."""
    for place, found in seen.drives.items():
        drives.setdefault(place, CheckedDirectory(directory=Path(place))).add(found)
    result.unreadable += seen.unreadable


def json_of(result: StoreCheck) -> str:
    """Return one document."""
    told = {
        "is_whole": result.is_whole,
        "drives": [
            {
                "place": str(drive.directory),
                "problem": drive.problem,
                "shards": drive.shards,
                "missing": drive.missing,
                "damaged": drive.damaged,
            }
            for drive in result.directories
        ],
        "partitions": {kind.value: result.partitions[kind] for kind in Agreement},
        "findings": result.findings,
        "unreadable": result.unreadable,
    }
    return msgspec.json.format(msgspec.json.encode(told), indent=2).decode()
