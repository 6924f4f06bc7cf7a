"""Recovery on real processes: from the rollback of a node, and with `cluster recover` after two of three nodes are lost."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from objstore.cluster.control.keys import declaration_of
from objstore.cluster.control.reader import ControlReader
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from tests.kit.catalogues.tiny_stores import PARTITIONS
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system(long=True)


@pytest.fixture
def cluster(etcd_program):
    with quick_directory() as folder, MixedCluster(folder, tuned=TINY) as nodes:
        nodes.start_all()
        yield nodes


def status(cluster):
    return cluster.cluster_command(0, "status").stdout


def wait_until_redundant(cluster):
    wait_until(lambda: "Any one machine can be lost." in status(cluster), every_s=1)


def assert_expelled(cluster, *nodes):
    """Start lost nodes with their old directories."""
    for node in nodes:
        before = cluster.log(node)
        cluster.start(node)
        assert cluster.processes[node].wait(180) != 0
        output = cluster.log(node).removeprefix(before)
        assert "declared this node lost" in output
        assert "Traceback" not in output


def wait_until_complete(cluster):
    wait_until(lambda: cluster.cluster_command(0, "check").returncode == 0, "complete copies")


@contextmanager
def rolled_back_in_a_power_failure(cluster, node):
    """The node loses the writes of the block, and no other node remembers what it has acknowledged."""
    (directory,), group = cluster.directories(node), cluster.processes[node].pid
    os.killpg(group, signal.SIGSTOP)
    try:
        snapshot = shutil.copytree(directory, directory.with_name("snapshot"), symlinks=True)
    finally:
        os.killpg(group, signal.SIGCONT)
    yield
    wait_until_complete(cluster)
    cluster.kill(*cluster.nodes)
    shutil.rmtree(directory)
    snapshot.rename(directory)
    cluster.start_all()
    wait_until_complete(cluster)
    wait_until_redundant(cluster)
    assert [each for each in cluster.nodes if "node_rolled_back" in cluster.log(each)] == [node]


def test_the_survivor_serves_its_objects_and_fills_the_replacements(cluster):
    bodies = {"inline": b"small", "extent": os.urandom(700_000)}
    client = cluster.client(0, attempts=10)
    client.create_bucket(Bucket="photos")
    with rolled_back_in_a_power_failure(cluster, 0):
        for key, body in bodies.items():
            client.put_object(Bucket="photos", Key=key, Body=body)

    def assert_readable(node):
        reader = cluster.client(node, attempts=10)
        for key, body in bodies.items():
            assert reader.get_object(Bucket="photos", Key=key)["Body"].read() == body

    without = [f"--without={cluster._address(node, 2)}" for node in (1, 2)]
    refused = cluster.cluster_command(0, "recover", *without)
    assert (refused.returncode, "responds" in refused.stderr) == (2, True), refused

    cluster.kill(0, 1, 2)
    cluster.start(0)  # It waits for etcd.
    runs: list[subprocess.CompletedProcess[str]] = []

    def is_planned():
        runs.append(cluster.cluster_command(0, "recover", "--dry-run", *without))
        return runs[-1].returncode == 1

    wait_until(is_planned, "a dry run")
    assert "MAY BE MISSING: writes and deletes" in runs[-1].stdout
    done = cluster.cluster_command(0, "recover", "--json", *without)
    assert done.returncode == 1, done
    assert json.loads(done.stdout)["forced_partitions"] == PARTITIONS
    assert_readable(0)
    bodies["later"] = os.urandom(700_000)
    client.put_object(Bucket="photos", Key="later", Body=bodies["later"])

    assert_expelled(cluster, 1, 2)
    cluster.kill(0)
    assert_expelled(cluster, 1)  # It remembers, although no recovered node runs.

    for node in (1, 2):
        shutil.rmtree(cluster.directories(node)[0])
    cluster.start(0)
    cluster.wait_ready(0)
    assert_readable(0)
    for node in (1, 2):
        cluster.start(node)
    wait_until_redundant(cluster)
    cluster.kill(0)
    assert_readable(1)

    with closing(ControlReader(cluster.directories(0)[0] / "cluster" / "control.sqlite")) as mirror:
        keys = [item.key for item in mirror.list("", after="", limit=0)]
    assert "buckets/photos" in keys
    assert [key for key in keys if not declaration_of(key)] == []


def interrupt_after_the_rebuild(cluster, without):
    """Kill the survivor as soon as a replacement has registered with the new etcd, and start it again."""
    with ThreadPoolExecutor(1) as pool:
        pool.submit(cluster.cluster_command, 0, "recover", *without)
        catalog = cluster.directories(1)[0] / CATALOG_FILE_NAME
        wait_until(catalog.exists, "the replacement's drive", every_s=0.01)
        cluster.kill(0)
    cluster.start(0)


def test_an_interrupted_recovery_expels_lost_nodes_whose_replacements_already_run(cluster):
    client = cluster.client(0, attempts=10)
    client.create_bucket(Bucket="photos")
    wait_until_redundant(cluster)
    cluster.kill(1, 2)
    directories = [cluster.directories(node)[0] for node in (1, 2)]
    originals = [
        directory.rename(directory.with_name(f"{directory.name}.old")) for directory in directories
    ]
    for node in (1, 2):
        cluster.start(node)
    without = [f"--without={cluster._address(node, 2)}" for node in (1, 2)]

    def wait_for_plan():
        wait_until(
            lambda: cluster.cluster_command(0, "recover", "--dry-run", *without),
            "a dry run",
            accept=lambda run: run.returncode == 1,
        )

    wait_for_plan()
    interrupt_after_the_rebuild(cluster, without)
    wait_for_plan()
    done = cluster.cluster_command(0, "recover", *without)
    assert done.returncode == 1, done
    client.put_object(Bucket="photos", Key="later", Body=b"kept")

    cluster.kill(1)
    shutil.rmtree(directories[0])
    originals[0].rename(directories[0])
    assert_expelled(cluster, 1)
