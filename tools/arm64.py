"""Installer of an emulated arm64 Python and etcd in `.tools/arm64/bin/` (`make test-arm64`).

It unpacks this Debian release's packages of QEMU, Python and etcd, and installs the arm64 wheels of `dev.lock`. Both programs
are scripts that start QEMU, and `sys.executable` names the script, so neither root nor binfmt_misc is needed.
"""

from __future__ import annotations

import hashlib
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import etcd
from refusals import SetupError
from uv_program import ROOT, TOOLS, Uv

TARGET = TOOLS / "arm64"
SYSTEM = TARGET / "system"
LOCK = ROOT / "requirements/dev.lock"
ARM64 = ("-oAPT::Architecture=arm64", "-oAPT::Architectures=arm64")


def unpack(packages: list[str], directory: Path, *apt_options: str) -> None:
    """Unpack Debian packages and their dependencies."""
    with tempfile.TemporaryDirectory(prefix="objstore-arm64-") as work:
        apt = ["apt-get", "-qq", *etcd.update_own_lists(Path(work), *apt_options)]
        apt += ["-oDebug::NoLocking=1", "install", "--download-only", "--no-install-recommends"]
        subprocess.run([*apt, *packages], check=True)
        for package in Path(work).glob("cache/archives/*.deb"):
            subprocess.run(["dpkg-deb", "--extract", package, directory], check=True)


def write_launcher(name: str, program: Path) -> None:
    qemu = shlex.join([str(TARGET / "qemu/usr/bin/qemu-aarch64-static"), "-L", str(SYSTEM)])
    script = TARGET / "bin" / name
    # The default CPU has pointer authentication and SVE, which are slow to emulate.
    script.write_text(
        f'#!/bin/sh\nexec {qemu} -cpu neoverse-n1 -0 "$0" {shlex.quote(str(program))} "$@"\n'
    )
    script.chmod(0o755)


def install() -> None:
    shutil.rmtree(TARGET, ignore_errors=True)
    (TARGET / "bin").mkdir(parents=True)
    unpack(["qemu-user-static"], TARGET / "qemu")
    unpack(["python3", "libstdc++6", "etcd-server"], SYSTEM, *ARM64)
    if not (SYSTEM / "lib").exists():
        (SYSTEM / "lib").symlink_to("usr/lib")
    python = (SYSTEM / "usr/bin/python3").resolve()
    write_launcher("python", python)
    write_launcher("etcd", SYSTEM / "usr/bin/etcd")
    (TARGET / "pyvenv.cfg").write_text(
        f"home = {python.parent}\ninclude-system-site-packages = false\n"
    )
    packages = TARGET / "lib" / python.name / "site-packages"
    Uv().run(
        "the arm64 wheels cannot be installed",
        *("pip", "install", "--python", sys.executable, "--target", packages, "-r", LOCK),
        *("--python-platform=aarch64-manylinux_2_36", "--only-binary=:all:"),
        f"--python-version={python.name.removeprefix('python')}",
    )
    (packages / "_objstore.pth").write_text(f"{ROOT}\n")
    for metadata in Path(sys.prefix).glob("lib/*/site-packages/objstore-*.dist-info"):
        shutil.copytree(metadata, packages / metadata.name)  # It registers the pytest plugin.


def main() -> None:
    stamp = TARGET / "stamp"
    inputs = bytes(ROOT) + LOCK.read_bytes() + Path(__file__).read_bytes()
    digest = hashlib.sha256(inputs).hexdigest()
    if stamp.exists() and stamp.read_text() == digest:
        return
    print("arm64: installing QEMU, Python and etcd into .tools/arm64/", flush=True)
    try:
        install()
    except (SetupError, *etcd.FAILURES) as error:
        sys.exit(f"arm64: FAILED: {error}")
    stamp.write_text(digest)


if __name__ == "__main__":
    main()
