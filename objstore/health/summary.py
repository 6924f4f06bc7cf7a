"""The summary of a health report in sentences: which requests work, what the next failure would cost, and what to do. Pure.

The console builds the same sentences in `console/web/pages/monitoring/summary.js`, so that it can translate them. A test compares
the two.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import msgspec

from objstore.health.diagnosis import UNRECOVERABLE, Problem
from objstore.health.report import HealthReport, offline_nodes
from objstore.model.plural import counted
from objstore.model.reports.fault_tolerance import FaultTolerance, LossLimit

__all__ = ["SENTENCES", "etcd_damage", "next_step", "redundancy", "requests", "summary_lines"]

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
_DAMAGED_MEMBER: Final = "etcd keeps exiting"
_MEMBERS_MAX: Final = 5
_OFFLINE_DRIVES: Final = re.compile(r"\d+ of \d+ [a-z ]+ offline")
"""The readiness notice `directories` counts the offline drives, and says which keys cannot be used during a failover."""


def summary_lines(report: HealthReport) -> Iterator[str]:
    yield f"Requests: {requests(report)}"
    yield f"Redundancy: {redundancy(report)}"
    if report.fault_tolerance and not etcd_damage(report):
        yield from (f"  {note}" for note in report.fault_tolerance.notes)
    if step := next_step(report):
        yield f"Next step: {step}"


def requests(report: HealthReport) -> str:
    """Say which requests work now."""
    if _is_server_down(report):
        return SENTENCES["requests.no-server"]
    absent = {at for one in report.problems if one.is_blocking for at in one.nodes}
    absent.update(offline_nodes(report))
    if report.nodes and len(absent) >= len(report.nodes):
        return SENTENCES["requests.no-node"]
    if report.fault_tolerance is None:
        return SENTENCES["unknown"]
    reads, writes = report.fault_tolerance.reads.drives, report.fault_tolerance.writes.drives
    if reads.count < 0:
        key = "fail" if writes.count < 0 else "no-reads"
        is_bound = report.fault_tolerance.is_lower_bound and reads.limited_by == ("data",)
        if key == "no-reads" and is_bound and not (absent or _has_offline_drives(report)):
            key = "unconfirmed"
    elif writes.count < 0:
        key = "no-changes" if writes.limited_by == ("etcd",) else "no-writes"
    elif report.problem(*_EXCEPTIONS) or "cannot be" in _drive_notices(report):
        key = "exceptions"
    else:
        key = "some-nodes" if absent else "work"
    return SENTENCES[f"requests.{key}"]


def redundancy(report: HealthReport) -> str:
    """Say how many further failures the store survives, or what the next one would cost."""
    tolerance = report.fault_tolerance
    if tolerance is None:
        return SENTENCES["unknown"]
    more = "more " if offline_nodes(report) or _has_offline_drives(report) else ""
    if tolerance.no_data_loss.drives.count < 0:
        if _availability_step(report) in {"starting", "etcd-damaged"}:
            return SENTENCES["loss.starting"]
        cause = "full" if report.problem("space") else "gone"
        return SENTENCES[f"loss.{'exceeded' if more else cause}"]
    safety = report.safety and msgspec.structs.replace(report.safety, is_writable=True)
    subjects: dict[str, list[str]] = {}
    for kind, noun in _KINDS.items():
        if getattr(tolerance.reads, kind):
            # The verdict on the loss of a node is stricter than the limits while a drive is rebuilt or etcd lacks a member.
            is_hindered = kind != "drives" and safety is not None and not safety.is_whole
            outcome, count = _outcome(tolerance, kind, is_hindered=is_hindered)
            subjects.setdefault(outcome, []).append(counted(count, more + noun))
    return " ".join(
        SENTENCES[f"loss.{outcome}"].format(what=" or ".join(what))
        for outcome, what in subjects.items()
    )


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


def next_step(report: HealthReport) -> str:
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
    without = " --without ".join(offline_nodes(report))
    return " ".join(SENTENCES[f"step.{step}"].format(without=without) for step in steps)


def etcd_damage(report: HealthReport) -> list[Problem]:
    """Return the problems of damaged etcd members, if all nodes respond and the other members are too few to replace them."""
    found = [one for one in report.problems if _DAMAGED_MEMBER in one.text]
    tolerated = max(1, (min(len(report.nodes), _MEMBERS_MAX) - 1) // 2)
    is_majority = len({at for one in found for at in one.nodes}) > tolerated
    return found if is_majority and not offline_nodes(report) else []


def _has_shrunk_to_one_node(report: HealthReport) -> bool:
    notes = report.fault_tolerance.notes if report.fault_tolerance else ()
    is_lowered = any("lowers the redundancy" in note for note in notes)
    return is_lowered and report.safety is not None and report.safety.data_nodes == 1


def _availability_step(report: HealthReport) -> str:
    """Drives come last, because those of a node that is offline or starting count as offline too."""
    if offline := offline_nodes(report):
        is_majority_lost = 2 * len(offline) >= len(report.nodes) and report.problem("reads", "etcd")
        return "majority" if is_majority_lost else "nodes"
    if etcd_damage(report):
        return "etcd-damaged"
    if report.problem("etcd") and report.problem("writes", "state"):
        return "etcd"
    if report.nodes and report.problem("state"):
        return "starting"
    if _has_offline_drives(report):
        return "many-drives" if report.problem("data", "reads") else "drives"
    return ""


def _is_server_down(report: HealthReport) -> bool:
    return not report.nodes and report.problem("state") is not None


def _has_offline_drives(report: HealthReport) -> bool:
    return _OFFLINE_DRIVES.search(_drive_notices(report)) is not None


def _drive_notices(report: HealthReport) -> str:
    return "; ".join(one.text for one in report.problems if one.name == "directories")
