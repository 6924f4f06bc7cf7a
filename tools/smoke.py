"""Installs the wheel of dist/ into environments of its own, serves with it and takes a tour of the server (`tools/tour.py`).

    python tools/smoke.py                            with the oldest and the newest Python that the package names
    python tools/smoke.py 3.12 /opt/bin/python3.14   with these

Each Python also runs a selection of the tests. Python 3.11 gets every dependency at its lower bound (`requirements/lowest.lock`).

What this catches: files missing from the wheel, a dependency that only the development environment has, an entry point
that does not start, an interpreter on which it works differently. A Python that the machine lacks is told, and the next older one
taken. Ends with 0, or says what failed and ends with 1.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from http import HTTPStatus
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tools"))
from uv_program import Uv  # noqa: E402 - found through the line above, as a script has no package

READY_S_MAX = 60.0
SELECTED_TESTS = (
    "e2e/test_backends.py::test_backend[multidrive-2]",
    "e2e/test_boto3_objects.py",
    "e2e/test_libraries.py",
    "e2e/test_throwaway.py",
    "e2e/test_tls_version.py",
    "http/test_console.py",
    "http/test_console_assets.py",
    "http/test_console_routing.py",
    "http/test_iceberg_catalog.py",
    "http/test_oidc_tokens.py",
    "http/test_web_identity.py",
    "unit/operating_system/machine",
    "unit/metadata/sqlite/test_checkpointer.py",
    "unit/model/checksums/test_digests.py",
    "unit/sqlite/test_ballast.py",
    "unit/sqlite/test_opening.py",
    "unit/testing/test_forks.py",
)
"""Together they use every dependency that a server imports, and the calls that differ between builds of Python."""


def main(arguments: list[str]) -> int:
    """Run the smoke test; return the exit code."""
    wheels = sorted((ROOT / "dist").glob("objstore-*.whl"))
    if len(wheels) != 1:
        print(
            f"smoke: expected one wheel in dist/, found {len(wheels)}: run `make build`",
            file=sys.stderr,
        )
        return 1
    if arguments:
        interpreters = [find_python(name) for name in arguments]
    else:
        names = named_versions()
        interpreters = [first_found(names), first_found(names[::-1])]
    for interpreter in dict.fromkeys(interpreters):
        if interpreter is None:
            return 1
        try_out(wheels[0], interpreter, has_oldest=version_of(interpreter) == named_versions()[0])
    return 0


def named_versions() -> list[str]:
    """Return the versions of Python that the package names, oldest first."""
    with (ROOT / "pyproject.toml").open("rb") as file:
        classifiers = tomllib.load(file)["project"]["classifiers"]
    found = (
        re.fullmatch(r"Programming Language :: Python :: (3\.\d+)", line) for line in classifiers
    )
    return [match[1] for match in found if match]


def version_of(interpreter: str) -> str:
    program = "import sys; print(*sys.version_info[:2], sep='.')"
    return subprocess.check_output([interpreter, "-c", program], text=True).strip()


def first_found(names: list[str]) -> str | None:
    """Return the interpreter of the first version that this machine has."""
    return next(filter(None, map(find_python, names)), None)


def find_python(name: str) -> str | None:
    """Return the interpreter of a version, or the one at a path; say so where there is none."""
    if name == "{}.{}".format(*sys.version_info):
        return sys.executable
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    places = [shutil.which(name), shutil.which(f"python{name}")]
    places += sorted(map(str, pyenv.glob(f"versions/{name}.*/bin/python{name}")))
    for place in filter(None, places):
        # A stand-in of pyenv is there for versions, too, that are not chosen.
        if subprocess.run([place, "-c", ""], capture_output=True, check=False).returncode == 0:
            return place
    print(f"smoke: no Python {name} on this machine: NOT tested with it")
    return None


def try_out(wheel: Path, interpreter: str, *, has_oldest: bool) -> None:
    """Install the wheel for an interpreter, and use it; with the oldest libraries that it takes, or with those of the lock."""
    folder = Path(tempfile.mkdtemp(prefix="objstore-smoke-"))
    try:
        install(wheel, folder / "venv", interpreter, has_oldest=has_oldest)
        seconds = serve_once(folder / "venv" / "bin" / "objstore-node")
        print(f"smoke: {wheel.name} serves, ready after {seconds:.2f} s", flush=True)
        # In a folder of its own: Python would take the checkout for the package.
        tour = [str(folder / "venv" / "bin" / "python"), str(ROOT / "tools" / "tour.py")]
        shutil.copytree(ROOT / "tests" / "kit", folder / "tests" / "kit")  # its clients
        # Each of its processes would compile everything anew where none may keep what it compiled.
        environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "PYTHONPATH": str(folder)}
        subprocess.run(tour, check=True, cwd=folder, env=environment)
        if not has_oldest:
            add_test_tools(folder / "venv")
        # Old libraries have deprecation warnings of their own.
        options = ["-q", "-Wignore", "-pno:cacheprovider", f"--basetemp={folder / 'tmp'}"]
        tests = [tour[0], "-m", "pytest", *options, *(f"tests/{name}" for name in SELECTED_TESTS)]
        subprocess.run(tests, check=True, cwd=ROOT, env=environment | {"PYTHONPATH": ""})
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def install(wheel: Path, folder: Path, interpreter: str, *, has_oldest: bool) -> None:
    """Make a clean environment from the wheel, with run.lock or lowest.lock."""
    uv, failed = Uv(), "the wheel cannot be installed"
    python = ["--python", folder / "bin" / "python"]
    uv.run(failed, "venv", "--python", interpreter, folder)
    lock = ROOT / "requirements" / ("lowest.lock" if has_oldest else "run.lock")
    uv.run(failed, "pip", "sync", "--require-hashes", *python, lock)
    uv.run(failed, "pip", "install", "--no-deps", *python, wheel)


def add_test_tools(folder: Path) -> None:
    """Install what the selected tests need, in the versions of dev.lock."""
    tools, lock = ROOT / "requirements" / "lowest.in", ROOT / "requirements" / "dev.lock"
    options = ["--python", folder / "bin" / "python", "-r", tools, "--constraint", lock]
    Uv().run("the test tools cannot be installed", "pip", "install", *options)


def serve_once(program: Path) -> float:
    """Start the server, wait until it says that it is ready, stop it; return the seconds to readiness."""
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("OBJSTORE_")
    }
    command = [str(program), "serve", "--dev", "--address", "127.0.0.1:0"]
    command += ["--console-address", "127.0.0.1:0"]
    started = time.monotonic()
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, cwd="/", env=environment
    ) as server:
        try:
            url, console = _address(server, "S3 endpoint"), _address(server, "Console")
            seconds = time.monotonic() - started
            # The server still compiles its deferred modules, while CI runs other steps beside it.
            check = [str(program), "healthcheck", "--url", url, "--timeout", "60s"]
            subprocess.run(check, check=True, env=environment)
            _see_console(console)
        finally:
            server.terminate()
        if server.wait(timeout=READY_S_MAX) != 0:
            raise SystemExit(f"smoke: the server ended with exit code {server.returncode}")
    return seconds


def _see_console(url: str) -> None:
    """Fetch the page of the web console and all that it names: it comes out of the wheel, and nothing was built for it."""
    with urlopen(url, timeout=READY_S_MAX) as page:
        named = re.findall(r'(?:src|href)="([^"]+)"', page.read().decode())
    modules = [name for name in named if name.endswith(".js")]
    if not modules:
        raise SystemExit("smoke: the web console has no page")
    for name in [*named, f"{modules[0].rpartition('/')[0]}/texts/en.json"]:
        with urlopen(f"{url}/{name}", timeout=READY_S_MAX):
            pass
    try:
        urlopen(Request(url, headers={"Host": "pages.example"}), timeout=READY_S_MAX).close()
    except HTTPError as refusal:
        if refusal.code == HTTPStatus.MISDIRECTED_REQUEST:
            return
    raise SystemExit("smoke: with --dev any page on the web could sign in")


def _address(server: subprocess.Popen[str], what: str) -> str:
    """Return an address that the server tells; they come in the order of the banner."""
    for line in server.stdout or ():
        if found := re.search(rf"{what}\s+(\S+)", line):
            return found[1]
    raise SystemExit("smoke: the server ended before it was ready")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
