"""The drive failures that a new store with default settings survives, on real filesystems (`tests.kit.machines.drive_rig`)."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from random import Random

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from tests.conftest import pattern_bytes
from tests.kit.clients.key_histories import KeyHistories
from tests.kit.machines.drive_rig import FAILOVER_S, drive_rig, limit, summary
from tests.kit.machines.drive_sequence import wait_after_node_loss
from tests.kit.machines.isolation import run_isolated
from tests.kit.machines.ledger import BUCKET
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.tiers import extended

pytestmark = pytest.mark.system(long=True)


@pytest.fixture(autouse=True)
def _prerequisites(etcd_program):
    require("drives")
    require("machines")


def holding(rig, pattern):
    """Return the online drives that have a file."""
    return [
        drive
        for drive, directory in enumerate(rig.drives.directories)
        if drive not in rig.faults and any(directory.glob(pattern))
    ]


def first_drives(rig):
    return [rig.drives_of(node)[0] for node in rig.nodes] if len(rig.nodes) > 1 else [0, 1]


def etcd_drives(rig):
    return holding(rig, "cluster/etcd/**/snap/db")


def last_drives(rig):
    return [rig.drives_of(node)[-1] for node in reversed(rig.nodes)]


def shard_drives(rig):
    """Return the drives with the shards of an object of 64 KiB, which has the narrowest code."""
    key = next(key for key, size in rig.ledger.objects().items() if size == 65_536)
    (block,) = rig.admin(0, f"explain?bucket={BUCKET}&key={key.replace('/', '%2F')}")["blocks"]
    names = {one["slot"]: one["directory"] for one in rig.admin(0, "cluster")["drives"]}
    return [int(names[shard["slot"]].rpartition("/d")[2]) for shard in block["shards"]]


CHOICES = {"first": first_drives, "etcd": etcd_drives, "last": last_drives, "shards": shard_drives}


def check_every_request_works(rig):
    """After the failover, no request may need a second attempt."""
    rig.wait_for_detection(is_promised=True)
    rig.serve([*rig.ledger.writes(), *rig.ledger.reads()])
    for _ in range(2):
        errors = [*rig.ledger.send([*rig.ledger.writes(), *rig.ledger.reads()]).values()]
        assert not errors, errors
    wait_until(rig.promise, "", FAILOVER_S, accept=lambda promise: limit(promise, "writes") >= 0)


def check_healing(rig, replaced):
    rig.restore(replaced)
    rig.wait_until_healed()
    rig.serve(rig.ledger.reads())
    rig.check_logs()


def lose_two_drives(folder, layout, *choices):
    with drive_rig(folder, layout, f"two-drives-{layout}") as rig:
        for choice in choices:
            assert limit(rig.promise(), "writes") >= 2, summary(rig.promise())
            one, other, *_ = CHOICES[choice](rig)
            rig.tell(f"drives {one} and {other} fail ({choice})")
            rig.damage("failed", one, other)
            check_every_request_works(rig)
            check_healing(rig, (one, other))


@pytest.mark.parametrize(
    ("layout", "choices"),
    [
        ("4x4", "first-etcd"),
        ("1x6", "first"),
        extended("4x4", "last-shards"),
        extended("3x4", "first-etcd-last"),
        extended("5x4", "first-etcd-last"),
    ],
)
def test_every_request_works_without_two_drives(layout, choices):
    run_isolated(lose_two_drives, layout, *choices.split("-"))


@contextmanager
def linearizable_load(rig, nodes):
    """Write and read a few shared keys through these nodes during the block, and check their histories afterwards.

    The block gets a function that announces a fault, so that the load has its full rate then.
    """
    clients = [rig.client(node) for node in nodes]
    clients[0].create_bucket(Bucket="shared")
    load = KeyHistories("shared", pattern_bytes, Random(1), BotoCoreError, ClientError, pause_s=0.1)
    with ThreadPoolExecutor() as pool:
        running = [pool.submit(load.run, client, str(n)) for n, client in enumerate(clients)]
        try:
            yield lambda what: load.begin(what, set())
            load.wait_for_all(FAILOVER_S)
        finally:
            load.end()
    for each in running:
        each.result()
    load.check([rig.client(node) for node in rig.processes])


def lose_node_and_drive(folder, choice):
    """Two replicas of the node become learners, etcd is rebuilt, and they are promoted again."""
    with drive_rig(folder, "4x4", "node-and-drive") as rig:
        assert limit(rig.healthy, "writes", "drives_after_node") >= 1, summary(rig.healthy)
        first, drive, *_ = CHOICES[choice](rig)
        lost = rig.node_of(first)
        with linearizable_load(rig, [node for node in rig.nodes if node != lost]) as begin:
            rig.kill(lost)
            check_every_request_works(rig)
            wait_after_node_loss(rig)
            if choice == "etcd":  # The members may have changed.
                drive = next(one for one in etcd_drives(rig) if rig.node_of(one) in rig.processes)
            rig.tell(f"drive {drive} fails after node {lost}")
            begin("a drive fails")
            rig.damage("failed", drive)
            check_every_request_works(rig)
            begin("the node returns")
            rig.start(lost)
            rig.wait_ready(lost)
            check_every_request_works(rig)
        check_healing(rig, [drive])


@pytest.mark.parametrize("choice", ["etcd", extended("last")])
def test_every_request_works_without_a_node_and_then_a_drive(choice):
    run_isolated(lose_node_and_drive, choice)


def wipe_four_drives(folder, choice):
    """`drive_rig` yields when the store reports no pending repairs, which stands for the minute after the last write."""
    with drive_rig(folder, "4x4", "four-drives") as rig:
        assert limit(rig.healthy, "older_writes") >= 4, rig.healthy
        drives = CHOICES[choice](rig)[:4]
        rig.tell(f"drives {drives} fail and are replaced")
        rig.damage("failed", *drives)
        rig.replace(*drives)
        with suppress(TimeoutError):
            wait_until(rig.promise, "", 30, accept=lambda now: limit(now, "writes") >= 0, every_s=1)
        if limit(rig.promise(), "writes") < 0:
            done = rig.ask("recover")
            rig.tell(f"cluster recover: {done.stdout}{done.stderr}")
            assert done.returncode in {0, 1}  # 1: the writes of the last minute may be missing.
        check_every_request_works(rig)
        check_healing(rig, ())


@pytest.mark.parametrize("choice", ["first", extended("shards"), extended("last")])
def test_four_wiped_drives_lose_nothing_and_need_at_most_one_command(choice):
    run_isolated(wipe_four_drives, choice)
