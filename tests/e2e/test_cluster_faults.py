"""Nodes that are killed, paused, slow, cut off or without a drive lose no acknowledged write.

Each fault lasts until the cluster has reacted to it and has served the clients of the other nodes. By default each fault of the
test's parameter occurs once. With OBJSTORE_FAULT_SECONDS=1800 the cluster starts on the last release and is upgraded, and all
faults alternate with the procedures of docs/cluster.md. OBJSTORE_SEED=17 sets their order, and OBJSTORE_FAULTS=slow,broken
selects faults.

The layouts 4x4 and 3x4, which OBJSTORE_LAYOUT selects, have that many nodes with four drives each. Such a cluster starts on the
current code, with its default erasure code. A drive fault then affects one of the node's drives, and in the end all fallback data
must have been converted.
"""

from __future__ import annotations

import os
import random
import re
import signal
import time
import uuid
from contextlib import contextmanager

import pytest

from objstore.cli.cluster.connection import call_node
from objstore.cluster.peers.peers import VIEWS
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.limits import INLINE_BYTES_REPLICATED
from objstore.sqlite.ballast import SUFFIX as BALLAST_SUFFIX
from tests.kit.machines.cluster_steps import MULTI_DRIVE_STEPS, STEPS, Workload, start_and_upgrade
from tests.kit.machines.coded_cluster import CODES, queued_repairs, scheme_of
from tests.kit.machines.documented_cluster import DocumentedCluster
from tests.kit.machines.hosts import Hosts
from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import extract_release, http_get
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.tiers import extended, scaled

SECONDS = int(os.environ.get("OBJSTORE_FAULT_SECONDS", "0"))
SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
LAYOUT = os.environ.get("OBJSTORE_LAYOUT", "")
SIZE_MIB = 3072
BUCKET = "faults"
QUIET_S = 300.0
"""The time that the cluster may take to recover from a fault on a busy machine."""

CHANGED = """
import os
import threading
import time
from pathlib import Path

from objstore.cluster import feature_level
from objstore.operating_system.clock import SystemClock
from tests.kit.machines.tuning import tune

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
def cluster(etcd_program, tmp_path, layout):
    """Give machines with their drives, and a spare one."""
    nodes, drives_count = map(int, layout.split("x"))
    require("machines")
    require("drives")
    partitions = PARTITIONS_COUNT if SECONDS or LAYOUT else scaled(32, PARTITIONS_COUNT)
    tuned = {} if partitions == PARTITIONS_COUNT else few_partitions(partitions) | FEW_FOLDERS
    (tmp_path / "sitecustomize.py").write_text(f"{CHANGED}\ntune({tuned!r})\n")
    with (
        Hosts(nodes + 1) as hosts,
        LoopDrives(tmp_path, count=(nodes + 1) * drives_count, size_mib=SIZE_MIB) as drives,
        DocumentedCluster(hosts, tmp_path, drives.directories, founders=nodes) as cluster,
    ):
        cluster.drives, cluster.drive_choice = drives, random.Random(SEED)
        cluster.drives_count, cluster.partitions, cluster.tuned = drives_count, partitions, tuned
        for number in range(nodes + 1):
            clock = tmp_path / f"ahead-{number}"
            clock.write_text("0")
            cluster.environment[number] |= {
                "PYTHONPATH": str(tmp_path),
                "AHEAD_MS": str(clock),
                "OBJSTORE_TRASH_RETENTION_S": "5",  # Deleted objects would fill the drives in a long run.
            }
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


def drive_of(cluster, node):
    return node * cluster.drives_count + cluster.drive_choice.randrange(cluster.drives_count)


@contextmanager
def full(cluster, victim, _):
    """Somebody else's files take all the room, and go again."""
    drive = drive_of(cluster, victim)
    cluster.drives.fill(drive)
    yield
    cluster.drives.make_room(drive)


@contextmanager
def broken(cluster, victim, _):
    """A drive that can only be read any more, until somebody has it repaired and starts its machine again."""
    drive = drive_of(cluster, victim)
    cluster.drives.fail_read_only(drive)
    yield
    cluster.kill(victim)
    cluster.drives.repair(drive)
    cluster.start(victim)
    cluster.wait_ready(victim)


@contextmanager
def swapped(cluster, victim, _):
    """A node that is switched off, and returns with an empty drive in place of one."""
    with killed(cluster, victim, _):
        yield
        cluster.drives.wipe(drive_of(cluster, victim))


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


ALL_FAULTS = (killed, upgraded, full, broken, cut_off, stopped, mistaken, deaf, parted, slow)
if LAYOUT and not LAYOUT.endswith("x1"):
    ALL_FAULTS += (swapped,)
SELECTED = os.environ.get("OBJSTORE_FAULTS", "")
RUNS = (
    [(LAYOUT or "3x1", SELECTED or ",".join(fault.__name__ for fault in ALL_FAULTS))]
    if SELECTED or SECONDS or LAYOUT
    else [
        ("3x1", "cut_off,stopped"),
        ("4x4", "killed,broken"),
        extended("3x1", "full,cut_off,stopped"),
        extended("3x1", "broken,mistaken,parted"),
    ]
)


def metric(cluster, node, name):
    page = http_get(f"{cluster.url(node)}/_/metrics").decode()
    return float(re.search(rf"^{name} (\S+)$", page, re.MULTILINE)[1])


def view_of(cluster, node, *, by):
    views = call_node(cluster.peer_settings(by), {}, None, VIEWS, None)
    return next(view for view in views if view.address == cluster.peer_address(node))


def wait_for_leaders(cluster, nodes):
    """Wait until these nodes together lead every partition of the catalog, each with a quorum."""
    wait_until(
        lambda: [metric(cluster, node, "objstore_metadata_partitions_writable") for node in nodes],
        cluster.log_tails,
        accept=lambda counts: sum(counts) == cluster.partitions,
        every_s=0.5,
    )


def outgrow_catalog(cluster, victim, other):
    """Write inline objects until a node with a full drive gives up partitions. It leads them while its catalog can grow.

    The other program also takes the space that the node frees, and that of the catalog's ballast, which would last for thousands
    of writes.
    """
    s3, body = cluster.client(other, attempts=8), bytes(INLINE_BYTES_REPLICATED)

    os.truncate(cluster.directory(victim) / f"{CATALOG_FILE_NAME}{BALLAST_SUFFIX}", 0)

    def write_and_count():
        cluster.drives.fill(victim)
        for _ in range(16):
            s3.put_object(Bucket=BUCKET, Key=f"inline-{uuid.uuid4()}", Body=body)
        return metric(cluster, victim, "objstore_metadata_partitions_writable")

    wait_until(write_and_count, cluster.log_tails, accept=lambda count: count == 0)


def write_to_all_drives(cluster, node):
    """Each object has shards on three of a node's four drives. No request is retried."""
    s3 = cluster.client(node)
    for number in range(8):
        s3.put_object(Bucket=BUCKET, Key=f"wide-{number}", Body=bytes(600_000))


def wait_for_reaction(cluster, fault, victim, other):
    """Wait until the cluster has detected the fault, and has moved the partition leaders that the fault disables."""
    if fault in (full, broken) and cluster.drives_count > 1:  # The node keeps its other drives.
        write_to_all_drives(cluster, other)
        return
    if fault is full:
        outgrow_catalog(cluster, victim, other)
    if fault is mistaken:
        wait_until(
            lambda: view_of(cluster, victim, by=other),
            accept=lambda view: abs(view.clock_ahead_ms) > 3_000_000,
        )
    elif fault in (deaf, parted):
        wait_until(
            lambda: view_of(cluster, other, by=victim), accept=lambda view: view.state == "down"
        )
        wait_for_leaders(cluster, cluster.nodes)
    elif fault is not slow:  # A slow link needs no reaction.
        wait_for_leaders(cluster, [node for node in cluster.nodes if node != victim])


def fault_step(fault, chance):
    """Return a step that applies a fault to random nodes, and waits until the cluster has recovered."""

    def step(cluster, load):
        victim, other = chance.sample(cluster.nodes, 2)
        extra_s = chance.uniform(0.0, 15.0) if SECONDS else 0.0
        troubled = {victim, other} if fault in (deaf, parted) else {victim}
        spared = {str(number) for number in cluster.nodes if number not in troubled}
        load.begin(f"{fault.__name__} {victim} {other}", spared)
        # A node that leads nothing would need no failover.
        wait_until(
            lambda: metric(cluster, victim, "objstore_metadata_partitions_writable"), every_s=0.5
        )
        with fault(cluster, victim, other):
            wait_for_reaction(cluster, fault, victim, other)
            load.wait_for_all(QUIET_S, only_spared=True)
            time.sleep(extra_s)
        load.wait_for_all(QUIET_S)
        settled = cluster.ask("wait", "--timeout", str(QUIET_S))
        assert settled.returncode == 0, settled.stdout

    step.__name__ = fault.__name__
    return step


@pytest.mark.parametrize(("layout", "names"), RUNS)
def test_fault_of_one_node_loses_no_acknowledged_write(cluster, names, pattern, tmp_path):
    """Every node agrees with what clients were told, and clients of the other nodes see no error."""
    chance, until = random.Random(SEED), time.monotonic() + SECONDS
    faults = [fault for fault in ALL_FAULTS if fault.__name__ in names.split(",")]
    steps, loads = [fault_step(fault, chance) for fault in faults], []
    if SECONDS and cluster.drives_count == 1:
        loads.append(
            start_and_upgrade(cluster, extract_release(tmp_path / "release", "d37f80e8"), pattern)
        )
        steps += STEPS
    else:
        cluster.bootstrap()
        steps += MULTI_DRIVE_STEPS if SECONDS else ()
    with Workload(cluster, pattern, BUCKET, clients="ab", pause_s=0.15) as load:
        for step in chance.sample(steps, len(steps)):
            load.play(step)
        while time.monotonic() < until:
            load.play(chance.choice(steps))
    print("Longest call through an unaffected node, in seconds:", load.longest_pause_s)  # noqa: T201 - the figure of a long run
    for each in (*loads, load):
        each.verify()
    if (
        cluster.drives_count > 1
    ):  # The cheapest probe comes first, so that the others seldom run twice.
        wait_until(lambda: not queued_repairs(cluster), cluster.log_tails, every_s=1)
        wait_until(lambda: unconverted(cluster), accept=lambda left: not left, every_s=3)
        wait_until(lambda: not queued_repairs(cluster), cluster.log_tails, every_s=1)
    wait_until(lambda: cluster.ask("check"), accept=lambda done: done.returncode == 0, every_s=3)
    if cluster.drives_count == 1:
        check_damage_is_reported(cluster)


def unconverted(cluster):
    """Return the objects that do not have the default scheme for their size."""
    s3 = cluster.client(0)
    return [
        (bucket, item["Key"], scheme)
        for bucket in (one["Name"] for one in s3.list_buckets()["Buckets"])
        for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
        for item in page.get("Contents", ())
        if (scheme := scheme_of(cluster, bucket, item["Key"]))
        != CODES[len(cluster.nodes)].expected(item["Size"])
    ]


def check_damage_is_reported(cluster):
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
    # The response needs only two of three copies.
    return wait_until(
        lambda: set(kept("shards/*/*")) - before, accept=lambda new: len(new) >= count
    )
