"""Requests and output of `objstore-node cluster status`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from objstore.cli.cluster.connection import Given, dial_node
from objstore.cli.healing import progress_text
from objstore.cli.output import space_line
from objstore.cluster.feature_level import FEATURE_LEVEL, LevelStatus
from objstore.cluster.peers.handshake import CLOCK_ALARM_MS
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.drives.space_meter import SPACE, Space
from objstore.jobs.heal_progress import HEALING, HealingStatus
from objstore.membership.diagnosis import PROBLEMS, Problem
from objstore.membership.etcd_node import ETCD_VERSIONS
from objstore.membership.fault_tolerance import FAULT_TOLERANCE
from objstore.membership.redundancy import SAFETY, Redundancy, line_of
from objstore.model.errors import ObjstoreError
from objstore.model.fault_tolerance import FaultTolerance
from objstore.model.plural import counted
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.service.policy_warnings import POLICY_WARNINGS, PolicyWarning

__all__ = ["ClusterStatus", "ask_for_status", "lines_of", "query_status"]

T = TypeVar("T")

_HEAD: Final = ("STATE", "ADDRESS", "ZONE", "VERSION", "CLOCK", "NODE", "ETCD")
_NO_VERDICT: Final = (
    "Fault tolerance is unknown: this node is not ready, or did not respond in time."
)


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The output of `cluster status --json`. Some fields are empty if the queried node is starting or runs an older version."""

    nodes: Sequence[NodeView]
    safety: Redundancy | None = None
    policy_warnings: Sequence[PolicyWarning] = ()
    feature_level: LevelStatus | None = None
    problems: Sequence[Problem] = ()
    fault_tolerance: FaultTolerance | None = None
    healing: HealingStatus | None = None
    space: Space | None = None
    etcd_versions: Mapping[str, str] = {}
    """By node address."""

    @property
    def loss(self) -> str:
        """A message that says how many objects are unrecoverable, or an empty string if there are none."""
        if self.healing is None:
            return next((problem.text for problem in self.problems if problem.name == "scrub"), "")
        count = self.healing.unrecoverable
        text = f"{counted(count, 'damaged object')} cannot be repaired; `objstore-node scrub list` shows which"
        return text if count else ""

    def is_healthy(self) -> bool:
        """Return whether all nodes respond and are ready."""
        is_blocked = any(problem.is_blocking for problem in self.problems)
        return not is_blocked and all(view.state in {"self", "alive"} for view in self.nodes)

    def has_problems(self) -> bool:
        is_losing = (
            self.fault_tolerance is not None and self.fault_tolerance.no_data_loss.drives.count < 0
        )
        return bool(self.problems or self.loss or is_losing)

    def json(self) -> str:
        return msgspec.json.format(msgspec.json.encode(self), indent=2).decode()

    def lines(self) -> Iterator[str]:
        yield from lines_of(self.nodes, self.etcd_versions)
        yield from level_lines(self.feature_level, self.nodes)
        if len(versions := {view.version for view in self.nodes if view.version}) > 1:
            yield f"WARNING: nodes run different versions ({', '.join(sorted(versions))}). Finish the rolling upgrade."
        # Each node caches its own count of unrecoverable objects, so `loss` replaces those notices.
        for problem in (problem for problem in self.problems if problem.name != "scrub"):
            where = f" {', '.join(problem.nodes)}" if problem.nodes else ""
            yield f"{'NOT READY' if problem.is_blocking else 'WARNING'}{where}: {problem.text}"
        if self.loss:
            yield f"WARNING: {self.loss}"
        for warning in self.policy_warnings:
            yield from warning.lines()
        if self.space is not None:
            yield space_line(**msgspec.structs.asdict(self.space))
        healing = self.healing or HealingStatus()
        for job, progress in (("Rebuild", healing.rebuild), ("Rebalance", healing.rebalance)):
            if progress is not None:
                yield f"{job}: {progress_text(progress)}"
        if self.fault_tolerance is not None:
            yield from self.fault_tolerance.lines()
        yield self._verdict()

    def _verdict(self) -> str:
        safety, report = self.safety, self.fault_tolerance
        if safety is None:
            return _NO_VERDICT
        if report is not None and report.tolerance > 1 and safety.is_whole:
            limits = (of.nodes for of in (report.no_data_loss, report.reads, report.writes))
            if all(limit is not None and limit.count > 1 for limit in limits):
                return f"Any two {'more ' if safety.is_missing_some else ''}machines can be lost."
        is_failing = report is not None and report.writes.drives.count < 0
        if is_failing and msgspec.structs.replace(safety, is_writable=True).is_whole:
            return "Large objects cannot be written now: too few nodes have working drives and free space."
        return line_of(safety)


def ask_for_status(given: Given, environ: Mapping[str, str], config: Path | None) -> ClusterStatus:
    """Fetch the cluster's status from the configured node. Raises `StartupError`."""
    return dial_node(given, environ, config, partial(query_status, with_space=True))


async def query_status(node: Client, *, with_space: bool = False) -> ClusterStatus:
    async with asyncio.TaskGroup() as group:
        safety = _start(group, node, SAFETY)
        warnings = _start(group, node, POLICY_WARNINGS)
        level = _start(group, node, FEATURE_LEVEL)
        problems = _start(group, node, PROBLEMS)
        tolerance = _start(group, node, FAULT_TOLERANCE)
        versions = _start(group, node, ETCD_VERSIONS)
        space = None
        if with_space:
            space = await _call(node, SPACE)
    # Called last, so that it counts the losses of every rebuild that `safety` shows as finished.
    healing = await _call(node, HEALING)
    return ClusterStatus(
        nodes=await VIEWS.call(node, None),
        safety=safety.result(),
        policy_warnings=warnings.result() or (),
        feature_level=level.result(),
        problems=problems.result() or (),
        fault_tolerance=tolerance.result(),
        healing=healing,
        space=space,
        etcd_versions=versions.result() or {},
    )


def _start(
    group: asyncio.TaskGroup, node: Client, method: Method[None, T]
) -> asyncio.Task[T | None]:
    call = _call(node, method)
    return group.create_task(call)


async def _call(node: Client, method: Method[None, T]) -> T | None:
    """Call an RPC and return its result, or None if the node does not support the RPC or the call fails."""
    try:
        return await method.call(node, None)
    except ObjstoreError:
        return None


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
