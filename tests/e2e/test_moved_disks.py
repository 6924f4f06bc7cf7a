"""A real cluster whose disks are swapped, outdated or wiped, and `cluster recover` for the cases that need it."""

from __future__ import annotations

import json
import shutil

import pytest

from objstore.model.limits import MIB
from tests.kit.machines.coded_cluster import CodedCluster
from tests.kit.machines.files import fingerprint, swap, wipe
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.extended]


@pytest.fixture
def cluster(etcd_program, request):
    count = getattr(request, "param", 3)
    with quick_directory() as folder, CodedCluster(folder, nodes=count) as nodes:
        nodes.bootstrap(count)
        nodes.put([f"inline/{number}" for number in range(40)], 100)
        nodes.put([f"coded/{number}" for number in range(5)], MIB)
        yield nodes


def recover(cluster, *words):
    """Run the command once, as soon as all nodes respond, and return its JSON."""
    wait_until(
        lambda: cluster.ask("recover", "--dry-run", *words),
        accept=lambda done: "Recovery plan" in done.stdout,
        every_s=1,
    )
    done = cluster.ask("recover", "--json", *words)
    assert done.returncode == 1, done
    return json.loads(done.stdout)


def test_swapped_first_disks_stay_untouched_and_return_without_a_restart(cluster):
    pair = [cluster.directories(node)[0] for node in (0, 1)]
    cluster.stop(*cluster.nodes)
    swap(*pair)
    before = [*map(fingerprint, pair)]
    cluster.start_all()
    cluster.verify()
    assert f"drive of node {cluster.peer_address(1)} at {pair[1]}" in cluster.log(0)
    assert [*map(fingerprint, pair)] == before
    swap(*pair)
    cluster.operate("wait")
    cluster.verify()
    assert not [file for disk in pair for file in (disk / "quarantine").iterdir()]


@pytest.mark.parametrize("cluster", [4], indirect=True)
def test_one_recovery_after_four_wiped_drives_loses_nothing(cluster):
    cluster.stop(*cluster.nodes)
    for node in (0, 1):
        for directory in cluster.directories(node)[:2]:
            wipe(directory)
    for node in cluster.nodes:
        cluster.start(node)
    report = recover(cluster)
    assert (report["obstacle"], report["empty_partitions"]) == ("", 0)
    assert report["forced_partitions"]
    for node in cluster.nodes:
        cluster.wait_ready(node)
    cluster.verify()


def test_outdated_copies_are_recovered_if_they_hold_the_last_catalogs(cluster):
    disks = [disk for node in (0, 1) for disk in cluster.directories(node)]
    cluster.stop(*cluster.nodes)
    for disk in disks:
        shutil.copytree(disk, disk.with_suffix(".copy"), ignore=shutil.ignore_patterns("etcd"))
    cluster.start_all()
    cluster.stop(*cluster.nodes)
    for disk in disks:
        swap(disk, disk.with_suffix(".copy"))
        if (member := disk.with_suffix(".copy") / "cluster" / "etcd").exists():
            member.rename(disk / "cluster" / "etcd")
    for disk in cluster.directories(2):
        for file in disk.glob("catalog.sqlite*"):
            file.unlink()
    for node in cluster.nodes:
        cluster.start(node)
    report = recover(cluster)
    assert (report["obstacle"], report["empty_partitions"]) == ("", 0)
    assert report["copies"]
    for node in cluster.nodes:
        cluster.wait_ready(node)
    cluster.verify()


def test_the_dry_run_counts_the_objects_that_need_the_lost_nodes(cluster):
    wait_until(lambda: cluster.ask("check").returncode == 0, "the survivor to have the last write")
    cluster.kill(1, 2)
    lost = [cluster.peer_address(node) for node in (1, 2)]
    report = recover(cluster, "--dry-run", *(f"--without={address}" for address in lost))
    assert report["shard_loss"] == {
        "objects": 5,
        "by_node": dict.fromkeys(lost, 5),
        "is_estimate": False,
        "uncounted_partitions": 0,
    }
