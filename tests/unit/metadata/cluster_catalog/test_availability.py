"""Readiness and notices of the nodes of a simulated cluster."""

from __future__ import annotations

from random import Random

import pytest

from objstore.metadata.cluster_catalog.availability import FAILOVER_S
from objstore.rpc.router import Router
from tests.kit.simulated_cluster import Cluster, finish, prepare


@pytest.fixture(autouse=True)
def small_cluster(monkeypatch):
    prepare(monkeypatch, partitions=16)


def observe(cluster, seconds=FAILOVER_S + 6):
    """Let time pass with a poll at every tick. Return the problem and the notice of each running node, for each tick."""
    cluster.rewire()
    history, until = [], cluster.now + seconds
    while cluster.now < until:
        cluster.tick()
        for node in cluster.running:
            node.poll_time = cluster.now
            finish(node.availability.poll())
        history.append(
            [(n.availability.problem(), n.availability.notice()) for n in cluster.running]
        )
    return history


@pytest.mark.parametrize("lost", range(3))
def test_nodes_stay_ready_during_an_ordinary_leader_failover(lost):
    cluster = Cluster(Random(1), 3)
    cluster.nodes[lost].stop()
    assert {texts for tick in observe(cluster) for texts in tick} == {("", "")}


def test_node_cut_off_from_the_majority_is_not_ready():
    cluster = Cluster(Random(1), 3)
    alone, *others = cluster.nodes
    cluster.cuts = {frozenset((alone, other)) for other in others}
    (problem, notice), *rest = observe(cluster, 4)[-1]
    assert "reaches only 1 of the 3 nodes" in problem
    assert [notice, *rest] == ["", ("", ""), ("", "")]


def test_nodes_stay_ready_but_warn_if_some_partitions_are_unavailable_from_every_node():
    cluster = Cluster(Random(1), 5)
    holders = cluster.committed[0].membership.voters[:2]
    for replica in holders:
        cluster.homes[replica].stop()
    lost = sum({*holders} <= {*log.membership.voters} for log in cluster.committed.values())
    history = observe(cluster)
    assert not any(problem for tick in history for problem, _ in tick)
    assert all(f"{lost} of 16 catalog partitions" in notice for _, notice in history[-1])


def test_broken_link_during_an_etcd_outage_makes_only_the_nodes_at_its_two_ends_unready():
    cluster = Cluster(Random(1), 3)
    cluster.etcd.is_up = False
    cluster.cuts = {frozenset(cluster.nodes[:2])}
    problems = [problem for problem, _ in observe(cluster)[-1]]
    assert ["other nodes can use more" in problem for problem in problems] == [True, True, False]
    cluster.etcd.is_up = True
    assert observe(cluster)[-1] == [("", "")] * 3


def test_no_node_is_ready_after_a_cold_start_during_an_etcd_outage():
    cluster = Cluster(Random(1), 3)
    cluster.etcd.is_up = False
    for node in cluster.nodes:
        node.start()
    assert all("no catalog partition" in problem for problem, _ in observe(cluster)[-1])


def test_older_node_that_lacks_the_availability_rpc_counts_as_available():
    cluster = Cluster(Random(1), 3)
    older = cluster.nodes[2]
    older.router = Router()
    older.coordination.register(older.router)
    assert observe(cluster)[-1] == [("", "")] * 3
