"""Makes the environments of this checkout, each from its lock file.

An environment holds no path of the checkout: its programs find their Python beside them, and the package is found by a relative
path. So a checkout that was moved or copied runs its own code, without being set up again.

A stamp, written last, has the digest of all that an environment is made of. Where it differs or is missing, the environment is
made anew as a whole: an interrupted set-up leaves nothing behind that counts, and uv's cache keeps what was downloaded.

`.venv` has two sizes. `serve` is the part of `dev.lock` that `make run` needs, because some development packages have no wheel
for Intel Macs, musl or the newest Python. `dev` adds the rest in place, so a server that runs from it keeps its files.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from refusals import SetupError, explain, say

if TYPE_CHECKING:
    from uv_program import Uv

ROOT = Path(__file__).resolve().parent.parent
STAMP = ".objstore-stamp"
THIS_PYTHON = "--this-python"
OF_DISTRIBUTION = "/usr/bin/python3"
LOCKS = sorted(path.stem for path in (ROOT / "requirements").glob("*.lock"))
PROFILES = ["serve", *(name for name in LOCKS if name not in {"run", "setup"})]
SERVE_LOCKS = ("otel", "build")
"""They name the packages of the profile `serve`: those of the container image, and the build backend."""
FOR_EXAMPLES = {"boto3", "s3transfer"}


def main(arguments: list[str]) -> int:
    """Make the environments that the arguments name; return the exit code."""
    profiles = [argument for argument in arguments if argument != THIS_PYTHON]
    if not profiles or not set(profiles) <= set(PROFILES):
        say(f"usage: bootstrap.py [{THIS_PYTHON}] {' | '.join(PROFILES)}")
        return 1
    try:
        for profile in profiles:
            make_environment(profile, is_python_given=THIS_PYTHON in arguments)
    except SetupError as refusal:
        say(str(refusal))
    except OSError as error:
        say(str(explain(str(error.filename or ROOT), error.strerror or str(error))))
    else:
        return 0
    return 1


def make_environment(profile: str, *, is_python_given: bool = False) -> None:
    """Make one environment, unless its stamp says that it is made already."""
    folder = ROOT / (".venv" if profile in {"serve", "dev"} else f".venv-{profile}")
    wanted = sys.executable if is_python_given else None
    if is_made(folder, profile, wanted):
        return
    with _alone():
        if is_made(folder, profile, wanted):
            return
        interpreter = sys.executable if is_python_given else choose_python()
        from uv_program import Uv  # noqa: PLC0415 - most calls end above, and would load it for nothing

        uv = Uv()
        if profile == "dev" and is_made(folder, "serve", wanted):
            say(f"adding the development packages to {folder.name}")
            (folder / STAMP).unlink()
            install(uv, folder, profile)
        else:
            say(f"creating {folder.name} from {lock_of(profile)} with {interpreter}")
            build(uv, folder, profile, interpreter)
        (folder / STAMP).write_text(digest(folder, profile), encoding="ascii")


def build(uv: Uv, folder: Path, profile: str, interpreter: str) -> None:
    """Make an environment from nothing."""
    failed = f"{folder.name} cannot be created"
    if Path(interpreter).is_relative_to(folder):  # the environment is activated
        interpreter = os.path.realpath(interpreter)
    empty(folder)
    uv.run(failed, "venv", "--relocatable", "--python", interpreter, folder)
    install(uv, folder, profile)
    if profile not in {"serve", "dev"}:
        return
    python = folder / "bin" / "python"
    options = ["--no-deps", "--no-build-isolation", "--python", str(python)]
    # As a dot: uv reads marks like `;` in the name of a folder as its own.
    uv.run(failed, "pip", "install", *options, "--editable", ".")
    for link in folder.glob("lib/*/site-packages/*objstore.pth"):
        link.write_text("../../../..\n", encoding="ascii")
    # Where PYTHONDONTWRITEBYTECODE is set, as in many containers, each start would compile the whole package again.
    subprocess.run([python, "-m", "compileall", "-q", "objstore"], cwd=ROOT, check=False)


def install(uv: Uv, folder: Path, profile: str) -> None:
    """Install the locked packages that an environment lacks."""
    lock = folder / "requirements.txt"
    lock.write_text(requirements(profile), encoding="utf-8")
    options = ["--require-hashes", "--no-deps", "--python", str(folder / "bin" / "python")]
    if os.environ.get("PYTHONDONTWRITEBYTECODE"):
        # Otherwise Python compiles and caches only the modules that are imported, which is much less work.
        options.append("--compile-bytecode")
    uv.run(
        f"{folder.name} cannot be created", "pip", "install", *options, "-r", lock.relative_to(ROOT)
    )


def lock_of(profile: str) -> str:
    return f"requirements/{'dev' if profile == 'serve' else profile}.lock"


def requirements(profile: str) -> str:
    """Return the entries of a profile's lock file that it installs, with their markers and hashes."""
    text = (ROOT / lock_of(profile)).read_text(encoding="utf-8")
    if profile != "serve":
        return text
    names = FOR_EXAMPLES.union(*(dict(_entries(requirements(other))) for other in SERVE_LOCKS))
    if sys.platform == "linux" and platform.libc_ver()[0] != "glibc":
        names.discard(
            "aiokafka"
        )  # It has no wheel for musl. The server names the extra when a target needs it.
    return "".join(entry for name, entry in _entries(text) if name in names)


def _entries(lock: str) -> list[tuple[str, str]]:
    return [(found[1], found[0]) for found in re.finditer(r"(?m)^([\w.-]+)==.*\n(?: .*\n)*", lock)]


def empty(folder: Path) -> None:
    """Make an empty folder, whatever an interrupted set-up left there; one that exists stays, as it may be a mount."""
    folder.mkdir(exist_ok=True)
    (folder / STAMP).unlink(missing_ok=True)  # before half of the rest can be gone
    for entry in folder.iterdir():
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()


def is_made(folder: Path, profile: str, interpreter: str | None) -> bool:
    """Tell whether an environment is what the checkout asks for, and built on the interpreter, if one is given."""
    python = folder / "bin" / "python"
    if interpreter and os.path.realpath(python) != os.path.realpath(interpreter):
        return False
    try:
        stamp = (folder / STAMP).read_text(encoding="ascii")
    except FileNotFoundError:
        return False
    enough = (profile, "dev") if profile == "serve" else (profile,)
    return os.access(python, os.X_OK) and any(stamp == digest(folder, one) for one in enough)


def digest(folder: Path, profile: str) -> str:
    """Return the digest of all that an environment is made of: locks, metadata, machine and interpreter."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    machine = [sysconfig.get_platform(), platform.libc_ver()[0]]
    interpreter = os.path.realpath(folder / "bin" / "python")
    seen = hashlib.sha256(json.dumps([machine, interpreter, project]).encode())
    seen.update(requirements(profile).encode() + Path(__file__).read_bytes())
    return seen.hexdigest()


def choose_python() -> str:
    """Return the interpreter for an environment.

    The first choice is the version in `.python-version`, for which every locked library has a wheel. Without it, the choice is
    this interpreter, or the distribution's where that is built better: the same requests cost a tenth to a quarter less with an
    optimised build, which pyenv's are not by default.
    """
    if preferred := preferred_python():
        return preferred
    if is_optimised(sysconfig.get_config_var("CONFIG_ARGS") or "", sys.base_prefix):
        return sys.executable
    suits = "import sys; sys.exit(sys.base_prefix != '/usr' or sys.version_info < (3, 11))"
    try:
        command = [OF_DISTRIBUTION, "-I", "-c", suits]
        is_better = subprocess.run(command, capture_output=True, check=False).returncode == 0
    except OSError:
        is_better = False
    return OF_DISTRIBUTION if is_better else sys.executable


def preferred_python() -> str | None:
    """Return the interpreter of the version in `.python-version`, or None if PATH has none that runs."""
    version = (ROOT / ".python-version").read_text(encoding="utf-8-sig").strip()
    command = [f"python{version}", "-I", "-c", "import sys; print(sys.executable)"]
    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return None  # pyenv has a command for each installed version, but only those of the selected versions run.
    return os.fsdecode(done.stdout).strip()


def is_optimised(build_options: str, base_prefix: str) -> bool:
    """Tell whether an interpreter is built with its profile: it says so, or is a distribution's, which all are."""
    return "--enable-optimizations" in build_options or base_prefix == "/usr"


@contextmanager
def _alone() -> Iterator[None]:
    """Wait until no other set-up of this checkout runs."""
    folder = os.open(ROOT, os.O_RDONLY)
    try:
        try:
            fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say("waiting for another setup of this checkout to finish")
            fcntl.flock(folder, fcntl.LOCK_EX)
        except OSError:
            pass  # a file system of a network may have no locks for folders
        yield
    finally:
        os.close(folder)
