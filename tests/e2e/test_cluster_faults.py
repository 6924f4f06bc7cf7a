"""Machines that are killed, stopped, slow, without a drive or cut off from others, and take nothing along that was acknowledged.

OBJSTORE_FAULT_SECONDS=1800 .venv/bin/python -m pytest -s tests/e2e/test_cluster_faults.py goes on for half an hour.
OBJSTORE_SEED=17 repeats the faults of a seed, as far as clocks let it; OBJSTORE_FAULTS=slow,broken takes only these.
"""

from __future__ import annotations

import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from itertools import cycle, permutations

import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from tests.kit.clients.key_histories import KeyHistories
from tests.kit.machines.hosts import Hosts
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.trial_cluster import TrialCluster
from tests.needs import require

SECONDS = int(os.environ.get("OBJSTORE_FAULT_SECONDS", "0"))
SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
NODES = 3
SIZE_MIB = 3072
BUCKET = "faults"
SAFE = "Any one machine can be lost."
CONFIG = Config(retries={"max_attempts": 0}, connect_timeout=10, read_timeout=60)
"""A call that is tried again by itself could take effect twice, and no history would tell."""
OPTIONS = ("--trash-retention-s", "5")
"""What clients delete gives its room back soon: half an hour of them would fill a drive."""
QUIET_S = 300.0
"""So long nodes may take to be one cluster again after a fault, on a machine with much else to do."""

CHANGED = """
import os
import threading
import time
from pathlib import Path

from objstore.cluster import feature_level
from objstore.clock import SystemClock

feature_level.SUPPORTED_LEVEL += int(os.environ.get("NEWER", 0))

ahead_ms, now = 0, SystemClock.now
SystemClock.now = lambda clock: now(clock) + ahead_ms

def follow():
    global ahead_ms
    while True:
        ahead_ms = int(Path(os.environ["AHEAD_MS"]).read_text())
        time.sleep(0.2)

threading.Thread(target=follow, daemon=True).start()
"""
"""What nodes run before the product: a clock that a file puts wrong, and another version that can speak a higher level."""

pytestmark = [pytest.mark.system(long=True), pytest.mark.timeout(900 + 2 * SECONDS)]


@pytest.fixture
def cluster(etcd_program, tmp_path):
    """Give three machines with a node and a drive each."""
    require("machines")
    require("drives")
    (tmp_path / "sitecustomize.py").write_text(CHANGED)
    with Hosts(NODES) as hosts, LoopDrives(tmp_path, count=NODES, size_mib=SIZE_MIB) as drives:
        cluster = TrialCluster(hosts, tmp_path, NODES, OPTIONS, drives.directories)
        cluster.drives = drives
        for number in cluster.nodes:
            clock = tmp_path / f"ahead-{number}"
            clock.write_text("0")
            cluster.environment[number] |= {"PYTHONPATH": str(tmp_path), "AHEAD_MS": str(clock)}
        with cluster:
            yield cluster


@contextmanager
def killed(cluster, victim, _):
    """A power failure."""
    cluster.kill(victim)
    yield
    cluster.start(victim)
    cluster.wait_ready(victim)


@contextmanager
def upgraded(cluster, victim, _):
    """The next version beside this one."""
    cluster.stop(victim)
    yield
    cluster.environment[victim]["NEWER"] = "1"
    cluster.start(victim)
    cluster.wait_ready(victim)


@contextmanager
def stopped(cluster, victim, _):
    """A machine that hangs, and wakes up as if nothing had been."""
    group = cluster.processes[victim].pid
    os.killpg(group, signal.SIGSTOP)
    try:
        yield
    finally:
        os.killpg(group, signal.SIGCONT)


def set_clock(cluster, number, ahead_ms):
    """Put the clock of a node wrong, or right; it never finds half of a file."""
    new = cluster.folder / "ahead-new"
    new.write_text(str(ahead_ms))
    new.replace(cluster.folder / f"ahead-{number}")


@contextmanager
def mistaken(cluster, victim, _):
    """A clock that is set an hour wrong while the node runs, and put right again."""
    set_clock(cluster, victim, random.Random(victim).choice((-3_600_000, 3_600_000)))
    yield
    set_clock(cluster, victim, 0)


@contextmanager
def full(cluster, victim, _):
    """Somebody else's files take all the room, and go again."""
    cluster.drives.fill(victim)
    yield
    cluster.drives.make_room(victim)


@contextmanager
def broken(cluster, victim, _):
    """A drive that can only be read any more, until somebody has it repaired and starts its machine again."""
    cluster.drives.fail_read_only(victim)
    yield
    cluster.kill(victim)
    cluster.drives.repair(victim)
    cluster.start(victim)
    cluster.wait_ready(victim)


@contextmanager
def linked(cluster, change):
    """Change links until the end of the block."""
    change(cluster.places)
    try:
        yield
    finally:
        cluster.places.mend()


def cut_off(cluster, victim, _):
    """A machine that only its clients reach."""
    return linked(cluster, lambda hosts: hosts.cut_off(victim))


def deaf(cluster, victim, other):
    """A machine that does not hear one of the others, which hears it."""
    return linked(cluster, lambda hosts: hosts.cut(other, victim))


def parted(cluster, victim, other):
    """Two machines that do not reach each other, and both reach the third."""
    return linked(cluster, lambda hosts: (hosts.cut(other, victim), hosts.cut(victim, other)))


def slow(cluster, victim, _):
    """A machine behind a line of 1 Mbit/s."""
    return linked(cluster, lambda hosts: hosts.slow(victim))


FAULTS = tuple(
    fault
    for fault in (killed, upgraded, full, broken, cut_off, stopped, mistaken, deaf, parted, slow)
    if fault.__name__ in os.environ.get("OBJSTORE_FAULTS", fault.__name__).split(",")
)


def faults_of(seed):
    """Yield faults with their victims and how long each lasts: each kind once, then whatever comes."""
    chance = random.Random(seed)
    order = chance.sample(FAULTS, len(FAULTS))
    for kind in cycle(order) if not SECONDS else iter(lambda: chance.choice(FAULTS), None):
        victim, other = chance.choice([*permutations(range(NODES), 2)])
        yield kind, victim, other, chance.uniform(1.0, 3.0 if not SECONDS else 20.0)


def test_no_fault_of_one_machine_takes_what_was_acknowledged(cluster, pattern):
    """What a client was told holds, whatever node it asks; and who talks to another machine than the broken one hears nothing."""
    cluster.client(0).create_bucket(Bucket=BUCKET)
    load = KeyHistories(BUCKET, pattern, random.Random(SEED), BotoCoreError, ClientError)
    until = time.monotonic() + SECONDS
    with ThreadPoolExecutor(2 * NODES) as pool:
        running = [
            pool.submit(load.run, cluster.client(number, config=CONFIG), f"{number}{twin}")
            for number in cluster.nodes
            for twin in "ab"
        ]
        try:
            for count, (fault, victim, other, seconds) in enumerate(faults_of(SEED), start=1):
                troubled = {victim, other} if fault in (deaf, parted) else {victim}
                spared = {str(number) for number in cluster.nodes if number not in troubled}
                load.begin(f"{fault.__name__} {victim} {other} {seconds:.1f} s", spared)
                with fault(cluster, victim, other):
                    time.sleep(seconds)
                load.wait_for_all(QUIET_S)
                while not (cluster.are_together() and SAFE in cluster.status()):
                    time.sleep(0.1)  # two faults at the same time may be heard of
                print(load.told(), flush=True)  # noqa: T201 - for whoever runs many, or sees one fail
                if count >= len(FAULTS) and time.monotonic() > until:
                    break
        finally:
            load.end()
            wait(running)
    load.check([cluster.client(number) for number in cluster.nodes])
    assert not load.errors, (SEED, load.errors)
    await_whole(cluster)
    missing, damaged = shards_of_new_objects(cluster, 1, count=2)
    missing.unlink()
    damaged.write_bytes(damaged.read_bytes()[:-1])
    told = cluster.ask("check")
    assert told.returncode == 1
    line = next(line for line in told.stdout.splitlines() if f"{cluster.directory(1)}: " in line)
    assert line.endswith("verified, 1 missing, 1 damaged")


def shards_of_new_objects(cluster, number, *, count):
    """Store objects and return the file of each on a machine: others may be of what clients have deleted."""
    kept = cluster.directory(number).glob
    before = set(kept("shards/*/*"))
    for each in range(count):
        cluster.client(0).put_object(Bucket=BUCKET, Key=f"last-{each}", Body=bytes(1_000_000))
    until = time.monotonic() + QUIET_S
    while (
        len(new := set(kept("shards/*/*")) - before) < count
    ):  # two of three copies are enough for an answer
        assert time.monotonic() < until, new
        time.sleep(0.1)
    return new


def await_whole(cluster):
    """Wait until everything has all its copies again, and all replicas of the catalogue are the same."""
    until = time.monotonic() + QUIET_S
    while (told := cluster.ask("check")).returncode != 0:
        assert time.monotonic() < until, told.stdout + told.stderr
