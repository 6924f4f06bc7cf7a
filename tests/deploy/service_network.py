"""An isolated container network with DNS, as Kubernetes and Compose provide it. Host 0 is the name server and the client."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from tests.deploy.containers import Network, run

ACCESS_KEY, SECRET_KEY = "deployment-test", "deployment-test-secret"


class ServiceNetwork(Network):
    """Gives every container an address that no earlier one had."""

    def __init__(self, directory: Path, containers: int) -> None:
        super().__init__(1 + containers)
        self._directory = directory
        self._unused = list(range(1, 1 + containers))

    def __enter__(self):
        super().__enter__()
        self.publish({})
        script = Path(__file__).with_name("dns_server.py")
        server = [sys.executable, "-I", script, self.address(), self._directory / "dns.json"]
        self.enter_context(subprocess.Popen([*self.enter(), *server], stdin=subprocess.PIPE))
        return self

    def publish(self, records: dict[str, list[str]]) -> None:
        """Replace all DNS records."""
        new = self._directory / "dns.new"
        new.write_text(json.dumps(records))
        new.replace(self._directory / "dns.json")

    def attach(self, *names: str) -> tuple[int, list[str]]:
        """Return an unused host, and the `podman run` options for a container on it that calls itself `names`."""
        host = self._unused.pop(0)
        options = [*self.options(host), f"--hostname={names[-1]}"]
        for name, text in {
            "hosts": f"127.0.0.1 localhost\n{self.address(host)} {' '.join(names)}\n",
            "resolv.conf": f"nameserver {self.address()}\n",
        }.items():
            file = self._directory / f"{name}.{host}"
            file.write_text(text)
            file.chmod(0o644)
            options.append(f"--volume={file}:/etc/{name}:ro")
        return host, options

    def detach(self, host: int) -> None:
        """Drop all packets to a host's address from now on."""
        run(*self.enter(host), "ip", "link", "set", "eth0", "down")

    def curl(self, url: str, *options: object, check: bool = True):
        common = ["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--insecure"]
        return run(*self.enter(), "curl", *common, "--max-time", 120, *options, url, check=check)

    def responds(self, url: str) -> bool:
        return not self.curl(url, "--max-time", 5, check=False).returncode

    def s3(self, url: str, *, put: bytes | None = None, keys=(ACCESS_KEY, SECRET_KEY)) -> bytes:
        """Send a signed GET or PUT and return the response body. Retries after 5xx responses, as SDKs do."""
        sent, received = self._directory / "sent", self._directory / "received"
        options = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ":".join(keys)]
        options += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--output", received]
        if put is not None:
            sent.write_bytes(put)
            options += ["--upload-file", sent]
        self.curl(url, *options, "--retry", 60, "--retry-delay", 1)
        return received.read_bytes()
