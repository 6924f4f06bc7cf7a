"""Every long-lived task of a real server survives a failure, in every deployment. A new task needs no entry here."""

from __future__ import annotations

import json
import re
from contextlib import ExitStack

import pytest

from tests.kit.machines.etcd_process import EtcdProcess, find_etcd
from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.waiting import wait_until
from tests.needs import require

TUNED = {
    **few_partitions(32),
    **FEW_FOLDERS,
    **BUSY_MACHINE,
    "objstore.runtime.tasks._BACKOFF_S": 0.001,
    "objstore.runtime.tasks._FORGOTTEN_S": 0.0,
    "objstore.server.serve._PRELOAD_DELAY_S": 0.0,
    "objstore.server.node._QUICK_START_S": 0.0,
    "objstore.observability.logs.ALIKE_MAX": 10_000,
}
HOOK = """
from pathlib import Path
from tests.kit.machines.task_faults import install

install(Path(__file__).parent)
"""
REQUEST = "Router._run"
"""The handler of an RPC, which lasts as long as a worker waits for a change. Its caller receives its error."""
LINK = "FramedConnection.run"
"""A worker exits with its connection to the main process. The faults in the main process cover that."""


class WithGateway(MixedCluster):
    """Node 1 has no drives."""

    def directories(self, node):
        return [] if node else super().directories(node)


@pytest.fixture
def code(tmp_path):
    (tmp_path / "objstore").symlink_to(CURRENT / "objstore")
    (tmp_path / "sitecustomize.py").write_text(HOOK)
    return tmp_path


def worker_pids(store, node):
    return re.findall(r"worker_serves.*pid\W+(\d+)", store.log(node))


def fail_every_task(store, node, pid, spared=()):
    """Return the names of the tasks, after checking that each was back and that its error is in the log."""
    folder = store.code[node]
    (folder / "order").write_text(json.dumps([str(store.log_path(node)), [REQUEST, *spared]]))
    (folder / "order").rename(folder / f"{pid}.order")
    path = folder / f"{pid}.report"
    wait_until(lambda: path.exists() or store.processes[node].poll() is not None, store.log_tails)
    assert path.exists(), store.log_tails()
    report = json.loads(path.read_text())
    assert not report["problem"]
    return set(report["tasks"])


def check_node(store, node, *, has_worker):
    if has_worker:
        pid = wait_until(lambda: worker_pids(store, node), store.log_tails)[-1]
        assert "DamageReports.send" in fail_every_task(store, node, pid, [LINK])
        assert worker_pids(store, node)[-1] == pid
    names = fail_every_task(store, node, store.processes[node].pid)
    assert {"Listener.sweep", "job repairer"} <= names
    store.wait_ready(node)
    client, bucket = store.client(node, attempts=10), f"bucket-{node}"
    client.create_bucket(Bucket=bucket)
    client.put_object(Bucket=bucket, Key="key", Body=bytes(300_000))
    assert client.get_object(Bucket=bucket, Key="key")["Body"].read() == bytes(300_000)
    return names


@pytest.mark.parametrize(("drives", "workers"), [(1, 2), (3, 1)])
def test_standalone_node(code, drives, workers):
    with MixedCluster(code / "store", nodes=1, drives=drives, tuned=TUNED) as store:
        store.start_all(code, ["--workers", str(workers)])
        check_node(store, 0, has_worker=workers > 1)
        store.stop(0)


@pytest.mark.system
@pytest.mark.parametrize(
    ("etcd", "workers"), [("managed", 1), pytest.param("external", 2, marks=pytest.mark.extended)]
)
def test_cluster_node_and_gateway(code, etcd, workers):
    require("etcd")
    with ExitStack() as stack:
        store = stack.enter_context(WithGateway(code / "store", nodes=2, tuned=TUNED))
        options = ["--workers", str(workers), "--join", store.peer_address(0)]
        if etcd == "external":
            server = stack.enter_context(EtcdProcess(find_etcd(), code / "etcd"))
            options += ["--control", f"etcd://127.0.0.1:{server.port}"]
        for node in store.nodes:
            store.start(node, code, options)
            store.wait_ready(node)
        names = check_node(store, 0, has_worker=workers > 1)
        assert "Peer.keep" in names
        assert ("EtcdNode.run_member" in names) == (etcd == "managed")
        assert "keep_gateway_registered" in check_node(store, 1, has_worker=False)
        store.stop(1, 0)
