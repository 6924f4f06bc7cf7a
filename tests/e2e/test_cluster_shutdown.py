"""A graceful shutdown of a whole cluster leaves the last writes on all catalog replicas, and not only on a majority."""

from __future__ import annotations

import os

import pytest

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.s3_twin.arena import quick_directory

pytestmark = pytest.mark.system

BUCKET = "reports"
TUNED = {"objstore.metadata.cluster_catalog.transport.HOLD_S": 0.3}
"""The messages to followers outside the quorum are then usually still held when the signals arrive."""


@pytest.fixture
def cluster(etcd_program, monkeypatch):
    monkeypatch.setenv("PATH", f"{etcd_program.parent}:{os.environ['PATH']}")
    with quick_directory() as folder, MixedCluster(folder, nodes=3, tuned=TUNED) as nodes:
        yield nodes


def is_in_catalog(cluster, node, body):
    """Return whether the body of an inline object is in the tables or the logs of a stopped node."""
    files = (file for at in cluster.directories(node) for file in at.glob(f"{CATALOG_FILE_NAME}*"))
    return any(body in file.read_bytes() for file in files)


def test_every_node_has_the_write_that_was_acknowledged_just_before_the_shutdown(cluster):
    """A follower often gets the write in time by chance, so there are three rounds, each with another gateway."""
    for gateway in cluster.nodes:
        cluster.start_all()
        client, body = (
            cluster.client(gateway, attempts=5),
            f"written through node {gateway}".encode(),
        )
        client.create_bucket(Bucket=BUCKET)
        assert cluster.cluster_command(gateway, "wait").returncode == 0
        client.put_object(Bucket=BUCKET, Key="report", Body=body)
        cluster.stop(*cluster.nodes)
        assert [is_in_catalog(cluster, node, body) for node in cluster.nodes] == [True, True, True]
