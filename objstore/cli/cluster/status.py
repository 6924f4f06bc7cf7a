"""Requests and output of `objstore-node cluster status`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from objstore.cli.cluster.connection import Given, call_node
from objstore.cluster.feature_level import FEATURE_LEVEL, LevelStatus
from objstore.cluster.peers.handshake import CLOCK_ALARM_MS
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.membership.redundancy import SAFETY, Redundancy
from objstore.model.startup import StartupError
from objstore.service.policy_warnings import POLICY_WARNINGS, PolicyWarning

__all__ = [
    "ask_for_level",
    "ask_for_nodes",
    "ask_for_policy_warnings",
    "ask_for_safety",
    "json_of",
    "level_lines",
    "lines_of",
]

_HEAD: Final = ("STATE", "ADDRESS", "ZONE", "VERSION", "CLOCK", "NODE")


def ask_for_nodes(given: Given, environ: Mapping[str, str], config: Path | None) -> list[NodeView]:
    """Return what the node with these settings knows. Raises `StartupError`."""
    return call_node(given, environ, config, VIEWS, None)


def ask_for_safety(
    given: Given, environ: Mapping[str, str], config: Path | None
) -> Redundancy | None:
    """Return what the store survives; None where the catalogue is on one machine, and that is told by every start."""
    try:
        return call_node(given, environ, config, SAFETY, None)
    except StartupError:
        return None


def ask_for_policy_warnings(
    given: Given, environ: Mapping[str, str], config: Path | None
) -> list[PolicyWarning]:
    """Return warnings about stored policies. An older node, or one that is still starting, reports none."""
    try:
        return call_node(given, environ, config, POLICY_WARNINGS, None)
    except StartupError:
        return []


def ask_for_level(
    given: Given, environ: Mapping[str, str], config: Path | None
) -> LevelStatus | None:
    """Return the cluster feature level. An older node, or one that is still starting, reports none."""
    try:
        return call_node(given, environ, config, FEATURE_LEVEL, None)
    except StartupError:
        return None


def json_of(
    views: Sequence[NodeView],
    safety: Redundancy | None = None,
    warnings: Sequence[PolicyWarning] = (),
    level: LevelStatus | None = None,
) -> str:
    """Return one document."""
    told = {"nodes": views, "safety": safety, "policy_warnings": warnings, "feature_level": level}
    return msgspec.json.format(msgspec.json.encode(told), indent=2).decode()


def lines_of(views: Sequence[NodeView]) -> Iterator[str]:
    """Yield a table, and below each node what somebody should do about it."""
    rows = [_HEAD, *(_row(view) for view in views)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for number, row in enumerate(rows):
        cells = zip(row, widths, strict=True)
        yield "  ".join(cell.ljust(width) for cell, width in cells).rstrip()
        if number and (problem := views[number - 1].problem):
            yield f"  {problem}"


def level_lines(status: LevelStatus | None, views: Sequence[NodeView]) -> Iterator[str]:
    """Yield the cluster feature level, and the nodes that need an upgrade."""
    if status is None:
        return
    blocking = [node.address or node.node_id for node in status.outdated if not node.is_removed]
    line = f"Feature level {status.level}"
    if blocking:
        line += f"; level {status.supported} needs an upgrade of {', '.join(blocking)}"
    elif status.level < status.supported:
        line += f"; rises to {status.supported} when a client first uses a feature that needs it"
    yield line
    online = {view.node_id for view in views if view.state == "alive"}
    for node in status.outdated:
        if node.is_removed and node.node_id in online:
            yield f"  {node.address} was removed but still runs an older version: stop or upgrade it"


def _row(view: NodeView) -> tuple[str, ...]:
    ahead_ms = view.clock_ahead_ms
    clock = f"{ahead_ms / 1000:+.1f} s" if abs(ahead_ms) >= CLOCK_ALARM_MS else "ok"
    if not view.node_id:
        clock = "-"
    return (
        view.state,
        view.address,
        view.zone or "-",
        view.version or "-",
        clock,
        view.node_id or "-",
    )
