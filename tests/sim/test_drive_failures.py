"""The catalog of three to five nodes with four drives each, while drives and nodes fail.

Each step takes a loss that the loss limits allow, and all partitions must then be served within 10 seconds. The schedules also
check that the limits are those of the manual. `OBJSTORE_SCHEDULES` and `OBJSTORE_SEED` select other schedules.
"""

from __future__ import annotations

import os
from collections import Counter
from random import Random

import pytest

from objstore.cluster.control.keys import DRIVE_MARKS
from objstore.cluster.drive_marks import CATALOG
from objstore.health.loss_limits import serving_limit
from objstore.health.voter_survey import partition_voters
from objstore.metadata.cluster_catalog import replica_host as host
from objstore.model.drive_roles import is_catalog_drive
from objstore.replication.quorums import Place
from tests.kit.simulated_cluster import Cluster, finish, prepare

SCHEDULES = int(os.environ.get("OBJSTORE_SCHEDULES", "24"))
FIRST_SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
PARTITIONS = 16
FAILOVER_S, SETTLED_S = 10, 30
RETURN_S = 120
"""Each outage of a drive doubles the time for which it must be healthy before it leads."""


class Schedule:
    def __init__(self, seed, nodes_count, catalog_drives=()):
        self.random, self.counts = Random(seed), Counter()
        self.cluster = Cluster(self.random, nodes_count, drives=4, catalog_drives=catalog_drives)
        self.dead = []

    def stores(self):
        return {r: store for node in self.cluster.running for r, store in node.stores.items()}

    def leaders(self):
        return {
            partition: store
            for node in self.cluster.running
            for store in node.stores.values()
            for partition in range(PARTITIONS)
            if node.host.is_serving(partition) and store.can_commit(partition)
        }

    def limit(self, kind):
        usable = {r: Place(r, self.cluster.homes[r].name) for r in self.stores()}
        groups = [partition_voters(store.holders(p), usable) for p, store in self.leaders().items()]
        return min(serving_limit(group, kind) for group in groups)

    def wait(self, seconds):
        self.cluster.rewire()
        for store in self.stores().values():
            store.write()
        for _ in range(seconds):
            self.cluster.tick(1.0)
        assert len(self.leaders()) == PARTITIONS, "a partition is not served"
        for log in self.cluster.committed.values():
            nodes = Counter(self.cluster.homes[voter] for voter in log.membership.voters)
            assert 2 * max(nodes.values()) <= nodes.total(), "one node has a majority"

    def lose_drives(self, count):
        assert self.limit("drive") >= count
        for replica in self.random.sample(sorted(self.stores()), count):
            self.cluster.homes[replica].lose_drive(replica)
            self.dead.append(replica)
        self.wait(FAILOVER_S)

    def heal(self):
        for replica in self.dead:
            finish(self.cluster.etcd.put(DRIVE_MARKS + replica, CATALOG.encode()))
        self.wait(SETTLED_S)

    def lose_node(self):
        """Stop a node, and then as many drives as the status promised before."""
        promised, node = self.limit("drive_after_node"), self.random.choice(self.cluster.running)
        assert promised >= 0
        node.stop()
        self.wait(FAILOVER_S)
        self.wait(SETTLED_S - FAILOVER_S)
        logs = self.cluster.committed.values()
        self.counts["demoted"] += sum(bool(log.membership.learners) for log in logs)
        self.lose_drives(promised)
        node.start()
        self.wait(FAILOVER_S)
        return promised

    def play(self):
        has_spare_node = len(self.cluster.nodes) > 3
        while len(self.dead) < 3:
            if self.random.random() < 0.5:
                self.lose_drives(2)
            else:
                is_whole = not self.dead
                assert self.lose_node() == has_spare_node or not is_whole
            self.heal()
            assert self.limit("drive") == 2 or not all(node.stores for node in self.cluster.nodes)
            self.counts["steps"] += 1
            if self.counts["steps"] > 3:
                break


@pytest.fixture(autouse=True)
def small_cluster(monkeypatch):
    prepare(monkeypatch, PARTITIONS)


@pytest.mark.timeout(max(600, SCHEDULES))
def test_the_catalog_survives_two_drives_or_a_node_and_then_a_drive():
    counts = Counter()
    for seed in range(FIRST_SEED, FIRST_SEED + SCHEDULES):
        schedule = Schedule(seed, (4, 3, 4, 5)[seed % 4])
        try:
            schedule.play()
        except AssertionError as error:
            error.add_note(f"OBJSTORE_SEED={seed}")
            raise
        counts += schedule.counts
    assert counts["demoted"] or SCHEDULES < 10


class CatalogDriveSchedule(Schedule):
    """Some nodes have catalog drives. After each healing, they must lead every partition in which one has a vote."""

    def heal(self):
        super().heal()
        for _ in range(RETURN_S // FAILOVER_S):
            if not self.misled():
                return
            self.wait(FAILOVER_S)
        assert not self.misled(), "a data drive leads although a catalog drive could"

    def misled(self):
        catalog = set(filter(is_catalog_drive, self.stores()))
        self.counts["led by catalog drives"] += any(
            s.replica in catalog for s in self.leaders().values()
        )
        return [
            partition
            for partition, store in self.leaders().items()
            if store.replica not in catalog and catalog & {*store.holders(partition).voters}
        ]


@pytest.mark.timeout(max(600, SCHEDULES))
def test_catalog_drives_lead_again_after_each_loss_and_lower_no_limit():
    counts = Counter()
    for seed in range(FIRST_SEED, FIRST_SEED + SCHEDULES // 2):
        nodes_count = (4, 3, 4, 5, 6)[seed % 5]
        drives = Random(seed).choices([0, 1, 1, 2], k=nodes_count)
        schedule = CatalogDriveSchedule(seed, nodes_count, drives)
        try:
            schedule.heal()
            schedule.play()
        except AssertionError as error:
            error.add_note(f"OBJSTORE_SEED={seed}, catalog drives {drives}")
            raise
        counts += schedule.counts
    assert counts["led by catalog drives"]


def test_the_simulation_notices_replicas_that_keep_their_votes(monkeypatch):
    monkeypatch.setattr(host, "to_demote", lambda *_: ())
    with pytest.raises(AssertionError, match="assert 0 >= 1"):
        Schedule(0, 4).lose_node()
