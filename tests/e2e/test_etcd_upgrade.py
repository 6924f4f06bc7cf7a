"""The upgrade and the rollback of etcd in docs/cluster.md, run as printed on a cluster under load."""

from __future__ import annotations

import json

import pytest

from objstore.etcd.member.stored_state import read_state
from tests.kit.machines.cluster_steps import Workload, roll_back_etcd, upgrade_etcd
from tests.kit.machines.documented_cluster import DocumentedCluster
from tests.kit.machines.hosts import Loopback
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended, pytest.mark.timeout(1200)]
"""CI changes the etcd versions of running clusters in tests/crash/test_membership_sequences.py."""


def minors(cluster):
    versions = json.loads(cluster.ask("status", "--json").stdout)["etcd_versions"]
    return [int(versions[cluster.peer_address(node)].split(".")[1]) for node in cluster.nodes]


def start(cluster, program):
    cluster.etcd_package = program
    for node in cluster.nodes:
        cluster.install_etcd(node)
    cluster.follow("Start a cluster")


@pytest.mark.parametrize("newest", [5, 7])
def test_an_upgrade_disturbs_no_client_and_a_rollback_loses_nothing(etcd_versions, pattern, newest):
    with quick_directory() as folder, DocumentedCluster(Loopback(), folder) as cluster:
        start(cluster, etcd_versions[4])
        with Workload(cluster, pattern, "load") as load:
            for minor in range(5, newest + 1):
                cluster.etcd_package = etcd_versions[minor]
                load.play(upgrade_etcd)
                assert minors(cluster) == [minor] * 3
            assert not any("cluster recover" in cluster.log(node) for node in cluster.nodes)
            cluster.etcd_package = etcd_versions[4]
            load.play(roll_back_etcd)
        assert minors(cluster) == [4] * 3
        load.verify()


@pytest.mark.parametrize("old", [4, 5, 6])
def test_the_limits_of_a_rollback_are_those_of_the_manual(etcd_versions, old):
    with quick_directory() as folder, DocumentedCluster(Loopback(), folder) as cluster:
        start(cluster, etcd_versions[old])
        for minor, nodes in ((old + 1, [0, 1]), (old, [0, 1]), (old + 1, [0, 1, 2])):
            cluster.etcd_package = etcd_versions[minor]
            cluster.follow("Upgrade etcd", nodes)
            assert minors(cluster) == [minor if node in nodes else old for node in cluster.nodes]

        # etcd raises its cluster version a few seconds after the last upgrade.
        data = cluster.directory(2) / "cluster/etcd/data"
        wait_until(
            lambda: read_state(data).cluster_version == f"3.{old + 1}.0", "the cluster version"
        )
        cluster.etcd_package = etcd_versions[old]
        cluster.install_etcd(2)
        cluster.restart(2)
        wait_until(
            lambda: f"install etcd 3.{old + 1}" in cluster.ask("status").stdout, "the remedy"
        )
        cluster.client(2).create_bucket(Bucket="served")
        cluster.etcd_package = folder / "unsupported"
        cluster.etcd_package.write_text("#!/bin/sh\necho 'etcd Version: 3.5.4'\n")
        cluster.etcd_package.chmod(0o755)
        cluster.install_etcd(2)
        cluster.restart(2)
        wait_until(lambda: "install 3.5.6" in cluster.ask("status").stdout, "the other remedy")
        cluster.etcd_package = etcd_versions[old + 1]
        cluster.install_etcd(2)
        assert cluster.ask("wait").returncode == 0
        assert not (cluster.directory(2) / "cluster/etcd/lost").exists()
