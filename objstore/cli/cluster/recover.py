"""Requests and output of `objstore-node cluster recover`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from itertools import count
from typing import Final

import msgspec

from objstore.cli.cluster.control_store_backup import time_of
from objstore.cli.output import echo
from objstore.etcd.recovery.rebuild import RECOVER
from objstore.model.errors import Unavailable
from objstore.model.plural import counted
from objstore.node_management.recovery.command import RECOVER_CLUSTER, RecoverCommand
from objstore.node_management.recovery.report import RecoveryReport, ShardLoss
from objstore.rpc.client import Client
from objstore.rpc.router import is_unknown_method
from objstore.runtime.tasks import background

__all__ = ["plan_lines", "result_lines", "run_recovery", "show_plan"]

_STARTING_TRIES: Final = 16
_STARTING_PAUSE_S: Final = 0.5
_PROGRESS_S: Final = 4.0
_OLDER_RELEASE: Final = (
    "A node runs an older release, so only etcd is rebuilt. If the catalog has lost its majority too, upgrade the "
    "surviving nodes and repeat the command."
)


async def run_recovery(
    node: Client, command: RecoverCommand, show: Callable[[str], None]
) -> RecoveryReport:
    """Show the recovery plan and the data that may be lost. Then run the recovery, unless this is a dry run."""
    try:
        plan = await _plan(node, command)
    except Unavailable as error:
        if command.is_dry_run or not is_unknown_method(error):
            raise
        show(_OLDER_RELEASE)
        recovered = await RECOVER.call(node, list(command.without))
        report = RecoveryReport(**msgspec.structs.asdict(recovered))
        for line in _loss_lines(report):
            show(line)
        return report
    for line in plan_lines(plan):
        show(line)
    if command.is_dry_run:
        return plan
    report = await _call(node, command)
    stated = set(plan_lines(plan))
    for line in plan_lines(report):
        if line not in stated:
            show(f"Changed since the plan: {line.strip()}")
    return report


async def show_plan(node: Client, command: RecoverCommand, show: Callable[[str], None]) -> None:
    """Show what a recovery would do. An older release has no dry run."""
    try:
        show("\n".join(plan_lines(await _plan(node, command))))
    except Unavailable as error:
        if not is_unknown_method(error):
            raise
        show(_OLDER_RELEASE)


async def _plan(node: Client, command: RecoverCommand) -> RecoveryReport:
    """Request a dry run of the recovery. Retry for a few seconds on "unknown method", because the node may still be starting."""
    request = msgspec.structs.replace(command, is_dry_run=True)
    for _ in range(_STARTING_TRIES):
        try:
            return await _call(node, request)
        except Unavailable as error:
            if not is_unknown_method(error):
                raise
        await asyncio.sleep(_STARTING_PAUSE_S)
    return await _call(node, request)


async def _call(node: Client, command: RecoverCommand) -> RecoveryReport:
    """Report progress, because a lost etcd shows only as timeouts."""
    step = "Checking etcd and the catalog" if command.is_dry_run else "Recovering"

    async def report() -> None:
        for number in count(1):
            await asyncio.sleep(_PROGRESS_S)
            echo(f"{step} ({number * _PROGRESS_S:.0f} s)", err=True)

    async with background(report):
        return await RECOVER_CLUSTER.call(node, command)


def plan_lines(plan: RecoveryReport) -> Iterator[str]:
    """Yield the output lines for a recovery plan: its steps, and the data that may be missing afterwards."""
    if plan.completed_at:
        yield f"An earlier run completed this recovery at {time_of(plan.completed_at)}. Its plan was:"
    else:
        yield "Recovery plan:"
    if plan.rebuilds_etcd:
        records = counted(plan.items, "record")
        yield f"  Rebuild etcd, which stores buckets, users and keys, from the copy on {plan.source} ({records})."
    if plan.lost_nodes:
        yield (
            f"  Remove {', '.join(plan.lost_nodes)}. "
            "A removed node can return only with new, empty directories. Keep its old directories."
        )
    if plan.forced_partitions:
        partitions = counted(plan.forced_partitions, "metadata partition")
        yield f"  Recover {partitions} of the catalog from the most up-to-date surviving replicas."
    for copy in plan.copies:
        yield f"  Use the catalog in {copy}, which is not in service but has the latest writes that survive."
    if plan.empty_partitions:
        yield f"  Recreate {counted(plan.empty_partitions, 'metadata partition')} empty, because no replica survives."
    yield from _loss_lines(plan)


def _loss_lines(report: RecoveryReport) -> Iterator[str]:
    if report.backup_at:
        yield f"MAY BE MISSING: changes to buckets, users, keys and settings after the backup of {time_of(report.backup_at)}."
    if report.not_heard:
        yield (
            f"MAY BE MISSING: changes to buckets, users, keys and settings that only {', '.join(report.not_heard)} received. "
            "Check the last ones before the loss, especially deleted keys."
        )
    if report.may_lack_writes:
        yield (
            "MAY BE MISSING: writes and deletes that only the lost replicas received. Usually these are only the last ones "
            "before the loss. If a surviving replica was offline before, they are all those since then."
        )
    if report.shard_loss is not None:
        yield from _shard_lines(report.shard_loss)
    elif report.lost_nodes:
        yield "UNKNOWN: how many objects need the shards of the removed nodes. Erasure-coded objects may become unreadable."
    if report.empty_partitions:
        yield (
            f"LOST: all objects and uploads in {counted(report.empty_partitions, 'metadata partition')}. Their names are "
            "lost too, so `cluster check` cannot list them. The buckets remain; set their versioning state again."
        )
    if report.obstacle:
        yield f"NOT RECOVERED: {report.obstacle}."
    if report.is_complete and report.expelled_nodes:
        yield "The remaining nodes have everything that was acknowledged, so nothing is missing."
    elif report.is_complete:
        yield "Every node responded, so nothing that was acknowledged is missing."


def _shard_lines(loss: ShardLoss) -> Iterator[str]:
    about = "about " if loss.is_estimate else ""
    if loss.objects:
        yield (
            f"LOST: {about}{counted(loss.objects, 'object')} with too few copies or erasure-coded shards on the other nodes, "
            "counting versions and open uploads. They stay listed but unreadable. To keep them, start a lost node with its "
            "disks instead, on another machine if necessary."
        )
        for node, objects in loss.by_node.items():
            yield f"  {node} holds shards of {about}{counted(objects, 'such object')}."
    elif not loss.uncounted_partitions:
        scope = "in a sample " if loss.is_estimate else ""
        yield f"No object {scope}needs the shards of {', '.join(loss.by_node)}."
    if loss.uncounted_partitions:
        yield (
            f"UNKNOWN: how many objects in {counted(loss.uncounted_partitions, 'metadata partition')} need the shards of "
            f"{', '.join(loss.by_node)}. A catalog is damaged, or its node runs an older release."
        )


def result_lines(report: RecoveryReport) -> Iterator[str]:
    """Yield the output lines that report the outcome of `cluster recover` and the operator's next steps."""
    if report.is_dry_run:
        yield "This was a dry run. Nothing was changed."
        return
    if report.rebuilds_etcd and not report.completed_at:
        yield "etcd was rebuilt. The other nodes join it automatically."
    if report.obstacle:
        yield "The catalog is not recovered yet. Remove the obstacle above, and repeat the command."
    elif report.expelled_nodes and (report.is_complete or not report.changes_catalog):
        yield f"The cluster continues without {', '.join(sorted(report.addresses))}."
        yield "Run `objstore-node cluster status` to see its redundancy."
    elif report.changes_catalog:
        yield "The catalog was recovered. The surviving data has reduced redundancy, or none, until it is rebuilt:"
        yield "  1. Replace each lost node or drive with new directories, unless you have done that."
        yield "  2. Run `objstore-node cluster wait`, which returns when the cluster can tolerate the loss of a node again."
        yield "  3. Run `objstore-node cluster check`, which reads all data and lists any object that is lost."
