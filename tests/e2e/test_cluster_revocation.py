"""A revocation holds on real nodes: on one that cannot reach etcd, and after etcd is restored to an older state."""

from __future__ import annotations

import os
import shutil
import signal
import time
import urllib.error
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack

import pytest
from botocore.exceptions import ClientError

from tests.kit.machines.etcd_process import EtcdProcess, find_etcd
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, http_get
from tests.kit.machines.ports import reserved_ports
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

STOPPING_CLOCK = """
import pathlib, time
lost, real = pathlib.Path(__file__).with_name("lost_s"), time.monotonic
time.monotonic = lambda: real() - float(lost.read_text())
"""
"""A `sitecustomize` module whose monotonic clock omits the seconds in a file, as the kernel's omits a suspend."""


def outcomes(cluster, keys, nodes):
    """Return the results of ListBuckets. Each request has a new connection, so that workers get some."""
    found = set()
    for node in [*nodes] * 4:
        try:
            cluster.client(node, keys=keys).list_buckets()
            found.add("ok")
        except ClientError as error:
            found.add(error.response["Error"]["Code"])
    return found


def new_user(iam, name):
    iam.create_user(UserName=name)
    iam.attach_user_policy(UserName=name, PolicyArn="arn:aws:iam::aws:policy/AmazonS3FullAccess")
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return key["AccessKeyId"], key["SecretAccessKey"]


def test_a_deleted_key_stays_deleted():
    require("etcd")
    with ExitStack() as stack:
        folder = stack.enter_context(quick_directory())
        etcd = stack.enter_context(EtcdProcess(find_etcd(), folder / "etcd"))
        closed_port = stack.enter_context(reserved_ports(1))
        cluster = stack.enter_context(MixedCluster(folder, tuned=SMALL))
        direct = ["--control", f"etcd://127.0.0.1:{etcd.port}"]
        options = [direct, direct, ["--control", f"etcd://127.0.0.1:{closed_port}", "--workers=2"]]

        def start(*nodes):
            for node in nodes:
                cluster.start(node, options=options[node])
            for node in nodes:
                cluster.wait_ready(node)

        # Node 2 never reaches etcd. It starts, writes and learns of revocations through its peers.
        start(0, 1, 2)
        first, cut = (cluster.client(node, "iam", attempts=5) for node in (0, 2))
        ann, ben = new_user(cut, "ann"), new_user(cut, "ben")
        wait_until(lambda: outcomes(cluster, ann, cluster.nodes) == {"ok"}, "the new key")
        first.delete_access_key(UserName="ann", AccessKeyId=ann[0])
        wait_until(lambda: outcomes(cluster, ann, [2]) == {"InvalidAccessKeyId"}, "the revocation")
        wait_until(lambda: b"firewall" in http_get(f"{cluster.url(2)}/_/health/ready"), "a notice")

        # Only node 0 sees the next changes, and then etcd loses them.
        cluster.stop(1, 2)
        etcd.stop()
        shutil.copytree(folder / "etcd/data", folder / "etcd-copy")
        etcd.start()
        etcd.await_ready()
        first.delete_access_key(UserName="ben", AccessKeyId=ben[0])
        first.tag_user(UserName="ann", Tags=[{"Key": "when", "Value": "before"}])
        cluster.stop(0)
        etcd.stop()
        shutil.rmtree(folder / "etcd/data")
        (folder / "etcd-copy").rename(folder / "etcd/data")
        etcd.start()
        etcd.await_ready()
        start(1, 2)
        cut.tag_user(UserName="ann", Tags=[{"Key": "when", "Value": "after"}])

        # The tags conflict, so no node serves until the operator decides.
        cluster.start(0, options=direct)
        wait_until(lambda: outcomes(cluster, ben, [1, 2]) == {"ServiceUnavailable"}, "the stop")
        with pytest.raises(ClientError, match="lacks changes"):
            cluster.client(2, "iam").list_users()
        for url in (cluster.console_url(2), f"{cluster.url(2)}/_/health/ready"):
            with pytest.raises(urllib.error.HTTPError, match="503"):
                http_get(url)
        listed = cluster.cluster_command(1, "resolve")
        assert (listed.returncode, "/user/ann" in listed.stdout) == (1, True)
        assert cluster.cluster_command(1, "resolve", "--keep", "mirror").returncode == 0
        for node in cluster.nodes:
            cluster.wait_ready(node)
        wait_until(
            lambda: outcomes(cluster, ben, cluster.nodes) == {"InvalidAccessKeyId"}, "repair"
        )
        assert first.list_user_tags(UserName="ann")["Tags"] == [{"Key": "when", "Value": "before"}]


@pytest.mark.extended
def test_a_suspended_node_does_not_accept_a_key_that_was_deleted_meanwhile():
    require("etcd")
    with ExitStack() as stack:
        folder = stack.enter_context(quick_directory())
        etcd = stack.enter_context(EtcdProcess(find_etcd(), folder / "etcd"))
        closed_port = stack.enter_context(reserved_ports(1))
        pool = stack.enter_context(ThreadPoolExecutor(8))
        cluster = stack.enter_context(MixedCluster(folder))
        code = folder / "code"
        code.mkdir()
        (code / "objstore").symlink_to(CURRENT / "objstore")
        (code / "sitecustomize.py").write_text(STOPPING_CLOCK)
        (code / "lost_s").write_text("0")

        def send(number, *nodes):
            for node in nodes:
                os.killpg(cluster.processes[node].pid, number)

        def status(client):
            try:
                return client.list_buckets()["ResponseMetadata"]["HTTPStatusCode"]
            except ClientError as error:
                return error.response["ResponseMetadata"]["HTTPStatusCode"]

        # Node 2 cannot reach etcd, so it learns of the deletion only from its peers.
        for node in (0, 1):
            cluster.start(node, options=["--control", f"etcd://127.0.0.1:{etcd.port}"])
        cluster.start(2, code, ["--control", f"etcd://127.0.0.1:{closed_port}", "--workers=2"])
        for node in cluster.nodes:
            cluster.wait_ready(node)
        iam = cluster.client(0, "iam", attempts=5)
        keys = new_user(iam, "ann")
        clients = [cluster.client(2, keys=keys) for _ in range(8)]
        assert set(pool.map(status, clients)) == {200}

        send(signal.SIGSTOP, 2)
        suspended_s = time.monotonic()
        iam.delete_access_key(UserName="ann", AccessKeyId=keys[0])
        send(signal.SIGSTOP, 0, 1)
        (code / "lost_s").write_text(str(time.monotonic() - suspended_s))
        send(signal.SIGCONT, 2)
        requests = [pool.submit(status, client) for client in clients]
        wait(requests, timeout=1)
        send(signal.SIGCONT, 0, 1)
        assert {request.result() for request in requests} <= {403, 503}
