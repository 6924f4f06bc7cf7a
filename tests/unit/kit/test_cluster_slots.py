"""The admission of real clusters. Each `Slots` object stands for one test process."""

from __future__ import annotations

import fcntl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from tests.kit.machines import cluster_slots
from tests.kit.machines.cluster_slots import Slots
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until

HOLDER = """
import pathlib, sys
from tests.kit.machines.cluster_slots import Slots
with Slots(pathlib.Path(sys.argv[1]), 1).held():
    print(flush=True)
    input()
"""


def is_locked(path):
    with path.open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def test_a_waiting_process_gets_the_next_free_slot(tmp_path):
    first, second, third = (Slots(tmp_path, 2) for _ in range(3))
    order = []

    def use(slots):
        with slots.held():
            order.append(slots)

    with ThreadPoolExecutor() as pool, first.held():
        with second.held():
            pool.submit(use, third)
            wait_until(lambda: is_locked(tmp_path / "queue"))
            assert order == []
        use(second)
    assert order == [third, second]


def test_a_killed_process_frees_its_slot(tmp_path):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", HOLDER, tmp_path], **pipes) as holder:
        holder.stdout.readline()
        assert is_locked(tmp_path / "0")
        holder.kill()
    assert not is_locked(tmp_path / "0")


def test_the_clusters_of_a_process_share_a_slot_until_the_last_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(cluster_slots, "_CLUSTERS", Slots(tmp_path, 1))
    with MixedCluster(tmp_path, nodes=1), ExitStack() as later:
        assert not is_locked(tmp_path / "0")
        with MixedCluster(tmp_path):
            later.enter_context(MixedCluster(tmp_path))
        assert is_locked(tmp_path / "0")
    assert not is_locked(tmp_path / "0")
