"""A cluster that is started with only MinIO's inputs: volume URLs and root keys."""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.etcd_process import ONE_THREAD
from tests.kit.machines.fork_server import fork_program
from tests.kit.machines.layouts import TINY
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

BODY = bytes(range(256)) * 1024


@contextmanager
def cluster(root: Path, hosts, port, password, etcd_program):
    """Run a node on each host. Yield a client for each."""
    urls = [f"http://{host}:{port}{root}/{host}/data{{1...2}}" for host in hosts]
    environ = {
        "PATH": f"{Path(etcd_program).parent}:{os.environ['PATH']}",
        "MINIO_ACCESS_KEY": "minio",
        "MINIO_SECRET_KEY": password,
        "MINIO_BROWSER": "off",
        "MINIO_DEFAULT_BUCKETS": "box",
        **ONE_THREAD,
    }
    logs, nodes = [root / f"{host}-{password}.log" for host in hosts], []

    def are_ready():
        assert all(node.poll() is None for node in nodes)
        return all("2 Online, 0 Offline" in log.read_text() for log in logs)

    with ExitStack() as stack:
        try:
            for host, log in zip(hosts, logs, strict=True):
                words = ["server", "--address", f"{host}:{port}", *urls]
                nodes.append(fork_program(words, environ, log, tuned=TINY))
            wait_until(are_ready, "the banners", timeout_s=240)
            yield [stack.enter_context(RawClient(host, port, "minio", password)) for host in hosts]
        finally:
            for node in nodes:
                node.send_signal(signal.SIGTERM)
            for node, log in zip(nodes, logs, strict=False):
                with suppress(subprocess.TimeoutExpired):
                    node.wait(60)
                node.send_signal(signal.SIGKILL)
                node.wait()
                sys.stdout.write(log.read_text())  # pytest shows it if the test fails


def succeeds(client, call, body=b""):
    answer = client.send(client.signed(call))
    return (answer.status, answer.body) == (200, body)


@pytest.mark.usefixtures("own_cluster")
def test_a_cluster_forms_and_survives_a_change_of_the_root_password(tmp_path, etcd_program):
    # Addresses of their own keep the peer ports, which follow from the S3 port, apart from those of other tests.
    network = f"127.{random.SystemRandom().randrange(100, 250)}.{os.getpid() % 250}"
    hosts = [f"{network}.{number}" for number in (1, 2, 3)]
    logs = [tmp_path / host / f"data{number}" / "run.log" for host in hosts for number in (1, 2)]
    for log in logs:
        log.parent.mkdir(parents=True)
        log.write_text("of another program")
    with reserved_ports(1) as port:
        with cluster(tmp_path, hosts, port, "minio123", etcd_program) as clients:
            put = RawCall("PUT", "/box/key", body=BODY)
            wait_until(lambda: succeeds(clients[0], put), "the upload", timeout_s=120)
        with cluster(tmp_path, hosts, port, "minio456", etcd_program) as clients:
            get = RawCall("GET", "/box/key")
            wait_until(lambda: succeeds(clients[2], get, BODY), "the download", timeout_s=120)
    assert {log.read_text() for log in logs} == {"of another program"}
    secrets = {(tmp_path / host / "data1" / "cluster-secret").read_text() for host in hosts}
    assert [len(secret.splitlines()) for secret in secrets] == [1]
