"""A fourth machine comes and goes while clients work: they read right at every moment, and no more is moved than has to be.

OBJSTORE_MOVE_OBJECTS=2000 .venv/bin/python -m pytest -s tests/e2e/test_cluster_moves.py moves more, and tells how much.
"""

from __future__ import annotations

import os
import random
from concurrent.futures import ThreadPoolExecutor, wait
from itertools import count

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from objstore.cli.cluster.changes import ask_for_change
from tests.kit.clients.key_histories import KeyHistories
from tests.kit.machines.cluster_steps import CONFIG
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until

OBJECTS = int(os.environ.get("OBJSTORE_MOVE_OBJECTS", "60"))
SIZE = 300_000
"""Large enough to be a file on each machine that has a copy."""
LAST = 3
BUCKET = "moves"

pytestmark = [
    pytest.mark.system(long=True),
    pytest.mark.extended,
    pytest.mark.timeout(900 + OBJECTS),
]


@pytest.fixture
def cluster(etcd_program, tmp_path):
    """Give four machines; the last one waits until somebody wants its room."""
    with MixedCluster(tmp_path, nodes=LAST + 1) as cluster:
        cluster.start_all()
        yield cluster


def test_a_machine_comes_and_goes_under_load(cluster, pattern):
    """An empty one gets its part and no more, and gives it back; the job goes on when the machine that does it is killed."""
    change(cluster, "drain")  # the first machines hold data by themselves
    await_moved(cluster, lambda: None)
    on_duty = max(cluster.nodes, key=lambda number: begun_s(cluster.log(number)))
    spared = [number for number in range(LAST) if number != on_duty]
    clients = [cluster.client(number, config=CONFIG) for number in spared]
    clients[0].create_bucket(Bucket=BUCKET)
    for number in range(OBJECTS):
        clients[0].put_object(Bucket=BUCKET, Key=f"kept-{number}", Body=pattern(SIZE, number))
    first = shards_of(cluster)
    assert not first[LAST]
    load = KeyHistories(BUCKET, pattern, random.Random(1), BotoCoreError, ClientError, pause_s=0.05)
    turns = count()

    def read_right():
        number = next(turns)
        got = clients[number % 2].get_object(Bucket=BUCKET, Key=f"kept-{number % OBJECTS}")
        assert got["Body"].read() == pattern(SIZE, number % OBJECTS)

    with ThreadPoolExecutor() as pool:
        running = [
            pool.submit(load.run, client, f"{number}a")
            for number, client in zip(spared, clients, strict=True)
        ]
        try:
            load.begin("a machine comes", {str(number) for number in spared})
            change(cluster, "add")
            while not any(cluster.directories(LAST)[0].glob("shards/*/*")):
                read_right()
            cluster.kill(on_duty)
            cluster.start(on_duty)
            await_moved(cluster, read_right)
            come = shards_of(cluster)
            change(cluster, "drain")
            await_moved(cluster, read_right)
        finally:
            load.end()
            wait(running)
    assert not load.errors, load.errors
    load.check([cluster.client(number) for number in cluster.nodes])
    known = set().union(*first)
    moved = [len((there & known) - before) for there, before in zip(come, first, strict=True)]
    told = f"moved to each machine {moved}, {next(turns)} reads beside the load"
    print(f"{len(known)} shards, {told}")  # noqa: T201 - figures
    assert moved[:LAST] == [0] * LAST
    assert moved[LAST] > 0
    last = wait_until(
        lambda: shards_of(cluster),
        "the deletion of moved shards",
        accept=lambda now: not now[LAST] and sum(len(there & known) for there in now) <= len(known),
    )
    assert known <= set().union(*last)


def change(cluster, word):
    """Let the last machine hold data, or give it away."""
    done = cluster.cluster_command(next(iter(cluster.processes)), word, cluster.peer_address(LAST))
    assert done.returncode == 0, done.stderr


def await_moved(cluster, beside):
    """Call `beside` repeatedly until the rebalance has finished."""
    wait_until(lambda: is_balanced(cluster) or beside(), cluster.log_tails, every_s=0.3)


def is_balanced(cluster):
    """Ask the node that has run longest, without the cost of starting the command."""
    given = cluster.peer_settings(next(iter(cluster.processes)))
    return ask_for_change(given, {}, None, {"is_trial": True})[1].is_in_place


def begun_s(log):
    """Return when a node last began to do the jobs of all; nothing where it never did."""
    lines = [line for line in log.splitlines() if "jobs_begin" in line]
    return lines[-1].partition(" ")[0] if lines else ""


def shards_of(cluster):
    """Return the names of the files with data that each machine has."""
    return [
        {file.name for file in cluster.directories(number)[0].glob("shards/*/*")}
        for number in cluster.nodes
    ]
