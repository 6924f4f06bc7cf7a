"""Runs a Windows Python under Wine, with this checkout installed (`make wine`, `make test-wine`).

    .venv/bin/python tools/wine.py                                  only install
    .venv/bin/python tools/wine.py python -m pytest tests/unit/testing
    .venv/bin/python tools/wine.py objstore-node serve --throwaway

It installs Debian's Wine and MinGW (as root), conda-forge's CPython for Windows (with micromamba), and the Windows wheels of
`dev.lock`. They go to the cache of client_programs.py, which all checkouts share. The checkout is installed into a virtual
environment in `.tools/wine/`, so `python.exe` is the launcher that users have, which starts the interpreter as its child.

Each run gets its own Wine prefix and therefore its own wineserver. It ends with the run, as does every Windows process.
If the wineserver crashes, Windows processes wait for it forever, so the run then fails at once.
"""

from __future__ import annotations

import argparse
import fcntl
import hashlib
import inspect
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from client_programs import CACHE, CannotGetError, build, install_packages, need, run_quietly
from refusals import SetupError
from uv_program import ROOT, Uv

PACKAGES = {
    "wine": "wine",
    "wine64": "/usr/lib/wine/wine64",
    "gcc-mingw-w64-x86-64-win32": "x86_64-w64-mingw32-gcc",
}
PYTHON_VERSION = "3.11"
"""CPython 3.12 crashes in Wine 8."""
PYTHON = CACHE / "wine-python"
PREFIX = CACHE / "wine-prefix"
SETTINGS = {
    "WINEDEBUG": "-all",
    # Without the first two, Wine offers to download Mono and Gecko. The third would write menus into the home directory.
    # The fourth would hold a crashed program in a dialog.
    "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe,winedbg.exe=",
    "LC_ALL": "C.UTF-8",  # the encoding of file names; Python still gets code page 1252
}
HIDDEN = ("DISPLAY", "WAYLAND_DISPLAY", "HOME", "TMPDIR", "VIRTUAL_ENV", "PYTHONDONTWRITEBYTECODE")
"""Variables that Windows does not have, and one that would make every start slow."""
POLL_S = 2.0
RANDOM_BYTES = """
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T size) { return RtlGenRandom(data, size); }
"""
"""The source of bcryptprimitives.dll, which Wine 8 lacks, and which Rust extensions such as cryptography's import."""


def main() -> int:
    parser = argparse.ArgumentParser(description="Run a program of a Windows Python under Wine.")
    parser.add_argument("--checkout", type=Path, default=ROOT, help="default: this one")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="python or objstore-node")
    arguments = parser.parse_args()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _frame: sys.exit(128 + number))
    try:
        scripts = install(arguments.checkout.resolve()) / "Scripts"
    except (CannotGetError, SetupError, OSError) as error:
        sys.exit(f"wine: FAILED: {error}")
    if not arguments.command:
        return 0
    program = scripts / f"{arguments.command[0]}.exe"
    if not program.exists():
        sys.exit(f"wine: there is no {program}; use python or objstore-node")
    return run([program, *arguments.command[1:]])


def install(checkout: Path) -> Path:
    """Install whatever is missing or out of date, and return the virtual environment of the checkout."""
    install_packages(PACKAGES)
    lock = checkout / "requirements/dev.lock"
    wheels = CACHE / f"wine-wheels-{hashlib.sha256(lock.read_bytes()).hexdigest()[:12]}"

    def install_wheels(_sources: Path, folder: Path) -> None:
        Uv().run(
            "the Windows wheels cannot be installed",
            *("pip", "install", "--python", sys.executable, "--target", folder, "-r", lock),
            *("--python-platform=x86_64-pc-windows-msvc", f"--python-version={PYTHON_VERSION}"),
            *("--require-hashes", "--only-binary=:all:"),
        )

    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "wine.lock").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        build(PYTHON.name, install_python, PYTHON_VERSION)
        build(PREFIX.name, create_prefix, RANDOM_BYTES)
        build(wheels.name, install_wheels, PYTHON_VERSION)
        return install_checkout(checkout, wheels)


def install_python(_sources: Path, folder: Path) -> None:
    need("micromamba")
    folder.rmdir()
    command = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(folder)]
    command += ["--platform", "win-64", "--override-channels", "--channel", "conda-forge"]
    run_quietly([*command, f"python={PYTHON_VERSION}"], CACHE)
    # As in python.org's installation. Otherwise only an activated conda environment finds OpenSSL and libffi.
    for library in folder.glob("Library/bin/*.dll"):
        shutil.copy(library, folder)


def create_prefix(_sources: Path, folder: Path) -> None:
    """Create the registry and the drive C: of a Windows 10."""
    settings = SETTINGS | {"WINEPREFIX": str(folder), "DISPLAY": "", "WAYLAND_DISPLAY": ""}
    try:
        run_quietly(["wine", "winecfg", "-v", "win10"], folder, settings)
    finally:
        stop_wineserver(settings)
    (folder / "random.c").write_text(RANDOM_BYTES, encoding="ascii")
    library = "drive_c/windows/system32/bcryptprimitives.dll"
    run_quietly(["x86_64-w64-mingw32-gcc", "-shared", "-o", library, "random.c"], folder)


def install_checkout(checkout: Path, wheels: Path) -> Path:
    """Create a virtual environment that has the wheels, and the checkout as an editable installation."""
    folder = checkout / ".tools/wine"
    digest = hashlib.sha256(f"{checkout}{wheels}{inspect.getsource(install_checkout)}".encode())
    digest.update((checkout / "pyproject.toml").read_bytes() + (PYTHON / "built").read_bytes())
    stamp = folder / "stamp"
    if stamp.exists() and stamp.read_text(encoding="ascii") == digest.hexdigest():
        return folder
    shutil.rmtree(folder, ignore_errors=True)
    with session() as settings:
        create = [PYTHON / "python.exe", "-m", "venv", "--without-pip", in_wine(folder)]
        run_quietly(["wine", *map(str, create)], checkout, settings)
        (folder / "Lib/site-packages/wheels.pth").write_text(
            f"import site; site.addsitedir({in_wine(wheels)!a})\n", encoding="ascii"
        )
        (pip,) = PYTHON.glob("Lib/ensurepip/_bundled/pip-*.whl")
        command = ["wine", str(folder / "Scripts/python.exe"), in_wine(pip / "pip"), "--isolated"]
        command += ["install", "--no-index", "--no-deps", "--no-build-isolation", "--editable", "."]
        run_quietly(command, checkout, settings)
    stamp.write_text(digest.hexdigest(), encoding="ascii")
    return folder


@contextmanager
def session() -> Iterator[dict[str, str]]:
    """Yield the settings of a new prefix that shares only the Windows directory. Afterwards, end all of its processes."""
    with tempfile.TemporaryDirectory(prefix="objstore-wine-") as name:
        prefix = Path(name)
        for file in (*PREFIX.glob("*.reg"), PREFIX / ".update-timestamp"):
            shutil.copy(file, prefix)
        shutil.copytree(PREFIX / "dosdevices", prefix / "dosdevices", symlinks=True)
        shutil.copytree(PREFIX / "drive_c/users", prefix / "drive_c/users", symlinks=True)
        (prefix / "drive_c/windows").symlink_to(PREFIX / "drive_c/windows")
        settings = SETTINGS | {"WINEPREFIX": name}
        try:
            yield settings
        finally:
            stop_wineserver(settings)
            while remaining := processes_of(prefix):
                for pid in remaining:
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)


def processes_of(prefix: Path) -> dict[int, str]:
    """Return the name of each process that uses the prefix. Look at threads, because a process can outlive its first one."""
    found, setting = {}, os.fsencode(f"WINEPREFIX={prefix}")
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # It has ended, or belongs to another user.
            for thread in process.glob("task/*"):
                with suppress(OSError):
                    if setting in (thread / "environ").read_bytes().split(b"\0"):
                        found[int(process.name)] = (process / "comm").read_text().strip()
                        break
    return found


def run(command: list[str | Path]) -> int:
    """Run a Windows program without input, and copy both of its outputs to ours. Wine cannot hand it a regular file."""
    environment = {name: value for name, value in os.environ.items() if name not in HIDDEN}
    environment["WINEPATH"] = in_wine(Path(command[0]).parent)
    # pytest's cached bytecode contains the paths of the system that wrote it.
    environment["PYTHONPYCACHEPREFIX"] = in_wine(CACHE / "wine-bytecode")
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as copier, session() as settings:
        streams = {"stdin": subprocess.DEVNULL, "stdout": copier.stdin, "stderr": copier.stdin}
        program = subprocess.Popen(["wine", *command], env=environment | settings, **streams)
        return wait_for(program, Path(settings["WINEPREFIX"]))


def wait_for(program: subprocess.Popen[bytes], prefix: Path) -> int:
    """Return the exit code of a Windows program. Exit if its wineserver ends first."""
    has_started = False
    while True:
        names = processes_of(prefix).values()
        with suppress(subprocess.TimeoutExpired):
            return program.wait(POLL_S)
        if has_started and not any(name.startswith("wineserver") for name in names):
            sys.exit("wine: FAILED: the wineserver has crashed")
        has_started = has_started or "services.exe" in names


def stop_wineserver(settings: dict[str, str]) -> None:
    for option in ("--kill", "--wait"):
        subprocess.run(["wineserver", option], env=os.environ | settings, check=False)


def in_wine(path: Path) -> str:
    return "Z:" + str(path).replace("/", "\\")


if __name__ == "__main__":
    sys.exit(main())
