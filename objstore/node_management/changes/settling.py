"""The rules by which `objstore-node cluster wait` decides that a cluster is ready, balanced and fault tolerant."""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from objstore.health.diagnosis import DRIVE_HEALING, UNRECOVERABLE
from objstore.health.node_loss_verdict import Redundancy, line_of
from objstore.health.report import HealthReport
from objstore.jobs.healing.rebalance_progress import loss_advice
from objstore.node_management.changes.requests import CHANGE, ChangeRequest, Outlook
from objstore.rpc.client import Client

__all__ = ["WaitState", "wait_state"]

_PAIR: Final = 2
"""The size of a cluster with two data nodes, which is a special case for `cluster wait`.

Such a cluster needs both nodes to write large objects, so the command does not require that writes survive the loss of a node.
"""
_REPAIRS_NOTE: Final = (
    "Note: objects that were written during an outage may still lack full redundancy. "
    "This command does not wait for their repair. The metric objstore_repair_queue_extents of each node shows what is left."
)
_NO_TOLERANCE_NOTE: Final = (
    "Note: the cluster cannot tolerate the loss of a node; `objstore-node cluster status` says why."
)
_OBSTACLES: Final = frozenset({"catalogue", "etcd", "rebalance"})
"""The names of the problems in `cluster status` that can keep a rebalance from finishing."""


class WaitState(NamedTuple):
    """The state of a cluster, as far as `cluster wait` is concerned."""

    reason: str = ""
    """Why the cluster is not settled. Empty if it is."""
    is_data_loss: bool = False
    """Objects are unrecoverable, so waiting cannot help."""
    notes: tuple[str, ...] = ()
    """What a settled cluster may still lack."""


async def wait_state(node: Client, status: HealthReport, *, is_balance_enough: bool) -> WaitState:
    """Decide from a node's health report and its rebalance plan whether the cluster is settled."""
    if error := status.with_severity("error"):
        nodes = ", ".join(error.nodes)
        return WaitState(f"{nodes} is not ready: {error.text}" if nodes else error.text)
    unknown = status.with_severity("unknown")
    if unknown or status.safety is None:
        return WaitState(unknown.text if unknown else "the node is still starting")
    plan = await CHANGE.call(node, ChangeRequest(is_trial=True))
    if not plan.is_in_place:
        return _unbalanced(status, plan)
    return _balanced(status, status.safety, may_be_small=is_balance_enough or plan.is_shrunk)


def _unbalanced(status: HealthReport, plan: Outlook) -> WaitState:
    """Return what a cluster with an unfinished rebalance is waiting for, or that lost data keeps it from finishing."""
    move = plan.move
    if move and move.ring_version == plan.ring_version and move.has_only_lost:
        if status.problem(UNRECOVERABLE) or move.superseded:
            return WaitState(loss_advice(move), is_data_loss=True)
        return WaitState("the rebalance retries the objects that were unrecoverable")
    if obstacle := status.problem(*_OBSTACLES):
        return WaitState(obstacle.text)
    if not plan.has_shards_to_move:
        return WaitState("; ".join(plan.unfinished))
    return WaitState("the rebalance is running; `objstore-node cluster plan` shows its progress")


def _balanced(status: HealthReport, safety: Redundancy, *, may_be_small: bool) -> WaitState:
    """Return the state of a balanced cluster. With `may_be_small`, it need not survive the loss of a node to be settled."""
    if drive := status.problem(DRIVE_HEALING):
        return WaitState(f"{drive.nodes[0]}: {drive.text}")
    notes = []
    if intolerance := _intolerance(status, safety):
        if safety.rebuilding or safety.control_error or not may_be_small:
            return WaitState(intolerance)
        notes.append(_NO_TOLERANCE_NOTE)
    if loss := status.problem(UNRECOVERABLE):
        return WaitState(loss.text, is_data_loss=True)
    if status.fault_tolerance is None or status.fault_tolerance.is_lower_bound:
        notes.append(_REPAIRS_NOTE)
    return WaitState(notes=tuple(notes))


def _intolerance(status: HealthReport, safety: Redundancy) -> str:
    """Return why a balanced cluster does not survive the losses that it should, or an empty string."""
    if safety.data_nodes == _PAIR:
        safety = msgspec.structs.replace(safety, is_writable=True)
    if not safety.is_whole:
        return line_of(safety, status.running_nodes())
    if status.fault_tolerance is not None and not status.fault_tolerance.is_reached:
        return "the cluster does not survive two losses yet; `objstore-node tolerance` shows what limits it"
    return ""
