"""A cluster moves from the released image, which has etcd 3.4, to the image of this checkout and back, under load.

The cluster is that of deploy/compose, and the client reaches it through HAProxy. Each replaced node gets a new address.
"""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.deploy.compose_project import project
from tests.deploy.containers import built_image, logs, podman, released_image, wait_until
from tests.deploy.service_network import ACCESS_KEY, SECRET_KEY
from tests.kit import waiting
from tests.needs import require

pytestmark = [pytest.mark.system, pytest.mark.extended]

RELEASED = "a852f77c"
NODES = ("node3", "node2", "node1")
ROUNDS_PER_STEP = 12
"""Enough for two new buckets."""


def cluster(compose, node, *arguments):
    return podman("exec", compose.running[node], "objstore-node", "cluster", *arguments).stdout


def etcd_versions(compose, node):
    """Return the minor version of etcd by node, as `cluster status` shows it."""
    rows = [line.split() for line in cluster(compose, node, "status").splitlines()]
    return {
        row[1].removesuffix(":9002"): row[-1].rpartition(".")[0]
        for row in rows
        if row[:1] in (["self"], ["alive"])
    }


def replace(compose, node, image):
    """Recreate a node, and return as soon as the Helm chart would stop the next pod."""
    compose.stop(node)
    container = compose.up(node, image)
    compose.wait_until_healthy(node)
    # The chart's preStop hook runs this in the next pod, which still has the previous image.
    cluster(compose, NODES[(NODES.index(node) + 1) % len(NODES)], "wait", "--timeout", 240)
    log = logs(container)
    assert "etcd_serves" in log
    assert "etcd_member_rebuilt" not in log


@contextmanager
def sdk_load(network, url, output):
    """Run `sdk_load.py`. Yields a function that waits for some more of its rounds."""
    command = [*network.enter(), sys.executable, "-I", Path(__file__).with_name("sdk_load.py"), url]
    variables = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
    variables |= {"PATH": os.environ["PATH"], "HOME": str(output.parent)}

    def rounds():
        assert load.poll() is None, output.read_text()[-4000:]
        return output.read_text().count("round ")

    def advance():
        target = rounds() + ROUNDS_PER_STEP
        waiting.wait_until(lambda: rounds() >= target, "more requests")

    with (
        output.open("w") as file,
        subprocess.Popen(
            command, env=variables, stdin=subprocess.PIPE, stdout=file, stderr=file
        ) as load,
    ):
        advance()
        yield advance
        advance()
    assert load.returncode == 0, output.read_text()[-4000:]


@contextmanager
def released_cluster(directory):
    """Yield three nodes on the released image, and the URL of their load balancer."""
    require("haproxy")
    image = released_image(RELEASED, "12")
    keys = {"OBJSTORE_ROOT_ACCESS_KEY": ACCESS_KEY, "OBJSTORE_ROOT_SECRET_KEY": SECRET_KEY}
    with project("cluster", directory, restarts=8, GRAFANA_PASSWORD="x", **keys) as compose:
        balancer = compose.up("balancer")
        assert podman("wait", compose.up("secret", image)).stdout.strip() == "0"
        for node in NODES:
            compose.up(node, image)
        compose.wait_until_healthy("node1")
        cluster(compose, "node1", "wait")
        url = compose.url("balancer", 9000)
        wait_until(balancer, lambda: compose.network.responds(url + "/_/health/ready"))
        yield compose, url


@pytest.mark.usefixtures("own_cluster")
def test_the_released_image_is_upgraded_and_rolled_back_without_a_failed_request(tmp_path) -> None:
    old, old_with_new_etcd = released_image(RELEASED, "12"), released_image(RELEASED, "13")
    with (
        released_cluster(tmp_path) as (compose, url),
        sdk_load(compose.network, url, tmp_path / "load.log") as advance,
    ):
        for node in NODES[:2]:
            replace(compose, node, built_image())
        assert etcd_versions(compose, "node3") == {"node1": "3.4", "node2": "3.5", "node3": "3.5"}
        advance()

        # One member still runs 3.4, so the released image can return.
        replace(compose, "node2", old)
        advance()

        for node in NODES[1:]:
            replace(compose, node, built_image())
        for node in NODES:
            assert etcd_versions(compose, node) == dict.fromkeys(NODES, "3.5")
        assert "etcd_is_old" not in logs(compose.running["node1"])
        advance()

        for node in NODES:
            replace(compose, node, old_with_new_etcd)
