"""Public MinIO setups, replayed with only the image name changed. `OBJSTORE_SETUPS=all` replays all 28.

The applications do not run. In their place, curl writes and reads an object with their keys, region and addressing style.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from tests import needs
from tests.deploy.containers import (
    Containers,
    Network,
    built_image,
    logs,
    podman,
    wait_until,
    wait_until_healthy,
)
from tests.deploy.minio_setups import SETUPS, Setup
from tests.tiers import extended

pytestmark = pytest.mark.system

FAILING = "testcontainers-java"
BY_DEFAULT = (extended("duckdb"), extended("langfuse"), extended("milvus"), "minio-chart")
IS_FULL = os.environ.get("OBJSTORE_SETUPS") == "all"
FUNCTIONS = """
    connect() { until mc alias set s3 $URL $ROOT $SECRET; do sleep 1; done; }
    s3() {
        curl -sS --fail-with-body --aws-sigv4 aws:amz:$REGION:s3 --user $KEYS -H x-amz-content-sha256:UNSIGNED-PAYLOAD "$@"
    }
"""
CONTENT = "/usr/bin/curl"
"""Any file that is too large to be stored in the catalog."""
OWN_BUCKET = "application"


class Replay:
    """A setup's network, volumes and client container. The client has the real `mc`."""

    def __init__(self, setup: Setup, directory: Path, network: Network, client: Containers) -> None:
        self.setup = setup
        self.servers: list[str] = []
        self._directory = directory
        self._network = network
        self._buckets = setup.buckets or (OWN_BUCKET,)
        addresses = {name: network.address(host) for host, name in enumerate(setup.hosts)}
        addresses |= {f"{bucket}.{setup.hosts[0]}": network.address() for bucket in self._buckets}
        self._names = [f"--add-host={name}:{address}" for name, address in addresses.items()]
        variables = {
            "URL": f"http://{setup.hosts[0]}:{setup.port}",
            "ROOT": setup.root_keys[0],
            "SECRET": setup.root_keys[1],
            "KEYS": ":".join(setup.keys or setup.root_keys),
            "REGION": setup.region,
        }
        options = [*network.options(len(setup.hosts)), *self._names, *_env(variables)]
        options += [f"--volume={needs.program('mc')}:/usr/local/bin/mc:ro"]
        self._client = client.start(built_image(), "sleep", "infinity", options=options)

    def outside(self, script: str, *, check: bool = True):
        return podman("exec", self._client, "sh", "-exc", FUNCTIONS + script, check=check)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Create the server containers; stop and remove them at the end."""
        setup = self.setup
        with Containers() as containers:
            self.servers = [
                containers.start(
                    built_image(), *shlex.split(setup.command), options=self._options(host)
                )
                for host in range(len(setup.hosts))
            ]
            if setup.post_start:
                podman("exec", self.servers[0], *shlex.split(setup.post_start))
            self._wait_as_the_project_does()
            yield
            podman("exec", self.servers[0], "test", "!", "-e", "/minio", "-a", "!", "-e", "/server")
            # A shell as the first process ignores SIGTERM, so some of these are killed, as with MinIO.
            podman("stop", "--time=1", *self.servers)

    def _options(self, host: int) -> list[str]:
        setup = self.setup
        options = [*self._network.options(host), *self._names, *_env(setup.environment)]
        options += [f"--hostname={setup.hosts[host]}"]
        if setup.entrypoint is not None:
            options += [f"--entrypoint={setup.entrypoint}"]
        if setup.user:
            options += [f"--user={setup.user}", "--group-add=1000", "--cap-drop=all"]
        for target in setup.volumes:
            source = self._directory / f"{host}{target.replace('/', '-')}"
            source.mkdir(mode=0o755, exist_ok=True)
            if setup.user:  # what Kubernetes does for `fsGroup: 1000`
                os.chown(source, 0, 1000)
                source.chmod(0o2775)
            options += [f"--volume={source}:{target}"]
        return options

    def _wait_as_the_project_does(self) -> None:
        if self.setup.health:
            for server in self.servers:
                wait_until_healthy(server, ["timeout", "20", *shlex.split(self.setup.health)])
        if probe := self.setup.probe:
            wait_until(self.servers[0], lambda: not self.outside(probe, check=False).returncode)

    def wait_for_the_image_check(self) -> None:
        """CI systems and proxies act on the image's own health check, whatever the setup declares."""
        for server in self.servers:
            wait_until_healthy(server)

    def initialize_and_write(self) -> None:
        if self.setup.init:
            self.outside(self.setup.init)
        self.wait_for_the_image_check()
        wait_until(self.servers[0], lambda: self.setup.logged in logs(self.servers[0]))
        if not self.setup.buckets:
            self.outside(f"s3 -X PUT $URL/{OWN_BUCKET}")
        for bucket in self._buckets:
            # Scripts inside the server's container may still be creating the bucket.
            write = (
                f"s3 --retry 10 --retry-delay 1 --retry-all-errors -o /tmp/response -T {CONTENT}"
            )
            self.outside(f"{write} {self._object_url(bucket)}")
        self.read()

    def read(self) -> None:
        self.wait_for_the_image_check()
        for bucket in self._buckets:
            url = self._object_url(bucket)
            anonymous = 200 if bucket == self.setup.public else 403
            self.outside(f"""
                s3 {url} | cmp - {CONTENT}
                test $(curl -s -o /dev/null -w '%{{http_code}}' {url}) = {anonymous}
            """)

    def _object_url(self, bucket: str) -> str:
        if self.setup.is_virtual_hosted:
            return f"http://{bucket}.{self.setup.hosts[0]}:{self.setup.port}/kept"
        return f"$URL/{bucket}/kept"


def _env(variables: dict[str, str]) -> list[str]:
    return [f"--env={name}={value}" for name, value in variables.items()]


@contextmanager
def replayed(setup: Setup, directory: Path) -> Iterator[Replay]:
    needs.require("mc")
    built_image()
    with Network(len(setup.hosts) + 1) as network, Containers() as client:
        yield Replay(setup, directory, network, client)


@pytest.mark.parametrize("name", sorted(set(SETUPS) - {FAILING}) if IS_FULL else BY_DEFAULT)
def test_a_setup_comes_up_and_keeps_its_data(name, tmp_path) -> None:
    """A setup without a volume for its data runs as published first, and then with that volume."""
    setup = SETUPS[name]
    if setup.data not in setup.volumes:
        with replayed(setup, tmp_path) as replay, replay.running():
            replay.initialize_and_write()
        setup = replace(setup, volumes=(*setup.volumes, setup.data))
    with replayed(setup, tmp_path) as replay:
        with replay.running():
            replay.initialize_and_write()
        with replay.running():
            replay.read()


def test_a_setup_that_relies_on_default_keys_is_rejected(tmp_path) -> None:
    """This version of Testcontainers starts the server without keys and then signs as `minioadmin`."""
    assert len(SETUPS) == 28
    with replayed(SETUPS[FAILING], tmp_path) as replay, replay.running():
        replay.wait_for_the_image_check()
        assert "InvalidAccessKeyId" in replay.outside("s3 $URL/", check=False).stdout
        assert replay.setup.logged in logs(replay.servers[0])
