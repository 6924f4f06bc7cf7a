"""Podman for the deployment tests, and the image of this checkout.

    image = built_image()
    with Network() as network, Containers() as containers:
        server = containers.start(image, "server", "/data", options=network.options())
        wait_until_healthy(server)

Images and layers are kept in `objstore-containers/` in the cache directory, apart from the user's own. The base is the Debian
root of `make fresh-machines`, so no registry is needed. The first build downloads Debian and Python packages.
"""

from __future__ import annotations

import fcntl
import functools
import hashlib
import os
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Callable, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.kit import waiting
from tests.needs import require

ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "objstore-containers"
RELEASE = "13"
"""The Debian release of the image."""
INPUTS = ("objstore", "deploy/image", "requirements", "pyproject.toml")
TIMEOUT_S = 300
# These settings also work without systemd, with hybrid cgroups, and where limits cannot be raised.
CONTAINERS_CONF = """\
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
"""
STORAGE_CONF = f"""\
[storage]
driver = "overlay"
graphroot = "{CACHE}/storage"
runroot = "/run/objstore-containers"
"""


@functools.cache
def environment() -> dict[str, str]:
    """Return the environment in which `podman` uses the tests' settings and storage."""
    CACHE.mkdir(parents=True, exist_ok=True)
    variables = dict(os.environ)
    for name, text in (
        ("CONTAINERS_CONF", CONTAINERS_CONF),
        ("CONTAINERS_STORAGE_CONF", STORAGE_CONF),
    ):
        new = CACHE / f"{name}.{os.getpid()}"
        new.write_text(text)
        variables[name] = str(new.replace(CACHE / name.lower()))
    return variables


def run(*command: object, check: bool = True, timeout_s: float = TIMEOUT_S):
    """Run a command; its standard output and standard error are both in `stdout`."""
    done = subprocess.run(
        [str(word) for word in command],
        env=environment(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=timeout_s,
        check=False,
    )
    assert not (check and done.returncode), f"{command}: exit code {done.returncode}\n{done.stdout}"
    return done


def podman(*arguments: object, check: bool = True):
    return run("podman", *arguments, check=check)


def base_archive(release: str = RELEASE) -> str:
    """Return the root filesystem that images are built on. `OBJSTORE_IMAGE_BASE` replaces that of `RELEASE`."""
    if release == RELEASE and (archive := os.environ.get("OBJSTORE_IMAGE_BASE")):
        return archive
    script = (
        f"import sys; sys.path.insert(0, {str(ROOT / 'tools')!r}); import fresh_machines as fresh;"
        f"fresh.make_tarballs([{release!r}]); print(fresh.tarball({release!r}))"
    )
    return run(sys.executable, "-c", script, timeout_s=900).stdout.splitlines()[-1]


@contextmanager
def _build_lock():
    """Let one process build at a time, so that the others reuse its layers."""
    require("containers")
    environment()
    with (CACHE / "build.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _build(target: str, release: str, *options: object, source: Path = ROOT) -> None:
    script = source / "deploy/image/build.py"
    options = ("--engine", "podman", "--base", base_archive(release), "--network=host", *options)
    run(sys.executable, script, target, *options, timeout_s=900)


def build(target: str, *options: object, source: Path) -> None:
    """Run `build.py` of another copy of the source."""
    with _build_lock():
        _build(target, RELEASE, *options, source=source)


@functools.cache
def built_image(release: str = RELEASE) -> str:
    """Return the name of the image of this checkout, and build it if its inputs have changed."""
    digest = hashlib.sha256(os.environ.get("OBJSTORE_IMAGE_BASE", "").encode())
    for top in INPUTS:
        for file in sorted([ROOT / top, *(ROOT / top).rglob("*")]):
            if file.is_file() and "__pycache__" not in file.parts:
                digest.update(bytes(file.relative_to(ROOT)) + file.read_bytes())
    name = f"localhost/objstore:{digest.hexdigest()[:12]}-debian{release}"
    with _build_lock():
        if podman("image", "exists", name, check=False).returncode:
            _build("image", release, "--tag", name)
    return name


def released_image(commit: str, release: str) -> str:
    """Return the name of the image that a released commit builds on a Debian release."""
    require("release")
    name = f"localhost/objstore:{commit}-debian{release}"
    with _build_lock(), tempfile.TemporaryDirectory() as source:
        if podman("image", "exists", name, check=False).returncode:
            run("git", "-C", ROOT, "archive", f"--output={source}/source.tar", commit)
            run("tar", "--extract", "--file", f"{source}/source.tar", "--directory", source)
            _build("image", release, "--tag", name, source=Path(source))
    return name


def built_package(directory: Path, release: str) -> Path:
    """Build the Debian package of this checkout into a directory."""
    with _build_lock():
        _build("deb", release, "--output", directory)
    (package,) = directory.glob("objstore_*.deb")
    return package


class Network(ExitStack):
    """Hosts on a bridge that is isolated from this machine, so containers can use fixed ports. Hosts are numbered from 0."""

    def __init__(self, hosts: int = 1) -> None:
        super().__init__()
        self._hosts = hosts
        self._holders: list[int] = []

    def __enter__(self):
        try:
            for host in range(self._hosts):
                self._add(host)
        except BaseException:
            self.close()
            raise
        return self

    def _add(self, host: int) -> None:
        # The namespace lasts until `cat` reads the end of its input, even if the test process is killed.
        command = ["unshare", "--net", "sh", "-c", "echo && exec cat"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = self.enter_context(subprocess.Popen(command, **pipes))
        assert holder.stdout.readline(), "unshare failed"
        self._holders.append(holder.pid)
        if host == 0:
            self._ip(0, "link add eth0 type bridge")
        else:
            self._ip(0, f"link add to{host} type veth peer name eth0 netns {holder.pid}")
            self._ip(0, f"link set to{host} master eth0 up")
        self._ip(host, f"address add {self.address(host)}/24 dev eth0")
        self._ip(host, "link set eth0 up")
        self._ip(host, "link set lo up")

    def _ip(self, host: int, command: str) -> None:
        run(*self.enter(host), "ip", *command.split())

    def address(self, host: int = 0) -> str:
        return f"198.18.0.{host + 1}"

    def enter(self, host: int = 0) -> list[str]:
        """Return the command prefix that runs a program of this machine on a host."""
        return ["nsenter", f"--net=/proc/{self._holders[host]}/ns/net"]

    def options(self, host: int = 0) -> list[str]:
        """Return the `podman run` options that put a container on a host."""
        return [f"--network=ns:/proc/{self._holders[host]}/ns/net"]


class Containers(ExitStack):
    """Starts containers, and removes them at the end. After a failure it prints their logs."""

    def start(self, image: str, *arguments: str, options: Sequence[object] = ()) -> str:
        """Start a container and return its name."""
        name = f"objstore-test-{uuid.uuid4().hex[:12]}"

        @self.push
        def remove(failure, *_) -> None:
            if failure:
                sys.stdout.write(f"--- log of {arguments}\n{logs(name)}")
            podman("rm", "--force", "--time=0", "--ignore", name, check=False)

        # Health checks get no timer, which would need systemd. The timeout ends containers of killed test runs.
        common = ["--detach", "--pull=never", "--name", name, "--timeout=1800"]
        podman("run", *common, "--health-interval=disable", *options, image, *arguments)
        return name


def logs(container: str) -> str:
    return podman("logs", container, check=False).stdout


def exit_code(container: str) -> int | None:
    """Return the exit code of a container, or None while it runs."""
    state = podman("inspect", "--format={{.State.Running}} {{.State.ExitCode}}", container)
    is_running, code = state.stdout.split()[-2:]
    return None if is_running == "true" else int(code)


class ContainerExited(AssertionError):
    """A container ended while a test waited for it; the text is its log."""


def wait_until(container: str, condition: Callable[[], bool]) -> None:
    """Wait for a condition while a container runs."""

    def holds() -> bool:
        if condition():
            return True
        if exit_code(container) is not None:
            raise ContainerExited(logs(container))
        return False

    waiting.wait_until(holds, lambda: logs(container), every_s=0.5)


def wait_until_healthy(container: str, check: Sequence[str] = ("objstore-healthcheck",)) -> None:
    """Wait until a command succeeds in a container; by default, the image's health check."""
    wait_until(container, lambda: not podman("exec", container, *check, check=False).returncode)


if __name__ == "__main__":
    # `make test-images`: the tests then find the image, and the layers of the package, in the cache.
    built_image()
    with tempfile.TemporaryDirectory() as output:
        built_package(Path(output), RELEASE)
