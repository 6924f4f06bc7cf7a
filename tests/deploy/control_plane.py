"""A real Kubernetes API server and its workload controllers on loopback, with `helm` and `kubectl` as clients."""

from __future__ import annotations

import json
import ssl
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from http.client import HTTPSConnection
from pathlib import Path

from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until
from tests.needs import ROOT, program, require

CHART = ROOT / "deploy/helm/objstore"
CONTROLLERS = "statefulset,deployment,replicaset,garbagecollector"
TIMEOUT_S = 300
RARE_COLLECTIONS = {"GOGC": "400"}
"""For the Go programs. With the default, Helm needs almost twice the CPU time."""


@dataclass(frozen=True)
class Kubernetes:
    """A client of the API server, for one namespace."""

    directory: Path
    port: int
    token: str
    namespace: str = "default"

    def request(self, method: str, path: str, body: object = None):
        context = ssl.create_default_context(cafile=self.directory / "authority.pem")
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        connection = HTTPSConnection("127.0.0.1", self.port, context=context, timeout=TIMEOUT_S)
        with closing(connection):
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def path(self, resource: str) -> str:
        is_app = resource.startswith(("statefulsets", "deployments"))
        return f"/{'apis/apps' if is_app else 'api'}/v1/namespaces/{self.namespace}/{resource}"

    def get(self, resource: str):
        status, body = self.request("GET", self.path(resource))
        assert status == 200, body
        return json.loads(body)

    def names(self, resource: str) -> list[str]:
        return sorted(item["metadata"]["name"] for item in self.get(resource)["items"])

    def run(self, name: str, *arguments: object, stdin: str = "", check: bool = True):
        """Run `helm` or `kubectl`. It sees none of the user's settings."""
        own = {"HOME": str(self.directory), "KUBECONFIG": str(self.directory / "kubeconfig")}
        done = subprocess.run(
            [program(name), "--namespace", self.namespace, *map(str, arguments)],
            env=RARE_COLLECTIONS | own,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert not (check and done.returncode), done.stderr
        return done

    def deploy(self, *values: str, check: bool = True):
        """Install or upgrade the release `objstore`, keeping its earlier values."""
        options = [value if value.startswith("--") else f"--set={value}" for value in values]
        command = ["upgrade", "--install", "--reset-then-reuse-values", "objstore", CHART]
        return self.run("helm", *command, *options, check=check)

    def create(self, path: str, name: str, *, labels: object = None, **fields: object) -> None:
        body = {"metadata": {"name": name, "labels": labels}, **fields}
        status, text = self.request("POST", path, body)
        assert status == 201, text

    def create_secret(self, name: str, fields: dict[str, str]) -> None:
        self.create(self.path("secrets"), name, stringData=fields)

    def new_namespace(self) -> Kubernetes:
        """Return a client for a new namespace that enforces the restricted Pod Security Standard."""
        name = f"test-{uuid.uuid4().hex[:8]}"
        labels = {
            f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")
        }
        self.create("/api/v1/namespaces", name, labels=labels)
        return replace(self, namespace=name)


def _write_credentials(client: Kubernetes) -> None:
    server = {
        "server": f"https://127.0.0.1:{client.port}",
        "certificate-authority": str(make_certificates(client.directory).authority),
    }
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": client.token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (client.directory / "kubeconfig").write_text(json.dumps(config))
    (client.directory / "tokens").write_text(f"{client.token},admin,admin,system:masters\n")


@contextmanager
def control_plane(directory: Path, etcd_url: str) -> Iterator[Kubernetes]:
    """Run the API server and the controllers. There is no scheduler, and `tests.deploy.kubelet` runs the pods."""
    require("helm")
    require("kube-apiserver")
    with reserved_ports(1) as port, ExitStack() as stack:

        def start(name: str, *options: str) -> subprocess.Popen:
            log = stack.enter_context((directory / f"{name}.log").open("w"))
            # The kernel ends the program if the test process is killed.
            command = [program("setpriv"), "--pdeathsig=KILL", program(name)]
            command += ["--bind-address=127.0.0.1", *options]
            process = subprocess.Popen(
                command, cwd=directory, env=RARE_COLLECTIONS, stdout=log, stderr=log
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        def is_ready() -> bool:
            assert server.poll() is None, (directory / "kube-apiserver.log").read_text()[-3000:]
            with suppress(OSError):
                return client.request("GET", "/readyz")[0] == 200
            return False

        client = Kubernetes(directory, port, uuid.uuid4().hex)
        _write_credentials(client)
        server = start(
            "kube-apiserver",
            *(f"--secure-port={port}", "--advertise-address=127.0.0.1"),
            *(f"--etcd-servers={etcd_url}", f"--etcd-prefix=/kubernetes-{uuid.uuid4().hex}"),
            *("--tls-cert-file=server.pem", "--tls-private-key-file=server.key"),
            *("--token-auth-file=tokens", "--service-account-issuer=test"),
            "--service-account-key-file=server.pem",
            "--service-account-signing-key-file=server.key",
            *("--service-cluster-ip-range=198.19.0.0/24", "--endpoint-reconciler-type=none"),
            "--disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection",
            *("--enable-priority-and-fairness=false", "--etcd-compaction-interval=0"),
        )
        wait_until(is_ready, every_s=0.25)
        start(
            "kube-controller-manager",
            *("--kubeconfig=kubeconfig", f"--controllers={CONTROLLERS}"),
            *("--secure-port=0", "--leader-elect=false"),
        )
        yield client
