"""`objstore-node cluster wait`: polls a node until the cluster is ready, balanced and fault tolerant.

An operator runs it between the steps of a procedure, such as a rolling upgrade, to learn when the next step is safe.
It waits until an offline drive has been healed around, if that is going to happen.
It does not wait for the repair queue, whose entries can be blocked indefinitely, for example by a full drive.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from objstore.cli.cluster.connection import Given, dial_node
from objstore.cli.cluster.status import query_health
from objstore.cli.errors import NodeUnavailable, UnknownOutcome
from objstore.jobs.rebalance_progress import loss_advice
from objstore.membership.health.diagnosis import DRIVE_HEALING, UNRECOVERABLE
from objstore.membership.health.redundancy import Redundancy, line_of
from objstore.membership.health.report import HealthReport
from objstore.membership.nodes.changes import CHANGE, ChangeRequest
from objstore.rpc.client import Client

__all__ = ["DataLoss", "RepairsPossible", "wait_until_settled"]

_POLL_S: Final = 1.0
_PAIR: Final = 2
"""The size of a cluster with two data nodes, which is a special case for `cluster wait`.

Such a cluster needs both nodes to write large objects, so the command does not require that writes survive the loss of a node.
"""
_OBSTACLES: Final = frozenset({"catalogue", "etcd", "rebalance"})
"""The names of the problems in `cluster status` that can keep a rebalance from finishing."""


class DataLoss(str):
    """A message that reports unrecoverable objects. Its type tells `cluster wait` to stop, because waiting cannot help."""

    __slots__ = ()


class RepairsPossible(str):
    """An empty reason: the cluster is settled, but its repair queue is not known to be empty."""

    __slots__ = ()


def wait_until_settled(
    given: Given,
    environ: Mapping[str, str],
    config: Path | None,
    timeout_s: float | None,
    report: Callable[[str], None],
) -> str:
    """Poll a node until the cluster is ready, balanced and fault tolerant. Then return an empty string or `RepairsPossible`.

    On a timeout, return the reason why the cluster is not in that state. If objects are unrecoverable, return a `DataLoss`.
    While waiting, call `report` with each new reason. Raises `StartupError` if the settings are invalid.
    """
    started_s, reported = time.monotonic(), ""
    while True:
        try:
            reason = dial_node(given, environ, config, _unsettled)
        except (NodeUnavailable, UnknownOutcome) as error:
            reason = error.causes[0]
        is_late = timeout_s is not None and time.monotonic() - started_s >= timeout_s
        if not reason or is_late or isinstance(reason, DataLoss):
            return reason
        if reason != reported:
            report(reported := reason)
        time.sleep(_POLL_S)


async def _unsettled(node: Client) -> str:
    status = await query_health(node)
    if error := status.with_severity("error"):
        return f"{', '.join(error.nodes)} is not ready: {error.text}" if error.nodes else error.text
    unknown = status.with_severity("unknown")
    if unknown or status.safety is None:
        return unknown.text if unknown else "the node is still starting"
    plan = await CHANGE.call(node, ChangeRequest(is_trial=True))
    if not plan.is_in_place:
        move = plan.move
        if move and move.ring_version == plan.ring_version and move.has_only_lost:
            if status.problem(UNRECOVERABLE) or move.superseded:
                return DataLoss(loss_advice(move))
            return "the rebalance retries the objects that were unrecoverable"
        if obstacle := status.problem(*_OBSTACLES):
            return obstacle.text
        return "the rebalance is running; `objstore-node cluster plan` shows its progress"
    return _degraded(status, status.safety) or _outcome(status)


def _degraded(status: HealthReport, safety: Redundancy) -> str:
    """Return what a balanced cluster still lacks, or an empty string."""
    if drive := status.problem(DRIVE_HEALING):
        return f"{drive.nodes[0]}: {drive.text}"
    if safety.data_nodes == _PAIR:
        safety = msgspec.structs.replace(safety, is_writable=True)
    if not safety.is_whole:
        return line_of(safety)
    if status.fault_tolerance is not None and not status.fault_tolerance.is_reached:
        return "the cluster does not survive two losses yet; `objstore-node cluster status` shows what limits it"
    return ""


def _outcome(status: HealthReport) -> str:
    """Return the result for a cluster that leaves nothing to wait for."""
    if loss := status.problem(UNRECOVERABLE):
        return DataLoss(loss.text)
    is_repaired = status.fault_tolerance is not None and not status.fault_tolerance.is_lower_bound
    return "" if is_repaired else RepairsPossible()
