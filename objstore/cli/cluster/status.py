"""Requests and output of `objstore-node cluster status`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.admin.status import read_details, space_lines
from objstore.cli.cluster.connection import Given, dial_node
from objstore.cli.healing import progress_text
from objstore.cli.output import echo, echo_json, with_store
from objstore.cluster.feature_level import FEATURE_LEVEL, LevelStatus
from objstore.cluster.peers.handshake import CLOCK_ALARM_MS
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.drive_management.monitoring.space_meter import SPACE, Space
from objstore.etcd.node_role import ETCD_VERSIONS
from objstore.health.diagnosis import PROBLEMS, Problem, attempt
from objstore.health.fault_tolerance import FAULT_TOLERANCE
from objstore.health.node_loss_verdict import SAFETY
from objstore.health.report import HEALTH, HealthChecks, HealthReport
from objstore.health.summary import etcd_damage, summary_lines
from objstore.jobs.heal_progress import HEALING, HealingStatus
from objstore.model.errors import ObjstoreError
from objstore.model.plural import counted
from objstore.rpc.client import Client
from objstore.rpc.router import is_unknown_method
from objstore.service.buckets.policy_warnings import POLICY_WARNINGS, PolicyWarning

__all__ = [
    "ClusterStatus",
    "ask_for_status",
    "lines_of",
    "print_status",
    "query_health",
    "status_on_s3_port",
]


_HEAD: Final = ("STATE", "ADDRESS", "ZONE", "VERSION", "CLOCK", "NODE", "ETCD")


class ClusterStatus(HealthReport, frozen=True, kw_only=True):
    """The output of `cluster status --json`: the health report, and two details that do not affect its verdict."""

    policy_warnings: Sequence[PolicyWarning] = ()
    space: Space | None = None

    @classmethod
    def of(cls, report: HealthReport, **details: Any) -> ClusterStatus:
        return cls(
            **{name: getattr(report, name) for name in HealthReport.__struct_fields__}, **details
        )

    def json(self) -> str:
        return msgspec.json.format(msgspec.json.encode(self), indent=2).decode()

    def lines(self) -> Iterator[str]:
        if self.nodes:
            yield from lines_of(self.nodes, self.etcd_versions)
        yield from level_lines(self.feature_level, self.nodes)
        versions = {view.version for view in self.nodes if view.version}
        if len(versions) > 1:
            yield f"WARNING: nodes run different versions ({', '.join(sorted(versions))}). Finish the rolling upgrade."
        # The consequences of a damaged etcd have remedies of their own, which would not help.
        shown = etcd_damage(self) or self.problems
        for problem in shown:
            where = f" {', '.join(problem.nodes)}" if problem.nodes else ""
            yield f"{'NOT READY' if problem.is_blocking else 'WARNING'}{where}: {problem.text}"
        if hidden := len(self.problems) - len(shown):
            yield f"Not shown until etcd is repaired: {counted(hidden, 'other problem')}, which --json lists."
        for warning in self.policy_warnings:
            yield from warning.lines()
        yield from space_lines(self.space)
        healing = self.healing or HealingStatus()
        for job, progress in (("Rebuild", healing.rebuild), ("Rebalance", healing.rebalance)):
            if progress is not None:
                yield f"{job}: {progress_text(progress)}"
        yield from self.backup.lines() if self.backup else ()
        yield from summary_lines(self)
        yield f"Health: {self.health}"
        if self.nodes or self.safety:  # Only a cluster has these.
            yield self.node_loss_verdict()


def ask_for_status(given: Given, environ: Mapping[str, str], config: Path | None) -> ClusterStatus:
    """Fetch the cluster's status from the configured node. Raises `StartupError`."""
    return dial_node(given, environ, config, _query_status)


@admin_command(click.Group(), "status", "", reads=True)
async def status_on_s3_port(client: api.Client, *, is_json: bool, strict: bool) -> int:
    report = await api.get(client, HealthReport, "health")
    policies, size = await read_details(client)
    warnings = policies.policy_warnings if policies else ()
    space = msgspec.convert(api.raw(size), Space) if size else None
    found = ClusterStatus.of(report, policy_warnings=warnings, space=space)
    return print_status(found, is_json=is_json, is_strict=strict)


async def _query_status(node: Client) -> ClusterStatus:
    failed: list[Problem] = []
    report, warnings, space = await asyncio.gather(
        query_health(node),
        attempt("The stored policies", partial(POLICY_WARNINGS.call, node, None), failed),
        attempt("The size of the data", partial(SPACE.call, node, None), failed),
    )
    for problem in failed if report.safety else ():
        echo(problem.text, err=True)
    return ClusterStatus.of(report, policy_warnings=warnings or (), space=space)


async def query_health(node: Client) -> HealthReport:
    """Get the report from a node. If it is still starting or runs an older release, build it from what the node offers."""
    try:
        return await HEALTH.call(node, None)
    except ObjstoreError as error:
        if not is_unknown_method(error):
            raise
    return await HealthChecks(
        problems={"the problems of the nodes": partial(PROBLEMS.call, node, None)},
        fault_tolerance=partial(FAULT_TOLERANCE.call, node, None),
        healing=partial(HEALING.call, node, None),
        nodes=partial(VIEWS.call, node, None),
        safety=partial(SAFETY.call, node, None),
        feature_level=partial(FEATURE_LEVEL.call, node, None),
        etcd_versions=partial(ETCD_VERSIONS.call, node, None),
    ).report()


def print_status(status: ClusterStatus, *, is_json: bool, is_strict: bool) -> int:
    """Print the status, and return the exit code."""
    if is_json:
        echo_json(status.json())
    for line in [] if is_json else status.lines():
        echo(with_store(line))
    if status.is_ready() and not (is_strict or is_json or status.is_healthy()):
        echo(
            "The exit code is 0, because all nodes serve requests. With --strict, these problems make it 1.",
            err=True,
        )
    return 0 if (status.is_healthy() if is_strict else status.is_ready()) else 1


def lines_of(views: Sequence[NodeView], etcd_versions: Mapping[str, str]) -> Iterator[str]:
    """Yield the table of nodes, with each node's problem below its row."""
    rows = [_HEAD, *((*_row(view), etcd_versions.get(view.address, "-")) for view in views)]
    if not etcd_versions:
        rows = [row[:-1] for row in rows]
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
        line += f"; `objstore-node cluster finalize` raises it to {status.supported}, after which you cannot roll back"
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
