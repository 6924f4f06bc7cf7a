"""Runs a file of deploy/compose, as the real `docker-compose config` reads it, with Podman.

No registry is needed: HAProxy and Prometheus are this machine's programs, mounted into a container.
"""

from __future__ import annotations

import json
import subprocess
import uuid
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.deploy.containers import Containers, built_image, exit_code, podman, wait_until_healthy
from tests.deploy.service_network import ServiceNetwork
from tests.needs import ROOT, program, require


def read_config(name, overrides=(), **variables):
    require("compose")
    file = ROOT / "deploy/compose" / name / "compose.yaml"
    command = [program("docker-compose"), "--env-file=/dev/null", "--file", file]
    command += [f"--file={file.with_name(one)}" for one in overrides]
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

    def up(self, name, image=None):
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
        started = self._containers.start(
            image or built_image(), *service["command"], options=options
        )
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
def project(name, directory, *, restarts=1, overrides=(), **variables):
    done = read_config(name, overrides, **variables)
    assert (done.returncode, done.stderr) == (0, "")
    config, prefix = json.loads(done.stdout), f"objstore-test-{uuid.uuid4().hex[:12]}-"
    for service in config["services"].values():
        assert {port["host_ip"] for port in service.get("ports", ())} <= {"127.0.0.1"}
        for volume in service["volumes"]:
            assert volume["type"] == "volume" or Path(volume["source"]).exists()
    built_image()
    with ExitStack() as stack:
        volumes = [prefix + volume for volume in config["volumes"]]
        stack.callback(podman, "volume", "rm", "--force", *volumes, check=False)
        network = stack.enter_context(ServiceNetwork(directory, len(config["services"]) + restarts))
        yield Project(config["services"], network, stack.enter_context(Containers()), prefix)
