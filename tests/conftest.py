"""Shared fixtures: HTTP and HTTPS servers, etcd, loop drives, and a shell for third-party clients.

This file also loads on Windows, so fixtures import the modules that need Unix themselves.
"""

from __future__ import annotations

import gc
import hashlib
import json
import os
import signal
import socket
import subprocess
import tempfile
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest
import structlog
from botocore.config import Config
from hypothesis import HealthCheck, settings

from objstore.operating_system import machine
from objstore.testing import S3Server
from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.etcd_versions import etcd_programs
from tests.kit.machines.layouts import QUICK, SPREAD, TINY
from tests.kit.machines.tuning import BUSY_MACHINE, import_product, tune, with_timeouts
from tests.kit.s3_twin.arena import quick_directory
from tests.needs import CLIENTS_BIN, CLIENTS_CACHE, CLIENTS_FOLDERS, TMPFS, require

pytest_plugins = ["tests.tiers", "tests.reporting"]

os.environ["AWS_EC2_METADATA_DISABLED"] = (
    "true"  # a client without keys would ask the machine's network for some
)
# Go programs with small heaps, such as etcd and Helm, otherwise spend much of their time in the garbage collector.
os.environ.setdefault("GOGC", "400")
# A test process holds millions of objects. With the default thresholds it spends much of its time in full collections.
gc.set_threshold(50_000)
# A shell ignores SIGINT for what it runs in the background. The programs that the tests start and interrupt would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
if not machine.is_linux():
    machine.raise_open_files_limit()  # A terminal of macOS allows only 256.
# By default, structlog highlights the source and prints the variables of each frame, which takes seconds for one traceback.
structlog.get_config()["processors"][-1].exception_formatter = structlog.dev.plain_traceback
# How long an example takes says nothing on a busy machine. Only long runs draw new examples.
settings.register_profile(
    "unhurried",
    settings(),
    derandomize=not os.environ.get("LONG_TESTS"),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("unhurried")


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Modules and test items live until the end, so the garbage collector need not scan them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


DISK_TESTS = (
    # Direct I/O, the page cache and syncing take other code paths in memory.
    "tests/unit/storage/",
    "tests/unit/sqlite/",
    "tests/conformance/test_drive_contract.py",
    # These compare the output of commands, which warn about a store in memory.
    "tests/unit/cli/admin/",
    "tests/unit/cli/test_scrub.py",
)
MEMORY_TESTS = (
    # System tests that would spend much of their time waiting for syncs, which are not their subject.
    "tests/compatibility/test_drive_conversion.py",
    "tests/compatibility/test_feature_gate.py",
    "tests/compatibility/test_rolling_upgrade.py",
    "tests/compatibility/test_snapshot_stores.py",
    "tests/compatibility/test_stores.py",
    "tests/cost/test_step_costs.py",
    "tests/crash/test_etcd_faults.py",
    "tests/crash/test_membership_sequences.py",
    "tests/e2e/test_backup_contention.py",
    "tests/e2e/test_backup_damage.py",
    "tests/e2e/test_backup_reading.py",
    "tests/e2e/test_backup_size.py",
    "tests/e2e/test_backup_unapplied.py",
    "tests/e2e/test_catalogue_damage.py",
    "tests/e2e/test_cluster_damage.py",
    "tests/e2e/test_cluster_membership.py",
    "tests/e2e/test_drive_loss.py",
    "tests/e2e/test_first_release_stores.py",
    "tests/e2e/test_minio_cluster.py",
    "tests/e2e/test_notification_brokers.py",
    "tests/e2e/test_replicated_workers.py",
    "tests/e2e/test_store_key.py",
    "tests/e2e/test_workers.py",
    "tests/unit/backup/creating/test_cluster.py",
    "tests/unit/jobs/test_rebalance_histories.py",
    "tests/unit/jobs/test_sweep_histories.py",
    "tests/unit/metadata/replicas/test_store.py",
)


@contextmanager
def on_disk(directory: Path) -> Iterator[Path]:
    """Yield a temporary directory, or a substitute on a disk if `make test` has put it in memory."""
    if directory.is_relative_to(TMPFS):
        with tempfile.TemporaryDirectory(prefix="objstore-test-", dir="/var/tmp") as substitute:
            yield Path(substitute)
    else:
        yield directory


@pytest.fixture
def tmp_path(tmp_path, request):
    """pytest's temporary directory: on a disk for `DISK_TESTS`, and in memory for `MEMORY_TESTS` if there is room."""
    place = nullcontext(tmp_path)
    if request.node.nodeid.startswith(DISK_TESTS):
        place = on_disk(tmp_path)
    elif request.node.nodeid.startswith(MEMORY_TESTS):
        place = quick_directory()
    with place as directory:
        yield directory


@pytest.fixture(scope="module")
def module_disk_path(tmp_path_factory):
    """A temporary directory on a disk for all tests of a module."""
    with on_disk(tmp_path_factory.mktemp("module")) as directory:
        yield directory


@pytest.fixture(scope="session")
def closed_address():
    """Give the address of a port that this run has, and at which nobody answers: what goes there by mistake meets no stranger."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


@pytest.fixture(scope="session")
def etcd_program():
    """Give the program of etcd."""
    from tests.kit.machines.etcd_process import find_etcd

    require("etcd")
    return find_etcd()


@pytest.fixture(scope="session")
def etcd_versions():
    """The etcd executables by minor version, from 3.4 to the newest."""
    require("etcd-versions")
    return etcd_programs()


@pytest.fixture(scope="session")
def etcd(etcd_program, tmp_path_factory):
    """Give one running server to all tests that do not stop it; each uses keys of its own."""
    from tests.kit.machines.etcd_process import EtcdProcess

    with EtcdProcess(etcd_program, tmp_path_factory.mktemp("etcd")) as process:
        yield process


@pytest.fixture(scope="module")
def etcd_members(etcd_program, tmp_path_factory):
    """Give three members to tests that let one of them die at a time."""
    from tests.kit.machines.etcd_members import EtcdMembers

    with EtcdMembers(etcd_program, tmp_path_factory.mktemp("etcd-members")) as members:
        yield members


@pytest.fixture
def own_cluster():
    """Admit a test that starts a cluster without `MixedCluster`, which waits for its slot itself."""
    from tests.kit.machines.cluster_slots import cluster_slot

    with cluster_slot():
        yield


@pytest.fixture
def etcd_settings(etcd, request):
    """Give settings for the shared server with a key prefix that no other test has."""
    from objstore.config.control_address import EtcdSettings

    return EtcdSettings(endpoints=(etcd.url,), key_prefix=f"{request.node.nodeid}/")


@pytest.fixture
def drives():
    """Six drives that fail as real ones do, as fast as memory: what others do with the disk is no fault of theirs."""
    from tests.kit.machines.loop_drives import LoopDrives

    require("drives")
    with quick_directory() as base, LoopDrives(base, count=6) as made:
        yield made


@pytest.fixture
def three_drives():
    """Three of them."""
    from tests.kit.machines.loop_drives import LoopDrives

    require("drives")
    with quick_directory() as base, LoopDrives(base, count=3) as made:
        yield made


@pytest.fixture(scope="session", autouse=True)
def _busy_machine():
    """Keep a slow test disk from counting as a hung drive in this process. Server processes have their own timeouts."""
    with pytest.MonkeyPatch.context() as patch:
        tune(BUSY_MACHINE, patch.setattr)
        yield


@pytest.fixture(autouse=True)
def _own_logging():
    """A command in this process configures logging. Later tests inherit neither that, nor loggers that have cached it."""
    before, configure = structlog.get_config(), structlog.configure

    def without_cache(**options):
        configure(**options | {"cache_logger_on_first_use": False})

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(structlog, "configure", without_cache)
        yield
    configure(**before)


@pytest.fixture
def set_timeouts(monkeypatch):
    """A function that changes fields of this process's `Timeouts` until the test ends."""
    return lambda **seconds: tune(with_timeouts(**seconds), monkeypatch.setattr)


@pytest.fixture(scope="module")
def small_layout():
    """Give the stores in this process few partitions and folders. Creating and scanning empty ones takes most of a short test."""
    import_product()  # A module that was imported later would keep the overrides.
    with pytest.MonkeyPatch.context() as patch:
        tune(SPREAD, patch.setattr)
        yield


@pytest.fixture
def tiny_layout(monkeypatch):
    """Like `small_layout` for one test, with the 8 partitions of `TinyServer`."""
    import_product()
    tune(TINY, monkeypatch.setattr)


@pytest.fixture
def quick_layout(monkeypatch):
    """Let this process read the files of servers that run with `QUICK`."""
    import_product()  # A module that was imported during the test would keep the overrides.
    tune(QUICK, monkeypatch.setattr)


# --- servers for the whole session ---


@pytest.fixture(scope="session")
def tls_files(tmp_path_factory):
    """Certificates that the https server shows and clients trust."""
    return make_certificates(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="session")
def http_server():
    """One http server for all tests that change nothing but buckets of their own."""
    with S3Server() as running:
        yield running


@pytest.fixture(scope="session")
def https_server(tls_files):
    """The same over https."""
    with S3Server(tls=tls_files) as running:
        yield running


def pytest_generate_tests(metafunc):
    """Let tests run over the transports that they or their module are marked with."""
    chosen = metafunc.definition.get_closest_marker("transports")
    if chosen and "server" in metafunc.fixturenames:
        metafunc.parametrize("server", chosen.args, indirect=True)


@pytest.fixture
def server(request):
    """The server under test: over http, unless the mark `transports` says something else."""
    return request.getfixturevalue(f"{getattr(request, 'param', 'http')}_server")


@pytest.fixture
def s3(server):
    """A boto3 client that does not retry: a fault must be seen."""
    return boto3.client(
        "s3",
        **server.client_arguments(),
        config=Config(retries={"max_attempts": 0}, s3={"addressing_style": "path"}),
    )


@pytest.fixture
def bucket(s3):
    """A fresh bucket."""
    name = f"b-{uuid.uuid4().hex[:16]}"
    s3.create_bucket(Bucket=name)
    return name


def pattern_bytes(size: int, seed: int = 1) -> bytes:
    """Return bytes that repeat at no small distance, so that a misplaced block shows."""
    unit = hashlib.shake_128(b"%d" % seed).digest(min(1 << 20, size + 1))
    return (unit * (size // len(unit) + 1))[:size]


@pytest.fixture(scope="session")
def pattern():
    """The generator of test bytes."""
    return pattern_bytes


# --- clients of other people ---


ROOT = Path(__file__).resolve().parents[1]
CLIENT_DEADLINE_S = 900
"""A client that hangs must not hang the tests; it says nothing about how fast one is on a busy machine."""
LAUNCHER = ROOT / "tests" / "clients" / "launcher.py"
PROGRAMS = ROOT / "tests" / "clients" / "programs"


@dataclass(slots=True)
class ClientShell:
    """Runs clients of other people as a user does: a shell with the endpoint and the keys in its environment."""

    server: S3Server
    folder: Path
    user_keys: tuple[str, str] | None = None

    @property
    def keys(self) -> tuple[str, str]:
        """The access key and secret key of the clients: root's, unless `user_keys` is set."""
        return self.user_keys or (self.server.access_key, self.server.secret_key)

    @property
    def secure(self) -> bool:
        """Whether the server is reached over https."""
        return self.server.tls is not None

    @property
    def authority(self) -> str:
        """Path of the certificate authority to trust; empty over http."""
        return str(self.server.tls.authority) if self.server.tls else ""

    def environment(self) -> dict[str, str]:
        """Return ours without settings of other S3 accounts and proxies, plus what docs/clients.md exports."""
        foreign = (
            "AWS_",
            "OBJSTORE_",
            "RCLONE_",
            "RESTIC_",
            "S3_",
            "SSL_CERT_",
            "CURL_",
            "REQUESTS_",
        )
        kept = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(foreign) and not name.lower().endswith("_proxy")
        }
        ours = {
            "PATH": ":".join(str(folder) for folder in (*CLIENTS_FOLDERS, kept.get("PATH", ""))),
            "HOME": str(self.folder),
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": self.server.endpoint_url,
            "AWS_ACCESS_KEY_ID": self.keys[0],
            "AWS_SECRET_ACCESS_KEY": self.keys[1],
            "AWS_DEFAULT_REGION": self.server.region,
            "AWS_REGION": self.server.region,
        }
        if self.secure:
            ours["AWS_CA_BUNDLE"] = self.authority
        return kept | ours

    def built(self, language: str) -> Path:
        """Return the folder with the clients of a language."""
        require(language)
        return CLIENTS_CACHE / language

    def run(self, *command: str, code: int = 0, stdin: bytes = b"", **more: str) -> str:
        """Run a command in the test's folder; return what it printed. Fails on another exit code."""
        require("clients")
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=self.environment() | more,
            input=stdin,
            capture_output=True,
            timeout=CLIENT_DEADLINE_S,
            check=False,
        )
        said = done.stdout.decode("utf-8", "replace")
        complaint = done.stderr.decode("utf-8", "replace")[-3000:]
        assert done.returncode == code, f"{command}\n{said[-3000:]}\n{complaint}"
        return said

    def run_python(self, path: Path, *arguments: str, python: str = "python", **more: str) -> None:
        """Run a program in Python. Fails unless it came to its end; what its libraries do at exit does not count."""
        said = self.run(python, str(LAUNCHER), str(path), *arguments, **more)
        assert said.splitlines()[-1:] == ["the program came to its end"], said[-3000:]

    def run_program(self, name: str, *arguments: str, python: str = "python", **more: str) -> None:
        """Run one of tests/clients/programs. Fails unless it came to its end."""
        self.run_python(PROGRAMS / f"{name}_program.py", *arguments, python=python, **more)


@pytest.fixture(scope="session")
def aws_forks():
    require("clients")
    command = [CLIENTS_BIN / "python", "-P", ROOT / "tests/clients/aws_forks.py"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env={"LC_ALL": "C.UTF-8"}, text=True, **pipes) as process:
        yield process


@pytest.fixture
def aws(aws_forks, shell, tmp_path_factory):
    """Run `aws` like `shell.run`, but without its start-up time."""
    folder = tmp_path_factory.mktemp("aws")
    streams = source, output, errors = [folder / name for name in ("stdin", "stdout", "stderr")]

    def run(*arguments: str, code: int = 0, stdin: bytes = b"") -> str:
        source.write_bytes(stdin)
        request = {
            "command": ["aws", *arguments],
            "environment": shell.environment(),
            "folder": shell.folder,
            "streams": streams,
            "deadline_s": CLIENT_DEADLINE_S,
        }
        aws_forks.stdin.write(json.dumps(request, default=str) + "\n")
        aws_forks.stdin.flush()
        assert int(aws_forks.stdout.readline()) == code, (arguments, errors.read_text()[-3000:])
        return output.read_text(encoding="utf-8")

    return run


@pytest.fixture
def shell(server, tmp_path):
    """A shell of a user of this server, in a folder of its own."""
    return ClientShell(server, tmp_path)
