"""The verdict of the health report."""

from __future__ import annotations

import asyncio
from dataclasses import fields, replace

import msgspec
import pytest

from objstore.cluster.peers.peer import NodeView
from objstore.health.diagnosis import LINKS, Problem, no_response
from objstore.health.node_loss_verdict import Redundancy
from objstore.health.report import HealthChecks, HealthReport, conclude
from objstore.jobs.heal_progress import HealingStatus, HealProgress
from objstore.model.errors import Unavailable
from objstore.model.reports.fault_tolerance import FaultTolerance, LossLimit, LossLimits

GUARANTEES = ("no_data_loss", "reads", "writes")
NODES = [NodeView(address="a", state="self"), NodeView(address="b", state="alive")]


def tolerance(failing="", **more):
    limits = {
        name: LossLimits(nodes=None, drives=LossLimit(-(name == failing), ("data",)), zones=None)
        for name in GUARANTEES
    }
    return FaultTolerance(tolerance=1, **limits, **more)


def returning(value):
    return lambda: asyncio.sleep(0, value)


async def fail():
    raise Unavailable("no quorum")


async def hang():
    await asyncio.Event().wait()


@pytest.mark.parametrize("broken", [fail, hang])
@pytest.mark.parametrize("name", [one.name for one in fields(HealthChecks)])
def test_any_check_that_fails_or_hangs_makes_the_health_unknown(monkeypatch, name, broken):
    checks = HealthChecks(
        problems={"drives": returning([])}, fault_tolerance=returning(tolerance())
    )
    assert asyncio.run(checks.report()).health == "healthy"
    if broken is hang:
        monkeypatch.setattr("objstore.health.diagnosis._CHECK_S", 0.05)
    checks = replace(checks, **{name: {"drives": broken} if name == "problems" else broken})
    report = asyncio.run(checks.report())
    assert (report.health, report.is_healthy(), report.is_ready()) == ("unknown", False, False)


@pytest.mark.parametrize("failing", GUARANTEES)
def test_a_guarantee_that_does_not_hold_is_a_problem(failing):
    report = conclude(HealthReport(fault_tolerance=tolerance(failing)))
    assert (report.health, len(report.problems)) == ("failing", 1)


def test_unfinished_healing_is_shown_but_is_no_problem():
    rebuild = HealthReport(healing=HealingStatus(rebuild=HealProgress()))
    for report in (rebuild, HealthReport(fault_tolerance=tolerance(is_lower_bound=True))):
        assert (conclude(report).health, conclude(report).is_healthy()) == ("healing", True)


@pytest.mark.parametrize(("unready", "health"), [(("a",), "degraded"), (("a", "b"), "failing")])
def test_a_cluster_fails_only_if_no_node_is_ready(unready, health):
    problem = Problem(name="lease", text="none", nodes=unready, is_blocking=True)
    for nodes in (NODES, [*NODES, NodeView(address="c", state="down")]):
        report = conclude(HealthReport(nodes=nodes, problems=[problem]))
        assert (report.health, report.is_ready()) == (health, False)


def test_a_node_that_is_down_is_one_problem_and_a_cut_link_between_others_is_not_hidden():
    cut = Problem(name=LINKS, text="no response from 1 of 3 nodes", nodes=("b",))
    silent = no_response("its readiness", "c")
    for state, names in (("down", ["nodes"]), ("alive", [LINKS, "unknown"])):
        nodes = [*NODES, NodeView(address="c", state=state)]
        report = conclude(HealthReport(nodes=nodes, problems=[cut, silent]))
        assert (report.health, [one.name for one in report.problems]) == ("degraded", names)


@pytest.mark.parametrize(
    ("severity", "released_name", "health", "is_ready"),
    [
        ("skipped", "unsupported", "unknown", True),
        ("unknown", "unknown", "unknown", False),
        ("warning", "drive", "degraded", True),
        ("error", "nodes", "degraded", False),
        ("loss", "scrub", "failing", True),
        ("loss", "data", "failing", True),
        ("outage", "reads", "failing", False),
    ],
)
def test_the_severity_decides_and_follows_from_the_name_for_an_older_node(
    severity, released_name, health, is_ready
):
    report = conclude(HealthReport(problems=[Problem(name="new", text="", severity=severity)]))
    assert (report.health, report.is_ready()) == (health, is_ready)
    released = msgspec.msgpack.encode({"name": released_name, "text": ""})
    assert msgspec.msgpack.decode(released, type=Problem).severity == severity


def test_full_drives_are_named_as_a_cause_of_unconfirmed_writes():
    full = Problem(name="space", text="1 of 1 catalog drive out of space or inodes")
    report = conclude(HealthReport(fault_tolerance=tolerance("no_data_loss"), problems=[full]))
    assert "full or offline" in report.problem("data").text


@pytest.mark.parametrize(
    ("cause", "verdict"), [("catalog", "Uploads of any size"), ("data", "Large objects")]
)
def test_the_verdict_says_which_uploads_fail(cause, verdict):
    writes = LossLimits(nodes=None, drives=LossLimit(-1, (cause,)), zones=None)
    report = HealthReport(
        safety=Redundancy(catalogue=1, data=1, is_writable=False),
        fault_tolerance=msgspec.structs.replace(tolerance(), writes=writes),
    )
    assert report.node_loss_verdict().startswith(verdict)
