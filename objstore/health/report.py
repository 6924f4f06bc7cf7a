"""The health report of a store. The commands, the console and the metrics render it, and add no verdict of their own."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias, TypeVar

import msgspec

from objstore.cluster.feature_level import LevelStatus
from objstore.cluster.peers.peer import NodeView
from objstore.health.backups import BackupStatus
from objstore.health.diagnosis import LINKS, UNRECOVERABLE, Problem, Severity, attempt
from objstore.health.node_loss_verdict import Redundancy, line_of
from objstore.jobs.heal_progress import HealingStatus
from objstore.model.plural import counted
from objstore.model.reports.fault_tolerance import COMPONENTS, FaultTolerance
from objstore.rpc.method import Method

__all__ = [
    "HEALTH",
    "Health",
    "HealthChecks",
    "HealthReport",
    "HealthSummary",
    "SummarySentence",
    "conclude",
    "offline_nodes",
]

T = TypeVar("T")
Health: TypeAlias = Literal["healthy", "healing", "unknown", "degraded", "failing"]
_Check: TypeAlias = Callable[[], Awaitable[T]]

_FAILING: Final = {
    "data": "acknowledged writes may be missing, because too few drives or nodes are online for {}",
    "reads": "some objects cannot be read or listed, because too few drives or nodes are online for {}",
    "writes": "some writes fail, because too few drives or nodes accept writes for {}",
}
"""The problem for each guarantee of the fault tolerance report, if it does not hold now. It ends with the affected components."""
_OFFLINE_OR_FULL: Final = (
    "too many drives are full or offline to confirm that all acknowledged writes are present in {}"
)


class SummarySentence(msgspec.Struct, frozen=True):
    """One sentence of a health summary, as a key and values, so that a client can translate it."""

    key: str
    """Identifies the sentence, such as `requests.work`. A later release can add keys."""
    counts: Mapping[str, int] = {}
    """The numbers of failing `nodes`, `zones` or `drives` that the sentence is about. A brief report has only `drives`."""
    is_additional: bool = False
    """These failures are in addition to drives or nodes that are offline now."""
    nodes: tuple[str, ...] = ()
    """The addresses of the nodes that the sentence names."""


class HealthSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The sentences of the lines `Requests`, `Redundancy` and `Next step` that `status` prints."""

    requests: Sequence[SummarySentence]
    redundancy: Sequence[SummarySentence]
    next_step: Sequence[SummarySentence]
    """Empty for a healthy store."""


class HealthReport(msgspec.Struct, frozen=True, kw_only=True):
    """The health of the store. A field is null or empty if its check failed, or if only a cluster has it."""

    health: Health = "unknown"
    """`failing`: requests fail or data is lost. `degraded`: there are other problems. `unknown`: no problem was found, but a
    check could not be made. `healing`: there is no problem, but a repair, rebuild or rebalance is unfinished.
    Otherwise `healthy`."""
    problems: Sequence[Problem] = ()
    """Each check that could not be made is a problem with the name `unknown`."""
    nodes: Sequence[NodeView] = ()
    safety: Redundancy | None = None
    feature_level: LevelStatus | None = None
    fault_tolerance: FaultTolerance | None = None
    healing: HealingStatus | None = None
    etcd_versions: Mapping[str, str] = {}
    """By node address."""
    backup: BackupStatus | None = None
    summary: HealthSummary | None = None
    """Follows from the other fields. Null if the node is still starting or runs an older release."""

    def problem(self, *names: str) -> Problem | None:
        return next((one for one in self.problems if one.name in names), None)

    def with_severity(self, *severities: Severity) -> Problem | None:
        return next((one for one in self.problems if one.severity in severities), None)

    def is_healthy(self) -> bool:
        return self.health in {"healthy", "healing"}

    def is_ready(self) -> bool:
        """Return whether all nodes respond and are ready, reads and writes work, and no check has failed."""
        return not self.with_severity("unknown", "error", "outage")

    def node_loss_verdict(self) -> str:
        """Say how many nodes a cluster can lose now. Scripts wait for the exact text."""
        safety, report = self.safety, self.fault_tolerance
        if safety is None:
            return "Fault tolerance is unknown: this node is not ready, or did not respond in time."
        if report is not None and report.tolerance > 1 and safety.is_whole:
            limits = (of.nodes for of in (report.no_data_loss, report.reads, report.writes))
            if all(limit is not None and limit.count > 1 for limit in limits):
                return f"Any two {'more ' if safety.is_missing_some else ''}machines can be lost."
        is_readable = msgspec.structs.replace(safety, is_writable=True).is_whole
        if report is not None and report.writes.drives.count < 0 and is_readable:
            if report.writes.drives.limited_by == ("catalog",):
                return (
                    "Uploads of any size fail now for keys with most catalog replicas on full drives. "
                    "Delete objects, or replace or retire those drives."
                )
            return "Large objects cannot be written now: too few nodes have working drives and free space."
        return line_of(safety, self.running_nodes())

    def running_nodes(self) -> set[str]:
        return {view.address for view in self.nodes}.difference(offline_nodes(self))


HEALTH: Final = Method[None, HealthReport]("cluster.health", 25.0)


async def _attempt_optional(
    subject: str, check: _Check[T] | None, failed: list[Problem]
) -> T | None:
    """Run a check as `attempt` does. Return None if the store has no such check."""
    return None if check is None else await attempt(subject, check, failed)


@dataclass(frozen=True, kw_only=True)
class HealthChecks:
    """The sources of a report. A check is None if the store does not have it, and its part of the report then stays empty."""

    problems: Mapping[str, _Check[Sequence[Problem]]]
    """By the subject of the check."""
    fault_tolerance: _Check[FaultTolerance]
    healing: _Check[HealingStatus] | None = None
    nodes: _Check[Sequence[NodeView]] | None = None
    safety: _Check[Redundancy] | None = None
    feature_level: _Check[LevelStatus] | None = None
    etcd_versions: _Check[Mapping[str, str]] | None = None
    backup: _Check[BackupStatus] | None = None

    async def report(self) -> HealthReport:
        """Run all checks. One that fails or takes too long becomes a problem."""
        failed: list[Problem] = []
        async with asyncio.TaskGroup() as group:
            start = group.create_task
            found = [start(attempt(name, one, failed)) for name, one in self.problems.items()]
            safety = start(_attempt_optional("the effect of losing a node", self.safety, failed))
            tolerance = start(attempt("the fault tolerance", self.fault_tolerance, failed))
            level = start(_attempt_optional("the feature level", self.feature_level, failed))
            versions = start(_attempt_optional("the versions of etcd", self.etcd_versions, failed))
            backup = start(_attempt_optional("the last backup", self.backup, failed))
        # This comes later, so that it counts the losses of every rebuild that `safety` shows as finished.
        healing = await _attempt_optional("the unrecoverable objects", self.healing, failed)
        nodes = await _attempt_optional("the nodes", self.nodes, failed)
        report = HealthReport(
            nodes=nodes or (),
            problems=[*(one for task in found for one in task.result() or ()), *failed],
            safety=safety.result(),
            feature_level=level.result(),
            fault_tolerance=tolerance.result(),
            healing=healing,
            backup=backup.result(),
            etcd_versions=versions.result() or {},
        )
        return conclude(report)


def conclude(report: HealthReport) -> HealthReport:
    """Add the problems that follow from the other fields, and the verdict. Pure."""
    problems = list(_problems(report))
    severities = {one.severity for one in problems}
    blocked = {node for one in problems if one.is_blocking for node in one.nodes or ("",)}
    blocked.update(offline_nodes(report))
    health: Health
    if severities & {"loss", "outage"} or len(blocked) >= max(1, len(report.nodes)):
        health = "failing"
    elif severities:
        health = "degraded" if severities & {"warning", "error"} else "unknown"
    else:
        is_moving = report.fault_tolerance and report.fault_tolerance.is_lower_bound
        health = (
            "healing" if is_moving or (report.healing and report.healing.rebuild) else "healthy"
        )
    return msgspec.structs.replace(report, health=health, problems=problems)


def offline_nodes(report: HealthReport) -> list[str]:
    return [view.address for view in report.nodes if view.state not in {"self", "alive"}]


def _problems(report: HealthReport) -> Iterator[Problem]:
    if offline := offline_nodes(report):
        yield Problem(name="nodes", text=f"no response from {', '.join(offline)}")
    # A node that is offline, starting or stopping is reported once, and not again for each check that it lacks.
    absent = {*offline, *(at for one in report.problems if one.name == "state" for at in one.nodes)}
    own = [view.address for view in report.nodes if view.state == "self"]
    for one in report.problems:
        subject = {"unknown": one.nodes, "skipped": own}.get(one.severity)
        is_silent = subject and subject[0] in absent
        is_explained = is_silent or (one.name == LINKS and offline)
        # Each node caches its own count of unrecoverable objects, so the current count replaces those.
        if not is_explained and not (one.name == UNRECOVERABLE and report.healing):
            yield one
    if report.healing and (count := report.healing.unrecoverable):
        text = f"{counted(count, 'damaged object')} cannot be repaired; `objstore-node scrub list` shows which"
        yield Problem(name=UNRECOVERABLE, text=text)
    if report.backup and report.backup.is_overdue:
        yield Problem(name="backup", text=report.backup.problem())
    if tolerance := report.fault_tolerance:
        guarantees = tolerance.no_data_loss, tolerance.reads, tolerance.writes
        # In a cluster, a node does not report the catalog replicas that it cannot write.
        texts = _FAILING | ({"data": _OFFLINE_OR_FULL} if report.problem("space") else {})
        for (name, text), limits in zip(texts.items(), guarantees, strict=True):
            if (limit := limits.drives).count < 0:
                parts = ", ".join(COMPONENTS.get(one, one) for one in limit.limited_by)
                yield Problem(name=name, text=text.format(parts))
