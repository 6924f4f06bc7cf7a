"""Installer of etcd for the tests. It installs no package, starts no service and does not need root.

    .venv/bin/python tools/etcd.py            one etcd in `.tools/bin/`, unless PATH has a version that objstore supports
    .venv/bin/python tools/etcd.py versions   one etcd of each minor version in `.tools/etcd/3.N/`

The single etcd comes from this distribution's package `etcd-server`. The versions come from the packages of two Debian releases,
which apt verifies, and from the Go modules that `tests/clients/etcd-3.N/` pins. They are cached with the client programs.

If an etcd cannot be installed, this prints the cause and exits with 0. The tests then report what they skip, and
`make needs-check` fails CI.
"""

from __future__ import annotations

import filecmp
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import client_programs
import fresh_machines
from client_programs import CannotGetError

from tests.kit.machines.etcd_process import find_etcd
from tests.kit.machines.etcd_versions import MINORS, etcd_path, etcd_programs

TOOLS = Path(__file__).resolve().parent.parent / ".tools"
PACKAGE = "etcd-server"
DEBIAN_RELEASES = {4: "12", 5: "13"}
"""The Debian release that has each minor version. The others are compiled."""
DEBIAN_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
GO_PACKAGE = "go.etcd.io/etcd/server/v3"
NO_UPDATE_HOOKS = "#clear APT::Update::Post-Invoke;\n#clear APT::Update::Post-Invoke-Success;\n"
"""In Docker images, a hook deletes the packages that a concurrent `apt-get install` has downloaded."""
FAILURES = (CannotGetError, fresh_machines.FreshMachineError, OSError, subprocess.SubprocessError)


def main(arguments: list[str]) -> int:
    if arguments == ["versions"]:
        for minor in MINORS:
            install_version(minor)
    elif arguments:
        print("usage: .venv/bin/python tools/etcd.py [versions]", file=sys.stderr)
        return 1
    elif find_etcd() is None:
        install_default()
    return 0


def install_default() -> None:
    """Put this distribution's etcd into `.tools/bin/`."""
    print(f"etcd: fetching the package {PACKAGE} into .tools/", flush=True)
    try:
        unpack_package(TOOLS / "bin")
        cause = "" if find_etcd() else "objstore does not support the version in the package"
    except FAILURES as error:
        cause = str(error)
    if cause:
        print(f"etcd: {cause}; put etcd 3.5.6 or later on PATH, or its tests are skipped")


def install_version(minor: int) -> None:
    """Copy one version from the cache, which is filled first if necessary."""
    name, target, started = f"etcd-3.{minor}", etcd_path(minor), time.monotonic()
    if not target.is_relative_to(TOOLS) and minor in etcd_programs():
        return  # OBJSTORE_ETCD_VERSIONS names the user's own executables.
    release, cached = DEBIAN_RELEASES.get(minor, ""), client_programs.CACHE / name / "etcd"

    def create(sources: Path, folder: Path) -> None:
        if release:
            unpack_package(folder, release)
        else:
            client_programs.compile_go(sources, GO_PACKAGE, cached)
        if f"Version: 3.{minor}." not in (version := _run([str(cached), "--version"], folder)):
            raise CannotGetError(f"got another version: {version[:40]!r}")

    try:
        outcome = client_programs.build(name, create, release)
        if not (target.exists() and filecmp.cmp(cached, target)):
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(cached, target.with_suffix(".new")).replace(target)
    except FAILURES as error:
        outcome = f"FAILED: {error}"
    print(f"etcd: 3.{minor}: {outcome} ({time.monotonic() - started:.0f} s)", flush=True)


def unpack_package(folder: Path, release: str = "") -> None:
    """Put the executable from the package of a Debian release, or of this distribution, into a folder."""
    if shutil.which("apt-get") is None or shutil.which("dpkg-deb") is None:
        raise CannotGetError("this machine has no apt")
    with tempfile.TemporaryDirectory(prefix="objstore-etcd-") as name:
        work = Path(name)
        try:
            _download(work, release)
        except FAILURES:  # This machine's package lists may be missing or old.
            _download(work, release, *update_own_lists(work))
        _run(["dpkg-deb", "--extract", str(next(work.glob("*.deb"))), "files"], work)
        folder.mkdir(parents=True, exist_ok=True)
        shutil.move(work / "files/usr/bin/etcd", folder / "etcd")


def _download(work: Path, release: str, *options: str) -> None:
    """Download the package. `options` select the package lists of this machine's sources."""
    if release:
        lines = fresh_machines.sources(release, *options)
        signed = (line.replace("deb ", f"deb [signed-by={DEBIAN_KEYRING}] ", 1) for line in lines)
        (listed := work / "sources.list").write_text("\n".join(signed) + "\n", encoding="utf-8")
        only = f"-oDir::Etc::SourceList={listed}", "-oDir::Etc::SourceParts=-"
        options = update_own_lists(work, *only)
    _run(["apt-get", *options, "--quiet", "download", PACKAGE], work)


def update_own_lists(work: Path, *options: str) -> tuple[str, ...]:
    """Fetch package lists into `work`, which needs no rights. Return the options with which apt uses them."""
    for directory in ("state/lists/partial", "cache/archives/partial"):
        (work / directory).mkdir(parents=True, exist_ok=True)
    values = {
        "Dir::State": work / "state",
        "Dir::State::status": "/dev/null",
        "Dir::Cache": work / "cache",
        "APT::Sandbox::User": "",
        "Acquire::Languages": "none",
    }
    (settings := work / "apt.conf").write_text(NO_UPDATE_HOOKS, encoding="ascii")
    options += ("-c", str(settings), *(f"-o{name}={value}" for name, value in values.items()))
    # An unrelated source may fail. If the package's source did, the download says so.
    _run(["apt-get", *options, "--quiet", "update"], work, check=False)
    return options


def _run(command: list[str], folder: Path, *, check: bool = True) -> str:
    done = subprocess.run(
        command,
        cwd=folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=client_programs.COMMAND_S,
        check=False,
    )
    if check and done.returncode:
        raise CannotGetError(f"{command[0]} failed: {' | '.join(done.stderr.splitlines()[-3:])}")
    return done.stdout


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
