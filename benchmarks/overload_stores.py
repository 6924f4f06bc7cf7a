"""The stores of `overload_bench`: objstore and MinIO with the same users and buckets, and with nodes that restart separately."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import urllib3
from minio import Minio, MinioAdmin
from minio.credentials import StaticProvider

from benchmarks import sdk_servers
from benchmarks.e2e_bench import session_pids
from benchmarks.memory_cap import MemoryCap
from benchmarks.overload_load import Tenant, put, send_all
from benchmarks.sdk_load import ACCESS_KEY, SECRET_KEY
from benchmarks.sdk_servers import Shape
from objstore.bench.local_server import free_port
from objstore.bench.signer import Credentials
from objstore.bench.target import Target
from objstore.config.settings import Secret
from tests.kit.machines.files import wipe
from tests.kit.waiting import wait_until

USERS = ("light", "heavy", "limited")
"""Each has a bucket of the same name."""
IDLE_WINDOW_S = 0.5
IDLE_WINDOWS_MAX = 8
IDLE_CORES = 0.15


class Product(NamedTuple):
    name: str
    program: Path
    options: list[str]

    @property
    def is_minio(self) -> bool:
        return self.name == "MinIO"


class Store:
    def __init__(self, product: Product, shape: Shape, home: Path, caps: list[MemoryCap]) -> None:
        self.product, self.shape, self.caps, self._home = product, shape, caps, home
        self._ports = [free_port() for _ in range(shape.nodes)]
        build = sdk_servers.minio_commands if product.is_minio else sdk_servers.objstore_commands
        self._commands = build(product.program, home, shape, product.options, self._ports)
        self._environment = (
            sdk_servers.MINIO_ENVIRONMENT if product.is_minio else sdk_servers.ENVIRONMENT
        )
        self._processes: dict[int, subprocess.Popen] = {}

    def tenant(self, user: str) -> Tenant:
        keys, tls = Credentials(user, Secret(SECRET_KEY), "us-east-1"), self.shape.tls
        return [
            Target("127.0.0.1", port, bool(tls), keys, tls and tls.authority)
            for port in self._ports
        ]

    def start(self) -> None:
        """Start the nodes that are not running."""
        for node, command in enumerate(self._commands):
            if node not in self._processes:
                prefix = self.caps[node].prefix if self.caps else []
                self._processes[node] = sdk_servers.launch(
                    [[*prefix, *command]], self._environment, self._home
                )

    def stop(self, *nodes: int) -> None:
        """Kill nodes, by default all."""
        for node in nodes or list(self._processes):
            process = self._processes.pop(node)
            sdk_servers.kill(process)
            wait_until(
                lambda pid=process.pid: not any(map(_is_alive, session_pids(pid))),
                "the end of a node",
            )

    def log_tail(self) -> str:
        return "\n".join((self._home / "log").read_text().splitlines()[-30:])

    def count_exited(self) -> int:
        return sum(process.poll() is not None for process in self._processes.values())

    def prepare(self) -> None:
        """Create the users and their buckets."""
        root, tls = self.tenant(ACCESS_KEY), self.shape.tls
        if not sdk_servers.create_bucket(root[0], self._processes[0]):
            raise SystemExit(f"{self.product.name} did not start:\n{self.log_tail()}")
        settled_s = time.monotonic() + (sdk_servers.CLUSTER_SETTLE_S if len(root) > 1 else 0)
        send_all(root[:1], [put(f"/{user}", 0) for user in USERS])
        admin = MinioAdmin(
            endpoint=root[0].host_header.decode(),
            credentials=StaticProvider(ACCESS_KEY, SECRET_KEY),
            secure=bool(tls),
            http_client=urllib3.PoolManager(
                ca_certs=tls and str(tls.authority),
                retries=urllib3.Retry(
                    8, allowed_methods=None, status_forcelist=[503], backoff_factor=0.2
                ),
            ),
        )
        for user in USERS:
            admin.user_add(user, SECRET_KEY)
            admin.policy_set("readwrite", user=user)
        self.wait_ready()
        time.sleep(max(0, settled_s - time.monotonic()))

    def wait_ready(self) -> None:
        """Wait until every node accepts a write of every user."""
        for user in USERS:
            for target in self.tenant(user):
                send_all([target], [put(f"/{user}/ready")])

    def settle(self) -> None:
        """Wait for the work that the last clients left behind. Restart a store that stays busy, or has lost a node."""
        pids = [pid for each in self._processes.values() for pid in session_pids(each.pid)]
        for _ in range(0 if self.count_exited() else IDLE_WINDOWS_MAX):
            with contextlib.suppress(OSError):  # A process has exited.
                before_s = sdk_servers.cpu_s(pids)
                time.sleep(IDLE_WINDOW_S)
                if (
                    sdk_servers.cpu_s(pids) - before_s
                    < IDLE_CORES * IDLE_WINDOW_S * self.shape.nodes
                ):
                    return
        self.stop()
        self.start()
        self.wait_ready()
        time.sleep(sdk_servers.CLUSTER_SETTLE_S / 2 if self.shape.nodes > 1 else 0)

    def replace_drive(self) -> None:
        """Restart the last node with its last directory empty."""

        def has_minio_healed() -> bool:
            log = (self._home / "log").read_text()
            return log.rfind("Healing of drive") >= log.rfind("Healing drive")

        # If MinIO is killed while it heals, its next healing can start late.
        with contextlib.suppress(TimeoutError):
            wait_until(has_minio_healed, timeout_s=20)
        self.stop(self.shape.nodes - 1)
        wipe(self._last_drive())
        self.start()

    def count_on_last_drive(self, folder: str) -> int:
        """Count the objects of `folder` on the last drive. For objstore, the few shards of other objects count too."""
        drive = self._last_drive()
        folders = [drive / folder] if self.product.is_minio else drive.glob("shards/*/")
        return sum(len(os.listdir(each)) for each in folders if each.is_dir())  # noqa: PTH208 - fewer objects

    def sdk(self, user: str) -> Minio:
        """Return a client of the first node that does not retry."""
        tls, address = self.shape.tls, self.tenant(user)[0].host_header.decode()
        pool = urllib3.PoolManager(ca_certs=tls and str(tls.authority), retries=False, timeout=60)
        return Minio(address, user, SECRET_KEY, secure=bool(tls), http_client=pool)

    def command(self, *arguments: str) -> None:
        """Run `objstore-node` as root. Raises `CalledProcessError`."""
        keys = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
        trust = {"SSL_CERT_FILE": str(self.shape.tls.authority)} if self.shape.tls else {}
        subprocess.run(
            [self.product.program, *arguments, "--url", self.tenant(ACCESS_KEY)[0].url],
            env=self._environment | keys | trust | {"HOME": str(self._home)},
            capture_output=True,
            text=True,
            check=True,
        )

    def _last_drive(self) -> Path:
        return self.shape.directories(self._home, self.shape.nodes - 1)[-1]


def _is_alive(pid: int) -> bool:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


@contextlib.contextmanager
def started(product: Product, shape: Shape, top: Path, memory_bytes: int = 0) -> Iterator[Store]:
    """Run a new store below `top`. `memory_bytes` limits each node."""
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=top)))
        caps = [
            stack.enter_context(contextlib.closing(MemoryCap(memory_bytes, home)))
            for _ in range(shape.nodes if memory_bytes else 0)
        ]
        store = Store(product, shape, home, caps)
        stack.callback(store.stop)
        store.start()
        store.prepare()
        yield store
