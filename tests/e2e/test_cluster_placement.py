"""Zones and drive sizes on real nodes, while one node is upgraded from a release without weights and rolled back."""

from __future__ import annotations

import json
from collections import Counter

import pytest

from objstore.model.limits import KIB
from objstore.storage.layout import read_identity
from tests.kit.machines.mixed_cluster import (
    CURRENT,
    MixedCluster,
    extract_release,
    node_environment,
)
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import MOUNTING, require

pytestmark = [pytest.mark.system, pytest.mark.extended]
"""CI has the placement rules in tests/properties/test_placement_hardware.py, and mixed releases in the rolling upgrade."""

ZONES = "abcc"
TMPFS_MIB = {2: 256, 3: 1792}
OBJECTS_COUNT = 60


class SizedCluster(MixedCluster):
    """The nodes of zone c have their drives on private tmpfs mounts."""

    def start(self, node, code=CURRENT, options=()):
        super().start(node, code, (*options, "--zone", ZONES[node]))

    def _launch(self, node, code, words):
        if node not in TMPFS_MIB:
            return super()._launch(node, code, words)
        script = f'mount -t tmpfs -o size={TMPFS_MIB[node]}m none "$0" && exec "$@"'
        mount = (*MOUNTING, "sh", "-c", script, str(self.directories(node)[0]))
        return self._spawn(node, [*mount, *self._command(words)], node_environment(code))


def blocks_of(cluster, key):
    cluster.client(0, attempts=5).put_object(Bucket="racks", Key=key, Body=bytes(300 * KIB))
    return cluster.admin(0, f"explain?bucket=racks&key={key}")["blocks"]


def test_copies_follow_zones_and_drive_sizes():
    require("etcd")
    require("mounting")
    require("release")
    with quick_directory() as folder, SizedCluster(folder, nodes=4) as cluster:
        release = extract_release(folder / "release")
        for node in cluster.nodes:
            cluster.start(node, release if node == 1 else CURRENT)
        for node in cluster.nodes:
            cluster.wait_ready(node)
        # While an older node runs, the bucket does not raise the feature level, which would prevent the rollback.
        cluster.client(0, attempts=5).create_bucket(Bucket="racks")
        cluster.restart(1, CURRENT)
        only_in_zone = {read_identity(cluster.directories(node)[0]).drive_id for node in (0, 1)}
        version = json.loads(cluster.cluster_command(0, "plan", "--json").stdout)["ring_version"]
        wait_until(lambda: blocks_of(cluster, "probe")[0]["ring_version"] == version, "the ring")

        in_zone_c = Counter()
        for number in range(OBJECTS_COUNT):
            [block] = blocks_of(cluster, f"key-{number}")
            slots = {shard["slot"] for shard in block["shards"]}
            assert slots > only_in_zone
            in_zone_c.update(slots - only_in_zone)
        assert max(in_zone_c.values()) > 0.65 * OBJECTS_COUNT

        for code in (release, CURRENT):
            cluster.restart(1, code)
            assert blocks_of(cluster, "probe")[0]["ring_version"] == version
