"""Erasure coding on three to five nodes with four drives each: space, outages, losses and growth, on real processes."""

from __future__ import annotations

import os
import shutil
import signal
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from random import Random
from urllib.parse import urlsplit

import pytest
from botocore.config import Config

from objstore.model.limits import KIB, MIB
from objstore.node_management.recovery.catalog_copies import survey_node
from tests.kit.machines.coded_cluster import BUCKET, CODES, CodedCluster, scheme_of
from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.tiers import extended, scaled

pytestmark = pytest.mark.system(long=True)

BYTES_PER_BYTE_MAX = {3: {MIB: 1.9}, 4: {300 * KIB: 2.14, MIB: 1.6}, 5: {MIB: 1.5}}
"""By nodes and object size. With its header, each of the 4+4 shards of 300 KiB takes 80 KiB."""
LONG_BYTES = 40 * MIB
MOVED_SHARE_MAX = 1.4
"""Relative to the share of the new drives. The objects are too few to spread evenly."""


@pytest.fixture
def folder(etcd_program):
    with quick_directory() as folder:
        yield folder


@contextmanager
def killed(cluster, node):
    cluster.kill(node)
    yield
    cluster.revive(node)


@contextmanager
def frozen(cluster, node):
    process = cluster.processes.pop(node)
    os.killpg(process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGCONT)
        cluster.processes[node] = process
    cluster.wait_ready(node)


def check_space(cluster):
    for size, most in BYTES_PER_BYTE_MAX[len(cluster.nodes)].items():
        keys, before = [f"space/{size}-{number}" for number in range(4)], cluster.shards()
        cluster.put(keys, size)
        count = sum(map(int, scheme_of(cluster, BUCKET, keys[0]).split("+"))) * len(keys)
        wait_until(lambda: len(cluster.shards()) == len(before) + count)  # noqa: B023 - it is called at once
        used = sum(cluster.shards().values()) - sum(before.values())
        assert size * len(keys) < used <= most * size * len(keys), size


@contextmanager
def half_sent(cluster, key):
    """Send half of a long PUT, which no client could retry. The block gets a function that sends the rest."""
    body, before = Random(key).randbytes(LONG_BYTES), len(cluster.shards())
    s3 = cluster.client(0, config=Config(signature_version="s3v4"))
    url = urlsplit(s3.generate_presigned_url("put_object", {"Bucket": BUCKET, "Key": key}))
    with closing(HTTPConnection(url.netloc, timeout=300)) as connection:

        def finish():
            connection.send(body[LONG_BYTES // 2 :])
            response = connection.getresponse()
            assert response.status == 200, f"{response.read()}\n{cluster.log_tails()}"
            cluster.bodies[key] = body

        connection.putrequest("PUT", f"{url.path}?{url.query}")
        connection.putheader("Content-Length", LONG_BYTES)
        connection.endheaders(body[: LONG_BYTES // 2])
        wait_until(lambda: len(cluster.shards()) > before, "the first block")
        yield finish


def check_outage(cluster, outage):
    """Writes go on without a node, and get their scheme after its return."""
    codes, name = CODES[len(cluster.nodes)], outage.__name__
    with half_sent(cluster, f"{name}/long") as finish, outage(cluster, cluster.nodes[-1]):
        finish()
        cluster.fill(name)
        assert f"{name}/reduced-{MIB + 1}" in cluster.unconverted(codes)
        cluster.verify()
    cluster.wait_until_whole(codes)


def lose_node(cluster, node):
    cluster.kill(node)
    shutil.rmtree(cluster.directories(node)[0].parent)


def lose_drive(cluster, directory):
    """The directory vanishes under its running node."""
    shutil.rmtree(directory.rename(directory.with_name("lost")), ignore_errors=True)
    wait_until(lambda: "drive_lost" in cluster.log(1), cluster.log_tails)


def recover(cluster, *, says):
    done = cluster.ask("recover", "--without", cluster.peer_address(2))
    assert says in done.stdout + done.stderr, done
    return done.stdout


def wait_for_unavailable_count(cluster):
    """Wait until the status counts the partitions that lack most of their catalog files, and return their number."""
    logs = {}
    for node in cluster.processes:
        logs |= survey_node("", "", cluster.directories(node)).logs
    voters = {p: end.membership.voters for ends in logs.values() for p, end in ends.items()}
    count = sum(2 * len(logs.keys() & each) <= len(each) for each in voters.values())
    text = f" {count} of {len(voters)} catalog partitions are unavailable"
    wait_until(
        lambda: cluster.ask("status").stdout, text, accept=lambda out: text in out, every_s=1
    )
    return count


@pytest.mark.parametrize(
    ("nodes", "outage", "drive", "tuned"),
    [
        (3, killed, 2, scaled(few_partitions(32) | FEW_FOLDERS, {})),
        extended(3, frozen, 0, {}),
        extended(4, killed, 0, {}),
        extended(4, frozen, 2, {}),
    ],
)
def test_the_default_outlasts_an_outage_and_then_a_lost_node_and_drive(
    folder, nodes, outage, drive, tuned
):
    """Nothing heals between the two losses, so some catalog partitions keep one replica. Drive 0 also has an etcd member."""
    with CodedCluster(folder, nodes=nodes, tuned=tuned) as cluster:
        cluster.bootstrap(nodes)
        check_space(cluster)
        cluster.fill("healthy")
        check_outage(cluster, outage)
        cluster.delete_reduced()

        lost = cluster.directories(1)[drive]
        lose_node(cluster, 2)
        lose_drive(cluster, lost)
        recover(cluster, says="replace it with an empty one")  # This rebuilds etcd if necessary.
        count = wait_for_unavailable_count(cluster)
        cluster.changed[1] = [
            *(one for one in cluster.directories(1) if one != lost),
            folder / "new",
        ]
        cluster.restart(1)
        assert f" {count} metadata partition" in recover(cluster, says="MAY BE MISSING")
        cluster.verify()


@pytest.mark.extended
def test_four_nodes_serve_throughout_if_they_heal_between_the_losses(folder):
    with CodedCluster(folder, nodes=4) as cluster:
        cluster.bootstrap(4)
        cluster.fill("four")
        cluster.wait_until_whole(CODES[4])
        lose_node(cluster, 2)
        cluster.verify()
        wait_until(lambda: cluster.ask("status").returncode == 1, "the node to be missed")
        cluster.operate("remove", cluster.peer_address(2))
        cluster.operate("wait")
        lose_drive(cluster, cluster.directories(1)[0])
        cluster.verify()
        cluster.fill("three")
        cluster.verify()


@pytest.mark.extended
def test_five_nodes_need_half_the_space_of_copies(folder):
    with CodedCluster(folder, nodes=5) as cluster:
        cluster.bootstrap(5)
        check_space(cluster)
        assert scheme_of(cluster, BUCKET, f"space/{MIB}-0") == "7+3"


@contextmanager
def moving_only(cluster, codes, share):
    """The block adds drives with this share of the capacity. No object is rewritten, and about that share of the shards moves."""
    before = cluster.shards().keys()
    yield
    cluster.wait_until_whole(codes)
    after = wait_until(cluster.shards, accept=lambda now: len(now) == len(before), every_s=1)
    assert {path.name for path in after} == {path.name for path in before}
    assert 0 < len(after.keys() - before) <= MOVED_SHARE_MAX * share * len(before)
    cluster.verify()


@pytest.mark.extended
@pytest.mark.parametrize("nodes", [3, 4])
def test_an_added_node_or_drive_keeps_the_scheme_and_gets_its_share(folder, nodes):
    with CodedCluster(folder, nodes=nodes + 1) as cluster:
        cluster.bootstrap(nodes)
        cluster.put((f"large/{number}" for number in range(150)), 520 * KIB)
        cluster.put((f"medium/{number}" for number in range(40)), 130 * KIB)
        cluster.wait_until_whole(CODES[nodes])
        with moving_only(cluster, CODES[nodes], 1 / (nodes + 1)):
            cluster.revive(nodes)
            cluster.operate("add", cluster.peer_address(nodes))
        with moving_only(cluster, CODES[nodes], 1 / (4 * nodes + 5)):
            cluster.changed[1] = [*cluster.directories(1), folder / "added"]
            cluster.restart(1)
            wait_until(lambda: any(folder.glob("added/shards/*/*")), cluster.log_tails)


@pytest.mark.extended
def test_a_drain_from_four_nodes_to_three_changes_the_code(folder):
    with CodedCluster(folder, nodes=4) as cluster:
        cluster.bootstrap(4)
        cluster.fill("four")
        cluster.operate("drain", cluster.peer_address(3))
        cluster.operate("wait")
        cluster.stop(3)
        # The command refuses a node until the others have noticed its stop.
        wait_until(lambda: cluster.ask("remove", cluster.peer_address(3)).returncode == 0)
        cluster.wait_until_whole(CODES[3])
        lose_node(cluster, 0)
        cluster.verify()
