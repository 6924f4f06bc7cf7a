"""A graceful shutdown of a whole cluster leaves the last writes on all catalog replicas, and not only on a majority."""

from __future__ import annotations

import os

import pytest

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.s3_twin.arena import quick_directory

pytestmark = pytest.mark.system

BUCKET = "reports"
KEY = "quarterly-report-of-the-warehouse"
TUNED = {"objstore.metadata.nodes.transport.HOLD_S": 0.3}
"""The messages to followers outside the quorum are then usually still held when the signals arrive."""


@pytest.fixture
def cluster(etcd_program, monkeypatch):
    monkeypatch.setenv("PATH", f"{etcd_program.parent}:{os.environ['PATH']}")
    with quick_directory() as folder, MixedCluster(folder, nodes=3, tuned=TUNED) as nodes:
        yield nodes


def has_key(cluster, node):
    """Return whether the key is in the tables or the logs of a stopped node."""
    files = (file for at in cluster.directories(node) for file in at.glob(f"{CATALOG_FILE_NAME}*"))
    return any(KEY.encode() in file.read_bytes() for file in files)


def test_every_node_has_the_write_that_was_acknowledged_just_before_the_shutdown(cluster):
    cluster.start_all()
    client = cluster.client(0, attempts=5)
    client.create_bucket(Bucket=BUCKET)
    assert cluster.cluster_command(0, "wait").returncode == 0
    client.put_object(Bucket=BUCKET, Key=KEY, Body=b"1")
    cluster.stop(*cluster.nodes)
    assert [has_key(cluster, node) for node in cluster.nodes] == [True, True, True]
