"""The sentences that say which requests work, what the next failure would cost, and what to do."""

from __future__ import annotations

import json
import re
from pathlib import Path

import msgspec
import pytest

import objstore
from objstore.cli.cluster.status import ClusterStatus
from objstore.cluster.peers.peer import NodeView
from objstore.drive_management.monitoring.readiness_messages import (
    Availability,
    degraded_state,
    offline_in_cluster,
)
from objstore.etcd.node_role import _DAMAGED
from objstore.health.diagnosis import Problem
from objstore.health.node_loss_verdict import Redundancy
from objstore.health.report import HealthReport, conclude
from objstore.health.summary import SENTENCES, in_english, summarize, summary_lines
from objstore.model.objects import Scheme
from objstore.model.reports.fault_tolerance import (
    COMPONENTS,
    FaultTolerance,
    LossLimit,
    LossLimits,
)

ONE_OFFLINE = Problem(name="directories", text="1 of 4 directories offline")


def requests(report):
    return in_english(summarize(report).requests)


def redundancy(report):
    return in_english(summarize(report).redundancy)


def next_step(report):
    return in_english(summarize(report).next_step)


def report_of(kept, older, reads, writes, *problems, by="data", **fields):
    """Each limit is a number of drives, or in a cluster a pair of nodes and drives."""

    def limits(counts):
        nodes, drives = counts if isinstance(counts, tuple) else (None, counts)
        of_nodes = None if nodes is None else LossLimit(nodes, (by,))
        return LossLimits(nodes=of_nodes, drives=LossLimit(drives, (by,)), zones=None)

    tolerance = FaultTolerance(
        tolerance=1,
        no_data_loss=limits(kept),
        older_writes=limits(older),
        reads=limits(reads),
        writes=limits(writes),
    )
    return conclude(HealthReport(fault_tolerance=tolerance, problems=problems, **fields))


def nodes(*states):
    return [NodeView(address=f"n{n}", state=state) for n, state in enumerate(states)]


def test_a_healthy_store_has_two_short_lines():
    assert list(summary_lines(report_of(1, 2, 1, 1))) == [
        "Requests: Reads and writes work.",
        "Redundancy: The store survives the loss of 1 drive.",
    ]


@pytest.mark.parametrize(
    ("limits", "words"),
    [
        ((3, 3, 2, 2), "The store survives the loss of 2 more drives."),
        ((1, 2, 2, 2), "The store survives the loss of 1 more drive."),
        ((1, 1, 1, 0), "all data stays readable, but some writes can fail."),
        ((1, 1, 0, 0), "some requests can fail, but no data is lost."),
        ((0, 1, 1, 1), "the writes of the last minute can be lost."),
        ((0, 0, 0, 0), "If 1 more drive fails, data can be lost."),
        ((-1, 0, -1, -1), "Data may be lost unless the offline drives or nodes come back."),
    ],
)
def test_redundancy_never_promises_more_than_the_lowest_limit(limits, words):
    assert redundancy(report_of(*limits, ONE_OFFLINE)).endswith(words)


def test_nodes_are_not_promised_while_the_verdict_on_them_is_stricter():
    def said(**safety):
        whole = Redundancy(catalogue=1, data=1, **safety)
        return redundancy(report_of(*[(1, 2)] * 4, safety=whole))

    assert said() == "The store survives the loss of 1 node or 2 drives."
    assert said(rebuilding=("n1",)).startswith("If 1 node fails, some requests can fail")


def test_an_outage_of_etcd_alone_leaves_objects_readable_and_writable():
    report = report_of(1, 1, 0, -1, by="etcd", nodes=nodes("self", "alive", "alive"))
    assert requests(report) == SENTENCES["requests.no-changes"]
    assert report.problem("writes").text.endswith("for etcd (bucket and user records)")


def test_requests_are_not_said_to_work_without_a_check_or_a_ready_node():
    assert requests(HealthReport()) == redundancy(HealthReport()) == SENTENCES["unknown"]
    stopped = Problem(name="state", text="stopped", is_blocking=True)
    assert requests(report_of(1, 1, 1, 1, stopped)) == SENTENCES["requests.no-server"]
    alone = Problem(name="lease", text="no lease", nodes=("n0",), is_blocking=True)
    report = report_of(1, 1, 1, 1, alone, nodes=nodes("self", "down", "down"))
    assert requests(report) == SENTENCES["requests.no-node"]
    failover = Problem(name="directories", text="1% of all keys cannot be read")
    assert requests(report_of(1, 1, 1, 1, failover)) == SENTENCES["requests.exceptions"]
    damage = Problem(name="scrub", text="1 damaged object cannot be repaired")
    assert requests(report_of(1, 1, 1, 1, damage)) == SENTENCES["requests.exceptions"]


def test_recovery_is_suggested_only_without_a_majority():
    assert "recover" not in next_step(report_of(1, 1, 0, 0, nodes=nodes("self", "alive", "down")))
    step = next_step(report_of(-1, 0, -1, -1, nodes=nodes("self", "down", "down")))
    assert "recover --without n1 --without n2 --dry-run" in step


def test_recovery_is_suggested_if_a_minority_of_the_nodes_has_the_majority_of_a_partition():
    five = nodes("self", "alive", "alive", "down", "down")
    step = next_step(report_of(-1, 0, -1, -1, by="catalog", nodes=five))
    assert "recover --without n3 --without n4 --dry-run" in step
    assert "recover" not in next_step(report_of(0, 0, 0, 0, by="catalog", nodes=five))
    assert "recover" not in next_step(report_of(-1, 0, -1, -1, by="data", nodes=five))


def test_replacement_is_not_suggested_for_drives_that_may_have_the_only_copy():
    assert "replace it" in next_step(report_of(1, 1, 0, 0, ONE_OFFLINE))
    assert "do not erase them" in next_step(report_of(0, 0, -1, -1, ONE_OFFLINE))
    leaderless = Problem(name="directories", text="no drive is offline, but some have no leader")
    assert next_step(report_of(1, 1, 1, 1, leaderless)) == SENTENCES["step.problems"]


def test_without_offline_drives_no_return_of_drives_is_suggested():
    removed = report_of(-1, -1, -1, 0)
    assert (redundancy(removed), next_step(removed)) == (
        SENTENCES["loss.gone"],
        SENTENCES["step.scrub"],
    )
    full = report_of(-1, -1, 0, -1, Problem(name="space", text="3 of 3 drives out of space"))
    assert (redundancy(full), next_step(full)) == (SENTENCES["loss.full"], SENTENCES["step.space"])


def test_the_drives_of_starting_nodes_are_not_taken_for_failed_ones():
    starting = Problem(name="state", text="starting", nodes=("n1", "n2"), is_blocking=True)
    etcd = Problem(name="etcd", text="etcd is unreachable or has no quorum")
    alive = nodes("self", "alive", "alive")
    for more, step in (((), "step.starting"), ((etcd,), "step.etcd")):
        report = report_of(-1, -1, -1, -1, ONE_OFFLINE, starting, *more, nodes=alive)
        assert next_step(report) == SENTENCES[step]


@pytest.mark.parametrize(
    ("states", "damaged", "is_the_cause"),
    [
        (("self", "alive", "alive"), ("n1", "n2"), True),
        (("self", "alive", "alive"), ("n1",), False),
        (("self", "alive", "alive", "down"), ("n1", "n2"), False),
        (("self", *["alive"] * 4), ("n1", "n2"), False),
        (("self", *["alive"] * 6), ("n1", "n2", "n3"), True),
    ],
)
def test_a_damaged_majority_of_etcd_is_the_only_advice(states, damaged, is_the_cause):
    starting = Problem(name="state", text="start the other nodes", nodes=damaged, is_blocking=True)
    damage = Problem(name="etcd-member", text=_DAMAGED, nodes=damaged)
    report = report_of(-1, -1, -1, -1, ONE_OFFLINE, starting, damage, nodes=nodes(*states))
    text = "\n".join(ClusterStatus.of(report).lines())
    assert "keeps exiting" in text
    assert (next_step(report) == SENTENCES["step.etcd-damaged"]) == is_the_cause
    assert ("5 other problems" in text) == ("start the other nodes" not in text) == is_the_cause
    assert (redundancy(report) == SENTENCES["loss.starting"]) == ("down" not in states)


def with_tolerance(report, **fields):
    tolerance = msgspec.structs.replace(report.fault_tolerance, **fields)
    return conclude(HealthReport(fault_tolerance=tolerance, safety=report.safety))


def test_a_lower_bound_is_not_stated_as_a_fact():
    removed = report_of(-1, -1, -1, 0)
    assert requests(removed) == SENTENCES["requests.no-reads"]
    moving = with_tolerance(removed, is_lower_bound=True)
    assert requests(moving) == SENTENCES["requests.unconfirmed"]


def test_the_last_node_of_a_cluster_asks_for_more():
    alone = report_of(0, 0, 0, 0, safety=Redundancy(catalogue=0, data=0, data_nodes=1))
    assert next_step(with_tolerance(alone, is_lower_bound=True)) == SENTENCES["step.healing"]
    shrunk = with_tolerance(alone, is_lower_bound=True, is_redundancy_lowered=True)
    assert next_step(shrunk) == SENTENCES["step.one-node"]


def notice(*counts, **more):
    return degraded_state(Availability(*counts, **more), Scheme(2, 2), inline_limit_bytes=9)


@pytest.mark.parametrize(
    ("text", "key", "step"),
    [
        (notice(6, 1), "work", "drives"),
        (notice(6, 0, catalog_drives=1, catalog_offline=1), "work", "drives"),
        (offline_in_cluster(1, 6), "work", "drives"),
        (notice(4, 3), "exceptions", "drives"),
        (notice(6, 0, 64, 64, 63), "exceptions", "problems"),
        (notice(1, 0, write_error="read-only"), "exceptions", "problems"),
        # Release 0.5.0 sends these texts.
        ("1 of 4 directories offline", "work", "drives"),
        ("1% of all keys cannot be read", "exceptions", "problems"),
        ("1% of all keys cannot be written", "exceptions", "problems"),
    ],
)
def test_the_notices_about_drives_are_recognized(text, key, step):
    summary = summarize(report_of(1, 1, 1, 1, Problem(name="directories", text=text)))
    keys = [one.key for one in (*summary.requests, *summary.next_step)]
    assert keys == [f"requests.{key}", f"step.{step}"]


def test_a_damaged_etcd_member_of_release_0_5_0_is_recognized():
    text = "etcd keeps exiting, so its data seems damaged: see `etcd_ended` in the log."
    damage = Problem(name="etcd-member", text=text, nodes=("n1", "n2"))
    report = report_of(-1, -1, -1, -1, damage, nodes=nodes("self", "alive", "alive"))
    assert next_step(report) == SENTENCES["step.etcd-damaged"]


@pytest.mark.parametrize("language", ["en", "zh-CN"])
def test_every_sentence_has_a_console_text_with_the_same_values(language):
    texts, names = console_texts(language), re.compile(r"\{\w+\}").findall
    for key, sentence in SENTENCES.items():
        assert names(texts[f"summary.{key}"]) == names(sentence), key


def console_texts(language):
    path = Path(objstore.__file__).parent / "console" / "web" / "texts" / f"{language}.pages.json"
    return json.loads(path.read_text(encoding="utf-8"))


def test_the_console_has_the_same_words_for_the_components():
    texts = console_texts("en")
    parts = {name: texts[f"tolerance.part.{name.replace(' ', '-')}"] for name in COMPONENTS}
    assert parts == COMPONENTS
