"""The sample stores of 901fdc7c get drive tolerance 2 when their operator asks, under load and without moving large objects."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.compatibility.test_coded_stores import unpack_sample
from tests.compatibility.test_service_stores import NOW
from tests.compatibility.test_stores import verify_access
from tests.kit.machines.corruptions import shard_files
from tests.kit.machines.files import read_if_present
from tests.kit.machines.ledger import Ledger
from tests.kit.machines.mixed_cluster import CURRENT
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.samples import write_coded_stores as sample
from tests.samples.write_full_stores import deployment, state_of
from tests.tiers import extended

pytestmark = pytest.mark.system(long=True)

COMMAND = ("tolerance", "--drives", "2")
CONVERTED = {"coded-cluster": {"small": "2+4", "medium": "4+4"}, "six-drives": {}}
PAUSE_S = 2.0


def command(store, *words):
    return store.run(CURRENT, *words, "--url", store.url(0))


def send_until_served(store, ledger, requests):
    """Requests fail while their node is killed, and during the failover."""
    pending = dict.fromkeys(requests, "")

    def failures():
        nonlocal pending
        pending = ledger.send(pending)
        return [*pending.values()]

    wait_until(failures, store.log_tails, accept=lambda errors: not errors)


@contextmanager
def load(store, ledger):
    stopping = threading.Event()

    def run():
        while True:
            send_until_served(store, ledger, [*ledger.writes(), *ledger.reads(is_complete=False)])
            if stopping.wait(PAUSE_S):
                return

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            stopping.set()
        running.result()


def large_object(store):
    """Return the drives of all shards of the large object, and the files that hold its data shards."""
    blocks = store.admin(0, "explain?bucket=sizes&key=large")["blocks"]
    files = shard_files(path for node in store.nodes for path in store.directories(node))
    sized = ((path, read_if_present(path) or b"") for path in files)
    inodes = {path: path.stat().st_ino for path, data in sized if b"large 1023 " in data}
    assert inodes
    return [block["shards"] for block in blocks], inodes


def wait_until_converted(store, schemes):
    wait_until(lambda: sample.schemes_of(store), store.log_tails, accept=schemes.__eq__, every_s=2)
    wait_until(
        lambda: store.admin(0, "tolerance"),
        store.log_tails,
        accept=lambda now: now["writes"]["drives"]["count"] == 2 and not now["is_lower_bound"],
        every_s=2,
    )


@pytest.mark.parametrize("name", ["coded-cluster", extended("six-drives")])
def test_released_store_converts_under_load_with_a_killed_node(name, tmp_path):
    require("etcd")
    expected = unpack_sample(name, tmp_path)
    with deployment(name, tmp_path, NOW) as store:
        store.start_all()
        assert " ".join(COMMAND) in command(store, "status").stdout
        before, ledger, last = large_object(store), Ledger(store), store.nodes[-1]
        send_until_served(store, ledger, [ledger.first_write()])
        with load(store, ledger):
            done = command(store, *COMMAND)
            assert done.returncode == 0, done.stdout + done.stderr
            store.kill(last)
            store.start(last)
            store.wait_ready(last)
        wait_until_converted(store, expected["schemes"] | CONVERTED[name])

        assert " ".join(COMMAND) not in command(store, "status").stdout
        assert large_object(store) == before
        assert ledger.send(ledger.reads()) == {}
        contents = state_of(store, last)["contents"]
        assert expected["state"]["contents"].items() <= contents.items()
        verify_access(store, last, expected)
        assert [node for node in store.nodes if "Traceback" in store.log(node)] == []
