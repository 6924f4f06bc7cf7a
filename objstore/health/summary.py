"""The summary of a health report in sentences: which requests work, what the next failure would cost, and what to do. Pure.

`summarize` chooses the sentences by their keys. The commands print them in English, and the console translates them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from objstore.drive_management.monitoring.readiness_messages import (
    reports_failing_requests,
    reports_offline_drives,
)
from objstore.health.diagnosis import DAMAGED_ETCD_MEMBER, UNRECOVERABLE, Problem
from objstore.health.report import HealthReport, HealthSummary, SummarySentence, offline_nodes
from objstore.model.plural import counted
from objstore.model.reports.fault_tolerance import FaultTolerance, LossLimit

__all__ = ["SENTENCES", "etcd_damage", "in_english", "summarize", "summary_lines"]

SENTENCES: Final = {
    "requests.work": "Reads and writes work.",
    "requests.some-nodes": "Reads and writes work on the nodes that are online and ready.",
    "requests.exceptions": "Reads and writes work, except where a listed problem says otherwise.",
    "requests.no-changes": "Objects can be read and written, but buckets, users and keys cannot be changed.",
    "requests.no-writes": "Reads work, but some or all writes fail.",
    "requests.no-reads": "Some objects cannot be read or listed.",
    "requests.unconfirmed": (
        "Writes work. Some objects may be unreadable, but the server cannot tell until it has moved or repaired their data."
    ),
    "requests.fail": "Some or all reads and writes fail.",
    "requests.no-server": "The server is stopped, starting or shutting down, so it serves no requests.",
    "requests.no-node": "None of the nodes that respond is ready, so requests fail.",
    "unknown": "Unknown, because the check could not be made.",
    "loss.survived": "The store survives the loss of {what}.",
    "loss.writes": "If {what} fails, all data stays readable, but some writes can fail.",
    "loss.requests": "If {what} fails, some requests can fail, but no data is lost.",
    "loss.recent": "If {what} fails, some requests can fail, and the writes of the last minute can be lost.",
    "loss.data": "If {what} fails, data can be lost.",
    "loss.exceeded": "Data may be lost unless the offline drives or nodes come back.",
    "loss.starting": "Unknown until the nodes have started, because their drives count as offline until then.",
    "loss.full": "Unknown while drives are full.",
    "loss.gone": "Some data may be lost already, because too many of its drives were replaced or removed.",
    "step.server": "Start the server, or wait until it is ready.",
    "step.nodes": (
        "Start the offline nodes or repair the network, and do not stop another node. "
        "Replace a node that is permanently lost."
    ),
    "step.majority": (
        "Start the offline nodes or repair the network. Only if they are permanently lost, see what a recovery would do with "
        "`objstore-node cluster recover --without {without} --dry-run`."
    ),
    "step.etcd": (
        "Fix the listed problem of etcd. If it has lost its majority and does not regain it within a few minutes, "
        "see what a recovery would do with `objstore-node cluster recover --dry-run`."
    ),
    "step.etcd-damaged": (
        "Most members of etcd are damaged, so waiting does not help. Keep all nodes running, "
        "and see what a recovery would do with `objstore-node cluster recover --dry-run`."
    ),
    "step.starting": "Wait for the nodes that are starting or shutting down. Their drives count as offline until they are ready.",
    "step.one-node": "All data depends on one node. Unless you want that, start two more nodes with empty directories.",
    "step.drives": "Mount each offline drive again, or replace it if it has failed.",
    "step.many-drives": "Bring the offline drives back, and do not erase them: they may have the only copy of some data.",
    "step.space": "Delete objects, or add capacity.",
    "step.damage": "Run `objstore-node scrub list`, which names each affected object and its remedy.",
    "step.scrub": "Run `objstore-node scrub start --wait` to find the objects that are lost.",
    "step.problems": "Fix the listed problems.",
    "step.unknown": "Check again. If a check keeps failing, look for a hung drive or an overloaded node.",
    "step.healing": "None. The store is repairing or moving data by itself.",
}
"""By the key that follows `summary.` in the console's texts."""

_KINDS: Final = {"nodes": "node", "zones": "zone", "drives": "drive"}
_EXCEPTIONS: Final = (UNRECOVERABLE, "catalogue", "master-keys", "rollback")
"""The problems that can make requests fail although enough drives and nodes are online."""
_MEMBERS_MAX: Final = 5


def summarize(report: HealthReport) -> HealthSummary:
    return HealthSummary(
        requests=[SummarySentence(_requests(report))],
        redundancy=_redundancy(report),
        next_step=_next_step(report),
    )


def summary_lines(report: HealthReport) -> Iterator[str]:
    """Yield the lines that the commands print. They do not use `report.summary`, because an older node sends none."""
    summary = summarize(report)
    yield f"Requests: {in_english(summary.requests)}"
    yield f"Redundancy: {in_english(summary.redundancy)}"
    if report.fault_tolerance and not etcd_damage(report):
        yield from (f"  {note}" for note in report.fault_tolerance.notes)
    if summary.next_step:
        yield f"Next step: {in_english(summary.next_step)}"


def in_english(sentences: Iterable[SummarySentence]) -> str:
    texts = []
    for one in sentences:
        more = "more " if one.is_additional else ""
        what = " or ".join(counted(n, more + _KINDS[kind]) for kind, n in one.counts.items())
        texts.append(SENTENCES[one.key].format(what=what, without=" --without ".join(one.nodes)))
    return " ".join(texts)


def _requests(report: HealthReport) -> str:
    """Return the key of the sentence that says which requests work now."""
    if _is_server_down(report):
        return "requests.no-server"
    absent = {at for one in report.problems if one.is_blocking for at in one.nodes}
    absent.update(offline_nodes(report))
    if report.nodes and len(absent) >= len(report.nodes):
        return "requests.no-node"
    if report.fault_tolerance is None:
        return "unknown"
    reads, writes = report.fault_tolerance.reads.drives, report.fault_tolerance.writes.drives
    if reads.count < 0:
        key = "fail" if writes.count < 0 else "no-reads"
        is_bound = report.fault_tolerance.is_lower_bound and reads.limited_by == ("data",)
        if key == "no-reads" and is_bound and not (absent or _has_offline_drives(report)):
            key = "unconfirmed"
    elif writes.count < 0:
        key = "no-changes" if writes.limited_by == ("etcd",) else "no-writes"
    elif report.problem(*_EXCEPTIONS) or reports_failing_requests(_drive_notices(report)):
        key = "exceptions"
    else:
        key = "some-nodes" if absent else "work"
    return f"requests.{key}"


def _redundancy(report: HealthReport) -> list[SummarySentence]:
    """Say how many further failures the store survives, or what the next one would cost."""
    tolerance = report.fault_tolerance
    if tolerance is None:
        return [SummarySentence("unknown")]
    is_degraded = bool(offline_nodes(report)) or _has_offline_drives(report)
    if tolerance.no_data_loss.drives.count < 0:
        if _availability_step(report) in {"starting", "etcd-damaged"}:
            return [SummarySentence("loss.starting")]
        cause = "full" if report.problem("space") else "gone"
        return [SummarySentence(f"loss.{'exceeded' if is_degraded else cause}")]
    safety = report.safety and msgspec.structs.replace(report.safety, is_writable=True)
    outcomes: dict[str, dict[str, int]] = {}
    for kind in _KINDS:
        if getattr(tolerance.reads, kind):
            # The verdict on the loss of a node is stricter than the limits while a drive is rebuilt or etcd lacks a member.
            is_hindered = kind != "drives" and safety is not None and not safety.is_whole
            outcome, count = _outcome(tolerance, kind, is_hindered=is_hindered)
            outcomes.setdefault(outcome, {})[kind] = count
    return [
        SummarySentence(f"loss.{outcome}", counts, is_additional=is_degraded)
        for outcome, counts in outcomes.items()
    ]


def _outcome(tolerance: FaultTolerance, kind: str, *, is_hindered: bool) -> tuple[str, int]:
    """Return `survived` and how many failures of a kind are, or else the effect of one failure."""
    older = tolerance.older_writes or tolerance.no_data_loss
    kept, kept_older, reads, writes = (
        getattr(limits, kind).count
        for limits in (tolerance.no_data_loss, older, tolerance.reads, tolerance.writes)
    )
    if kept < 1:
        return "recent" if kept_older > 0 else "data", 1
    if reads < 1 or is_hindered:
        return "requests", 1
    return ("writes", 1) if writes < 1 else ("survived", min(kept, reads, writes))


def _next_step(report: HealthReport) -> list[SummarySentence]:
    """Say what the operator should do first. Empty for a healthy store."""
    steps = ["server"] if _is_server_down(report) else []
    steps += [step] if (step := _availability_step(report)) else []
    steps += ["space"] if report.problem("space") else []
    steps += ["damage"] if report.problem(UNRECOVERABLE) else []
    kept = report.fault_tolerance.no_data_loss.drives if report.fault_tolerance else None
    if not steps and report.health != "healthy":
        steps += ["one-node"] if _has_shrunk_to_one_node(report) else []
        steps += ["scrub"] if kept == LossLimit(-1, ("data",)) else []
    if not steps and report.health != "healthy":
        steps = [report.health if report.health in {"healing", "unknown"} else "problems"]
    offline = tuple(offline_nodes(report))
    return [
        SummarySentence(f"step.{step}", nodes=offline if step == "majority" else ())
        for step in steps
    ]


def etcd_damage(report: HealthReport) -> list[Problem]:
    """Return the problems of damaged etcd members, if all nodes respond and the other members are too few to replace them."""
    found = [one for one in report.problems if DAMAGED_ETCD_MEMBER in one.text]
    tolerated = max(1, (min(len(report.nodes), _MEMBERS_MAX) - 1) // 2)
    is_majority = len({at for one in found for at in one.nodes}) > tolerated
    return found if is_majority and not offline_nodes(report) else []


def _has_shrunk_to_one_node(report: HealthReport) -> bool:
    is_lowered = report.fault_tolerance is not None and report.fault_tolerance.is_redundancy_lowered
    return is_lowered and report.safety is not None and report.safety.data_nodes == 1


def _availability_step(report: HealthReport) -> str:
    """Drives come last, because those of a node that is offline or starting count as offline too."""
    if offline_nodes(report):
        return "majority" if _is_majority_offline(report) else "nodes"
    if etcd_damage(report):
        return "etcd-damaged"
    if report.problem("etcd") and report.problem("writes", "state"):
        return "etcd"
    if report.nodes and report.problem("state"):
        return "starting"
    if _has_offline_drives(report):
        return "many-drives" if report.problem("data", "reads") else "drives"
    return ""


def _is_majority_offline(report: HealthReport) -> bool:
    """Return whether the offline nodes have a majority of etcd or of a partition, which only a recovery can replace."""
    offline_count = len(offline_nodes(report))
    if 2 * offline_count >= len(report.nodes):
        return report.problem("reads", "etcd") is not None
    if offline_count == 1 or report.fault_tolerance is None:
        return False
    reads = report.fault_tolerance.reads.drives
    return reads.count < 0 and "catalog" in reads.limited_by


def _is_server_down(report: HealthReport) -> bool:
    return not report.nodes and report.problem("state") is not None


def _has_offline_drives(report: HealthReport) -> bool:
    return reports_offline_drives(_drive_notices(report))


def _drive_notices(report: HealthReport) -> str:
    return "; ".join(one.text for one in report.problems if one.name == "directories")
