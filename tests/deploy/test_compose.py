"""The files of deploy/compose, with their services running from the real image. Grafana is not started."""

from __future__ import annotations

import json
import tomllib

import pytest

from tests.deploy.compose_project import project, read_config
from tests.deploy.containers import logs, podman, wait_until
from tests.deploy.example_setup import SECRETS, check_example
from tests.deploy.service_network import ACCESS_KEY, SECRET_KEY
from tests.needs import require

pytestmark = pytest.mark.system


def test_one_node_generates_its_keys_and_keeps_its_data(tmp_path, pattern) -> None:
    with project("single", tmp_path, OBJSTORE_BUCKETS="box") as compose:
        s3, body = compose.network.s3, pattern(1_000_000)
        node = compose.up("objstore")
        compose.wait_until_healthy("objstore")
        stored = tomllib.loads(podman("exec", node, "cat", "/data/root-keys.toml").stdout)
        keys = stored["access_key"], stored["secret_key"]
        s3(compose.url("objstore", 9000) + "/box/key", put=body, keys=keys)
        assert "<html" in compose.network.curl(compose.url("objstore", 9001)).stdout
        compose.stop("objstore")
        compose.up("objstore")
        compose.wait_until_healthy("objstore")
        assert s3(compose.url("objstore", 9000) + "/box/key", keys=keys) == body


def test_a_healthy_node_has_applied_the_example_setup_file(tmp_path) -> None:
    with project("single", tmp_path, overrides=["with-setup.yaml"], **SECRETS) as compose:
        node = compose.up("objstore")
        compose.wait_until_healthy("objstore")
        check_example(compose.network, compose.url("objstore", 9000))
        podman(
            "exec", node, "objstore-node", "apply", "/etc/objstore/setup/setup.toml", "--data=/data"
        )


def test_grafana_has_no_default_password() -> None:
    done = read_config("cluster")
    assert done.returncode
    assert "write GRAFANA_PASSWORD=... into the file .env" in done.stderr


@pytest.mark.extended
@pytest.mark.usefixtures("own_cluster")
def test_a_cluster_serves_behind_its_balancer_and_is_scraped(tmp_path, pattern) -> None:
    require("haproxy")
    require("prometheus")
    keys = {"OBJSTORE_ROOT_ACCESS_KEY": ACCESS_KEY, "OBJSTORE_ROOT_SECRET_KEY": SECRET_KEY}
    with project("cluster", tmp_path, GRAFANA_PASSWORD="x", **keys) as compose:
        network, body = compose.network, pattern(1_000_000)

        def generate_secret():
            job = compose.up("secret")
            assert podman("wait", job).stdout.strip() == "0", logs(job)

        balancer, prometheus = compose.up("balancer"), compose.up("prometheus")
        generate_secret()
        for name in ("node1", "node2", "node3"):
            compose.up(name)
        compose.wait_until_healthy("node1")
        podman("exec", compose.running["node1"], "objstore-node", "cluster", "wait")
        url = compose.url("balancer", 9000)
        wait_until(balancer, lambda: network.responds(url + "/_/health/ready"))
        network.s3(url + "/box", put=b"")
        network.s3(url + "/box/before", put=body)
        wait_until(balancer, lambda: network.responds(compose.url("balancer", 9001)))

        api = compose.url("prometheus", 9090) + "/api/v1"
        scraped = f"{api}/targets"
        wait_until(prometheus, lambda: network.curl(scraped, check=False).stdout.count('"up"') == 3)
        assert json.loads(network.curl(f"{api}/rules").stdout)["data"]["groups"]

        compose.stop("node2")
        network.s3(url + "/box/during", put=body)
        generate_secret()  # As every `docker compose up` does.
        compose.up("node2")
        compose.wait_until_healthy("node2")
        for key in ("before", "during"):
            assert network.s3(f"{url}/box/{key}") == body
