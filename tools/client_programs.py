#!/usr/bin/env python3
"""Installer of the third-party programs that the system tests use. The server needs none of them.

    python3 tools/client_programs.py
    python3 tools/client_programs.py all   also the programs that are large or take many minutes to compile

It installs Debian packages (as root), conda-forge packages (with micromamba), Kafka, and the JavaScript, Go and Java clients
of tests/clients, in parallel and with a time limit for each. All but the Debian packages go to `~/.cache/objstore-clients/`
(or below `$XDG_CACHE_HOME`) and are rebuilt only when their sources change.

If a program cannot be installed, the others still are, and the exit code is 1.
"""

from __future__ import annotations

import hashlib
import inspect
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SOURCES = ROOT / "tests" / "clients"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "objstore-clients"
STAMP = "built"
BUILD_S = 900
"""Only catches hangs: the installations share the machine with each other and with other CI steps."""
PACKAGES = {
    "rclone": "rclone",
    "jq": "jq",
    "restic": "restic",
    "s3fs": "s3fs",
    "gdal-bin": "gdalinfo",
    "docker-registry": "docker-registry",
    "chromium-headless-shell": "chromium-headless-shell",
    "ruby-aws-sdk-s3": "/usr/lib/ruby/vendor_ruby/aws-sdk-s3.rb",
    "nginx-light": "/usr/sbin/nginx",
    "haproxy": "/usr/sbin/haproxy",
    "caddy": "caddy",
    "prometheus": "promtool",
    "buildah": "buildah",
    "podman": "podman",
    "runc": "/usr/sbin/runc",
    "mmdebstrap": "mmdebstrap",
    "bubblewrap": "bwrap",
    "nats-server": "/usr/sbin/nats-server",
    "redis-server": "redis-server",
    "mosquitto": "/usr/sbin/mosquitto",
    "slapd": "/usr/sbin/slapd",
    "xfsprogs": "/sbin/mkfs.xfs",
    "btrfs-progs": "/sbin/mkfs.btrfs",
    "exfatprogs": "/usr/sbin/mkfs.exfat",
    "exfat-fuse": "/sbin/mount.exfat-fuse",
    "mergerfs": "mergerfs",
    "bindfs": "bindfs",
    "rabbitmq-server": "/usr/lib/rabbitmq/bin/rabbitmq-server",
}
"""Debian packages, each with a program or file that shows whether it is installed."""
SAMBA_PACKAGES = {
    "samba-ad-dc": "/usr/share/doc/samba-ad-dc/copyright",
    "samba-ad-provision": "/usr/share/samba/setup/provision.ldif",
}
"""An Active Directory domain controller. Installed only with `all`, because only an extended test uses it."""
CONDA_PACKAGES = (
    "docker-compose",
    "kubernetes-client",
    "kubernetes-helm",
    "kubernetes-server",
    "minio-client",
    "minio-server",
    "s5cmd",
    "traefik",
    "vault",
)
"""Packages from conda-forge, for programs that Debian lacks."""
OPENTOFU_PACKAGES = ("opentofu", "terraform-provider-aws")
"""Installed only with `all`, because the provider takes 1.3 GB."""
JDK_PACKAGES = ("openjdk=25",)
"""Trino needs a newer Java than Debian 12 has. Installed only with `all`."""
MINIO_RELEASES = ("2023.08", "2024.02", "2024.12")
"""The earlier releases that conda-forge has, whose drives the extended tests import. Installed only with `all`."""
GO_COMMANDS = {
    "litestream": "github.com/benbjohnson/litestream/cmd/litestream@v0.5.18",
    "rclone": "github.com/rclone/rclone@v1.75.1",
    "restic": "github.com/restic/restic/cmd/restic@v0.18.1",
}
"""Programs that are compiled from the Go module proxy: their newest releases, beside the old ones of the distribution."""
QUICK_GO_BUILD = ("-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")
"""No optimization and no debug information. With equal flags, all programs share their compiled libraries in Go's cache."""
COMMAND_S = 1800
SERVICE_POLICY = Path("/usr/sbin/policy-rc.d")
_MAVEN = threading.Lock()
"""Concurrent Maven processes can corrupt their shared local repository."""


class CannotGetError(Exception):
    """A client cannot be had here; the text says why."""


def main(arguments: list[str]) -> int:
    """Install everything concurrently. Return 1 if anything failed."""
    if arguments not in ([], ["all"]):
        print("usage: python3 tools/client_programs.py [all]", file=sys.stderr)
        return 1
    jobs: dict[str, Callable[[], str]] = {
        "packages": lambda: install_packages(PACKAGES),
        "conda": lambda: install_conda("conda", CONDA_PACKAGES),
        "javascript": lambda: build("javascript", build_javascript),
        "go": lambda: build("go", build_go),
        "java": lambda: build("java", build_java),
        "kafka": lambda: build("kafka", fetch_jars),
    }
    with ThreadPoolExecutor(len(jobs)) as pool:
        results = list(pool.map(_report, jobs, jobs.values()))
    if arguments:
        results.append(_report("samba", lambda: install_packages(SAMBA_PACKAGES)))
        results.append(_report("opentofu", lambda: install_conda("opentofu", OPENTOFU_PACKAGES)))
        results.append(_report("iceberg-java", lambda: build("iceberg-java", build_java)))
        results.append(_report("jdk", lambda: install_conda("jdk", JDK_PACKAGES)))
        results.append(_report("trino", lambda: build("trino", fetch_jars)))
        for release in MINIO_RELEASES:
            name, package = f"minio-{release}", f"minio-server={release}"
            results.append(_report(name, partial(install_conda, name, (package,))))
        results += [_report(name, partial(compile_command, name)) for name in GO_COMMANDS]
    return 0 if all(results) else 1


def install_packages(packages: dict[str, str]) -> str:
    """Install the packages of the distribution whose programs are not here."""
    missing = _missing(packages)
    if not missing:
        return "there already"
    if shutil.which("apt-get") is None or os.geteuid() != 0:
        raise CannotGetError(f"needs root and apt-get to install {' '.join(missing)}")
    quiet = {"DEBIAN_FRONTEND": "noninteractive"}
    waiting = ["-o", "DPkg::Lock::Timeout=60", "-qq"]
    run_quietly(["apt-get", *waiting, "update"], ROOT, quiet)
    install = ["apt-get", *waiting, "install", "-y", "--no-install-recommends", *missing]
    with _no_service_starts():
        run_quietly(install, ROOT, quiet)
    if damaged := _missing(packages):
        raise CannotGetError(f"files are missing: run apt-get reinstall {' '.join(damaged)}")
    return f"installed {' '.join(missing)}"


def _missing(packages: dict[str, str]) -> list[str]:
    return [
        package
        for package, sign in packages.items()
        if not shutil.which(sign) and not (Path(sign).is_absolute() and Path(sign).is_file())
    ]


@contextmanager
def _no_service_starts() -> Iterator[None]:
    """Keep packages from starting their services, unless the machine has its own policy. The tests start their own."""
    if SERVICE_POLICY.exists():
        yield
        return
    SERVICE_POLICY.write_text("#!/bin/sh\nexit 101\n", encoding="ascii")
    try:
        SERVICE_POLICY.chmod(0o755)
        yield
    finally:
        SERVICE_POLICY.unlink()


def build(language: str, builder: Callable[[Path, Path], None], inputs: str = "") -> str:
    """Build the clients of a language in the cache, unless the builder, its sources and its other `inputs` are unchanged."""
    sources, folder = SOURCES / language, CACHE / language
    digest = hashlib.sha256((inspect.getsource(builder) + inputs).encode())
    for file in sorted(path for path in sources.rglob("*") if path.is_file()):
        digest.update(file.read_bytes())
    stamp = folder / STAMP
    if stamp.is_file() and stamp.read_text(encoding="ascii") == digest.hexdigest():
        return "there already"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    builder(sources, folder)
    stamp.write_text(digest.hexdigest(), encoding="ascii")
    return "built"


def install_conda(name: str, packages: tuple[str, ...]) -> str:
    """Create a conda environment in the cache with packages from conda-forge."""

    def create(_sources: Path, folder: Path) -> None:
        need("micromamba")
        folder.rmdir()
        command = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(folder)]
        run_quietly([*command, "--override-channels", "--channel", "conda-forge", *packages], CACHE)

    return build(name, create, " ".join(packages))


def build_javascript(sources: Path, folder: Path) -> None:
    """Install what package-lock.json names; the lock names no registry, so that npm's own setting decides."""
    need("node", "npm")
    for name in ("package.json", "package-lock.json"):
        shutil.copy(sources / name, folder)
    run_quietly(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--silent"], folder)


def build_go(sources: Path, folder: Path) -> None:
    """Compile the program with the modules of go.sum."""
    compile_go(sources, ".", folder / "client")


def compile_go(sources: Path, package: str, output: Path) -> None:
    """Compile a package with the modules that go.mod and go.sum in `sources` pin."""
    need("go")
    settings = {"GOTOOLCHAIN": "local", "GOWORK": "off", "CGO_ENABLED": "0", "GOGC": "400"}
    command = ["go", "build", "-mod=readonly", "-buildvcs=false", *QUICK_GO_BUILD]
    run_quietly([*command, "-o", str(output), package], sources, settings, seconds=COMMAND_S)


def fetch_jars(sources: Path, folder: Path) -> None:
    """Copy the dependencies of pom.xml to `jars/`."""
    need("mvn")
    shutil.copy(sources / "pom.xml", folder)
    copying = ["dependency:copy-dependencies", f"-DoutputDirectory={folder / 'jars'}"]
    with _MAVEN:
        run_quietly(["mvn", "--batch-mode", "--no-transfer-progress", "--quiet", *copying], folder)


def build_java(sources: Path, folder: Path) -> None:
    """Fetch the jars and compile the classes with javac, which needs no further Maven plugin."""
    need("javac")
    fetch_jars(sources, folder)
    options = ["-encoding", "UTF-8", "-proc:none", "-cp", f"{folder}/jars/*"]
    classes = folder / "classes"
    programs = [str(path) for path in sorted(sources.glob("*.java"))]
    run_quietly(["javac", *options, "-d", str(classes), *programs], folder)


def compile_command(name: str) -> str:
    """Compile a program of others into `bin/` of the cache, where the tests find it before the distribution's."""
    need("go")
    module, folder = GO_COMMANDS[name], CACHE / "bin"
    stamp = folder / f"{name}.{STAMP}"
    if stamp.is_file() and stamp.read_text(encoding="ascii") == module:
        return "there already"
    folder.mkdir(parents=True, exist_ok=True)
    settings = {"GOBIN": str(folder), "CGO_ENABLED": "0"}
    run_quietly(["go", "install", module], folder, settings, seconds=COMMAND_S)
    stamp.write_text(module, encoding="ascii")
    return "built"


def need(*programs: str) -> None:
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        raise CannotGetError(f"{' and '.join(missing)} not installed")


def run_quietly(
    command: list[str], folder: Path, more: dict[str, str] | None = None, *, seconds: int = BUILD_S
) -> None:
    try:
        done = subprocess.run(
            command,
            cwd=folder,
            env=os.environ | (more or {}),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=seconds,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise CannotGetError(f"{command[0]} took more than {seconds} s") from error
    if done.returncode != 0:
        said = done.stdout.decode("utf-8", "replace").strip().splitlines()[-5:]
        raise CannotGetError(f"{' '.join(command[:2])} failed: {' | '.join(said)}")


def _report(name: str, job: Callable[[], str]) -> bool:
    """Run an installation, print its outcome, and return whether it succeeded."""
    started = time.monotonic()
    try:
        outcome, succeeded = job(), True
    except (CannotGetError, OSError) as error:
        outcome, succeeded = f"FAILED: {error}", False
    print(f"clients: {name}: {outcome} ({time.monotonic() - started:.0f} s)", flush=True)
    return succeeded


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
