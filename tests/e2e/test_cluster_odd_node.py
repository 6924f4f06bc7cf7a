"""A node with a wrong clock, a forgotten setting or a pause serves like the others and harms nothing."""

from __future__ import annotations

import json
import os
import signal
from contextlib import ExitStack, closing
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection

import pytest

from objstore.cli.cluster.status import ask_for_status
from objstore.operating_system.clock import SystemClock
from tests.kit.clients.processes import scatter
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

DAY_S = 86_400
ODD = 0
WRONG_CLOCK = """
import pathlib, time
offset, real_ns = pathlib.Path({offset!r}), time.time_ns
time.time_ns = lambda: real_ns() + int(offset.read_text()) * 10**9
"""


def test_the_cluster_makes_up_for_one_odd_node():
    require("etcd")
    with quick_directory() as folder, MixedCluster(folder, tuned=SMALL) as cluster:
        offset, code = folder / "offset", folder / "code"
        code.mkdir()
        (code / "objstore").symlink_to(CURRENT / "objstore")
        (code / "sitecustomize.py").write_text(WRONG_CLOCK.format(offset=str(offset)))

        def set_clock(offset_s):
            (folder / "next").write_text(str(offset_s))
            (folder / "next").replace(offset)

        def status():
            return "\n".join(ask_for_status(cluster.peer_settings(1), {}, None).lines())

        def check_writes(key):
            for node in (ODD, ODD, ODD, 1):  # Both processes of the odd node get requests.
                body, started = os.urandom(100_000), SystemClock().now()
                put = scatter(cluster.client(node)).put_object(Bucket="box", Key=key, Body=body)
                got = cluster.client(2).get_object(Bucket="box", Key=key)
                date = parsedate_to_datetime(put["ResponseMetadata"]["HTTPHeaders"]["date"])
                assert (got["Body"].read(), got["ServerSideEncryption"]) == (body, "AES256")
                for stamp in (got["LastModified"], date):
                    assert (
                        started - 60_000 <= stamp.timestamp() * 1000 <= SystemClock().now() + 60_000
                    )

        set_clock(3 * DAY_S)
        sweeps = ["--sweep-every-s", "1"]
        cluster.start(ODD, code, [*sweeps, "--workers", "2"])
        for node in (1, 2):
            cluster.start(node, options=[*sweeps, "--auto-encryption"])
        for node in cluster.nodes:
            cluster.wait_ready(node)
        cluster.client(ODD).create_bucket(Bucket="box")
        wait_until(lambda: "sweep_ended" in "".join(map(cluster.log, cluster.nodes)), "a sweep")
        check_writes("ahead")
        address = cluster.peer_address(ODD)
        found = status()
        assert f"WARNING {address}: the system clock is 259,200 s ahead of" in found
        assert "auto_encryption differs" in found
        assert f"false on {address}" in found

        set_clock(-3 * DAY_S)
        check_writes("behind")
        assert f"WARNING {address}: the system clock is 259,200 s behind" in status()
        set_clock(0)
        assert "clock" not in status()
        check_paused_node(cluster)


def check_paused_node(cluster):
    """A change does not wait for a paused node, which nevertheless applies it to its first requests afterwards."""
    s3, group = cluster.client(1, attempts=5), cluster.processes[ODD].pid
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    s3.delete_public_access_block(Bucket="box")
    s3.put_bucket_policy(
        Bucket="box", Policy=json.dumps({"Statement": allow | {"Resource": "arn:aws:s3:::box/*"}})
    )
    with ExitStack() as stack:
        address = cluster.url(ODD).removeprefix("http://")
        connections = [stack.enter_context(closing(HTTPConnection(address))) for _ in range(4)]
        for connection in connections:
            connection.request("HEAD", "/box/ahead")
            assert status_of(connection) == 200
        os.killpg(group, signal.SIGSTOP)
        s3.delete_bucket_policy(Bucket="box")
        for connection in connections:
            connection.request("HEAD", "/box/ahead")
        os.killpg(group, signal.SIGCONT)
        assert {status_of(connection) for connection in connections} == {403}


def status_of(connection):
    with connection.getresponse() as response:
        return response.status
