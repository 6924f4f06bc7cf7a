"""The procedures of docs/cluster.md, run as printed on one cluster under load. The long fault run repeats them."""

from __future__ import annotations

import pytest

from tests.kit.machines.cluster_steps import STEPS, Workload, start_and_upgrade
from tests.kit.machines.documented_cluster import DocumentedCluster, procedures
from tests.kit.machines.hosts import Loopback
from tests.kit.machines.mixed_cluster import extract_release
from tests.kit.s3_twin.arena import quick_directory
from tests.needs import require

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended, pytest.mark.timeout(1800)]


def test_every_procedure_keeps_all_acknowledged_writes(etcd_program, tmp_path, pattern):
    require("release")
    with quick_directory() as folder, DocumentedCluster(Loopback(), folder) as cluster:
        old = start_and_upgrade(cluster, extract_release(tmp_path / "release", "d37f80e8"), pattern)
        with Workload(cluster, pattern, "new") as load:
            for step in STEPS:
                load.play(step)
        cluster.follow("Change an address")
        cluster.follow("Status")
        old.verify()
        load.verify()
        # tests/e2e/test_etcd_upgrade.py runs the other two.
        assert cluster.covered == procedures().keys() - {"Upgrade etcd", "Roll back etcd"}
