"""Requests and output of the `objstore-node cluster` commands that change which nodes hold data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

import msgspec

from objstore.cli.cluster.connection import Given, call_node
from objstore.cli.healing import duration_text, progress_text
from objstore.cli.output import format_size
from objstore.jobs.healing.rebalance_progress import obstacle
from objstore.model.plural import counted
from objstore.node_management.changes.requests import CHANGE, ChangeRequest, Outlook

__all__ = ["ask_for_change", "plan_lines"]

_ESTIMATE_S_MIN: Final = 120
"""Rebalance time estimates below this are printed as "a few minutes at most", because estimates ignore fixed overhead."""


def ask_for_change(
    given: Given, environ: Mapping[str, str], config: Path | None, request: Mapping[str, str | int]
) -> tuple[str, Outlook]:
    """Send a change request, such as add or drain, to a node. Return the rebalance plan as JSON and as an object.

    Raises `StartupError`.
    """
    outlook = call_node(given, environ, config, CHANGE, msgspec.convert(request, ChangeRequest))
    return msgspec.json.format(msgspec.json.encode(outlook), indent=2).decode(), outlook


def plan_lines(outlook: Outlook, *, is_proposal: bool = False) -> Iterator[str]:
    """Yield the output lines for a rebalance plan: the redundancy, each node's share of the data, and the rebalance's progress.

    `is_proposal` marks the preview of a change. The progress is then omitted, because it does not refer to that change.
    """
    yield f"{outlook.scheme}"
    width = max((len(node.address) for node in outlook.nodes), default=0)
    for node in outlook.nodes:
        yield f"  {node.address:<{width}}  {node.share:6.1%} of the data  {node.out}".rstrip()
    yield from outlook.placement.lines
    if outlook.etcd:
        survives = (len(outlook.etcd) - 1) // 2
        what = (
            f"it tolerates the loss of {counted(survives, 'member')}"
            if survives
            else "it cannot tolerate the loss of a member"
        )
        yield f"etcd runs on {', '.join(outlook.etcd)}: {what}"
    for address in outlook.tiebreakers:
        yield f"{address} keeps catalog replicas until it is removed, so that requests continue if one node fails"
    if outlook.moves_bytes:
        size = format_size(outlook.moves_bytes, is_decimal=True)
        yield f"this change moves {size}{_estimate(outlook)}"
    for warning in outlook.warnings:
        yield f"WARNING: {warning}"
    if not is_proposal:
        yield from _rebalance_lines(outlook)
    if outlook.has_shards_to_move and (
        text := obstacle(outlook.move, outlook.ring_version, outlook.pace)
    ):
        yield f"WARNING: {text}"
    if is_proposal:
        yield "Nothing was changed."


def _estimate(outlook: Outlook) -> str:
    if not outlook.pace:
        return " when the rebalance is resumed"
    is_short = outlook.takes_s < _ESTIMATE_S_MIN
    time = "a few minutes at most" if is_short else f"about {duration_text(outlook.takes_s)}"
    return f", which takes {time} with the throttle at {outlook.pace}%"


def _rebalance_lines(outlook: Outlook) -> Iterator[str]:
    if outlook.is_in_place:
        yield "the data is balanced"
        return
    yield from outlook.unfinished
    if not outlook.has_shards_to_move:
        return
    move = outlook.move
    if move is not None and move.ring_version == outlook.ring_version:
        part = move.partitions_done / max(move.partitions, 1)
        size = format_size(move.moved_bytes, is_decimal=True)
        done = (
            progress_text(move.progress)
            if move.progress
            else f"{part:.0%} of the partitions scanned"
        )
        yield f"{done}; {move.moved} objects and parts moved, {size}"
    elif outlook.pace:
        yield "the rebalance is starting"
