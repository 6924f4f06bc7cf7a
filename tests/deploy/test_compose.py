"""The files of deploy/compose, as the real `docker-compose config` reads them. Podman runs their services.

No registry is needed: HAProxy and Prometheus are this machine's programs, mounted into a container. Grafana is not started.
"""

from __future__ import annotations

import json
import subprocess
import tomllib
import uuid
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.deploy.containers import (
    Containers,
    built_image,
    exit_code,
    logs,
    podman,
    wait_until,
    wait_until_healthy,
)
from tests.deploy.service_network import ACCESS_KEY, SECRET_KEY, ServiceNetwork
from tests.needs import ROOT, program, require

pytestmark = pytest.mark.system


def read_config(name, **variables):
    require("compose")
    file = ROOT / "deploy/compose" / name / "compose.yaml"
    command = [program("docker-compose"), "--env-file=/dev/null", "--file", file]
    command += ["config", "--format=json"]
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


class Project:
    """Starts the services of a Compose file one by one."""

    def __init__(self, services, network, containers, volume_prefix):
        self.services = services
        self.network = network
        self.running = {}
        self._hosts = {}
        self._containers = containers
        self._volume_prefix = volume_prefix

    def up(self, name):
        service = self.services[name]
        self._hosts[name], options = self.network.attach(service.get("hostname", name))
        self.network.publish({key: [self.network.address(it)] for key, it in self._hosts.items()})
        options += [f"--read-only={service['read_only']}", "--read-only-tmpfs=false"]
        for field in ("tmpfs", "cap_drop", "security_opt"):
            options += [f"--{field.replace('_', '-')}={value}" for value in service[field]]
        for variable, value in service.get("environment", {}).items():
            options += [] if value is None else [f"--env={variable}={value}"]
        for volume in service["volumes"]:
            source = self._volume_prefix * (volume["type"] == "volume") + volume["source"]
            mode = "ro" if volume.get("read_only") else "rw"
            options.append(f"--volume={source}:{volume['target']}:{mode}")
        if service["image"] == "objstore":
            options.append(f"--user={service['user']}")
        else:
            entry = "prometheus" if name == "prometheus" else "env"
            options += ["--volume=/usr:/usr:ro", f"--entrypoint={entry}"]
        started = self._containers.start(built_image(), *service["command"], options=options)
        self.running[name] = started
        return started

    def stop(self, name):
        podman("stop", "--time=120", self.running[name])
        assert exit_code(self.running[name]) == 0
        self.network.detach(self._hosts.pop(name))

    def wait_until_healthy(self, name):
        wait_until_healthy(self.running[name], self.services[name]["healthcheck"]["test"][1:])

    def url(self, name, published):
        ports = self.services[name]["ports"]
        target = next(port["target"] for port in ports if port["published"] == str(published))
        return f"http://{self.network.address(self._hosts[name])}:{target}"


@contextmanager
def project(name, directory, **variables):
    done = read_config(name, **variables)
    assert (done.returncode, done.stderr) == (0, "")
    config, prefix = json.loads(done.stdout), f"objstore-test-{uuid.uuid4().hex[:12]}-"
    for service in config["services"].values():
        assert {port["host_ip"] for port in service.get("ports", ())} <= {"127.0.0.1"}
        for volume in service["volumes"]:
            assert volume["type"] == "volume" or Path(volume["source"]).is_file()
    built_image()
    with ExitStack() as stack:
        volumes = [prefix + volume for volume in config["volumes"]]
        stack.callback(podman, "volume", "rm", "--force", *volumes, check=False)
        network = stack.enter_context(ServiceNetwork(directory, len(config["services"]) + 1))
        yield Project(config["services"], network, stack.enter_context(Containers()), prefix)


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


def test_grafana_has_no_default_password() -> None:
    done = read_config("cluster")
    assert done.returncode
    assert "write GRAFANA_PASSWORD=... into the file .env" in done.stderr


@pytest.mark.extended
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
