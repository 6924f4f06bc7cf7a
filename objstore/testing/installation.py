"""The installation of objstore that runs a test server: this one, or one in another environment.

A project whose pinned libraries conflict with the server's installs only the kit, which needs none of them.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from objstore import __version__
from objstore.testing.endpoint import ServerFailed

__all__ = ["VARIABLE", "Installation", "default_installation", "find_installation"]

VARIABLE: Final = "OBJSTORE_INSTALLATION"
"""The environment variable that names the installation."""
_COMMAND: Final = "objstore-node"
_LIBRARIES: Final = (
    *("aiofiles", "apsw", "click", "cryptography", "httptools", "msgspec"),
    *("prometheus_client", "structlog", "uvicorn", "xxhash", "zlib_ng"),
)
"""Dependencies without which no server starts."""
_INTERPRETER_PATHS: Final = ("bin/python", "Scripts/python.exe", "python.exe", "python", "python3")
"""Where an environment, or the directory of its commands, has the interpreter."""
_INTERPRETER: Final = re.compile(
    rb'\A#!\s*(/\S*python[\d.]*)\s|([A-Za-z]:\\[^\0\r\n"<>|*?:]*python[\d.]*\.exe)'
)
"""The interpreter of a command: in the first line of a script, or inside a Windows launcher."""
_SCRIPT_BYTES_MAX: Final = 4 * 1024 * 1024
"""How much of a command is searched for its interpreter. This bounds the read if the command is a large binary."""
_PROBE_SCRIPT: Final = """
import sys
sys.path[:] = filter(None, sys.path)
import json, objstore
from importlib.util import find_spec
missing = [name for name in sys.argv[1:] if not find_spec(name)]
print(json.dumps([sys.executable, objstore.__path__[0], objstore.__version__, missing]))
"""
"""Prints an interpreter's path, the directory and version of its objstore, and which libraries in its arguments are missing.

It first removes the working directory from `sys.path`, so that the files of the user's project do not count.
"""
_RUN_TIMEOUT_S: Final = 300.0
"""The limit for a short script in another installation. It is long so that a busy machine fails no test."""
_NOT_INHERITED_PREFIXES: Final = (
    "OBJSTORE_",
    "COVERAGE_PROCESS_",
    "COV_CORE_",
    "NOTIFY_SOCKET",
    "WATCHDOG_",
    "PYTHON",
)
"""Prefixes of the variables that are meant for other processes."""
_PYTHON_SETTINGS: Final = (
    "PYTHONUSERBASE",
    "PYTHONNOUSERSITE",
    "PYTHONPYCACHEPREFIX",
    "PYTHONDONTWRITEBYTECODE",
)
"""The settings for Python that a server keeps. Others trace memory, debug or warn, and make it slow or verbose."""
_NEXT_STEP: Final = (
    f"Install objstore {__version__} with its dependencies in an environment of its own, for example with pipx or "
    f"`uv tool install`. If its {_COMMAND} is not on PATH, name that environment in {VARIABLE}, "
    "in the pytest option objstore_installation, or in S3Server(installation=...)."
)

_default_places: list[str] = []
"""The places of the active `default_installation` blocks, the innermost last."""


@dataclass(frozen=True)
class Installation:
    """A Python interpreter that has the server's dependencies, and the directory of the package objstore."""

    python: str
    package: Path
    is_own: bool = False
    """Whether this is the installation that runs the current process."""

    def environment(self) -> dict[str, str]:
        """Return the variables of this process that a server inherits. Another installation never gets PYTHONPATH."""
        always_inherited = set(_PYTHON_SETTINGS)
        if self.is_own:
            always_inherited.add("PYTHONPATH")
        return {
            name: value
            for name, value in os.environ.items()
            if name in always_inherited or not name.startswith(_NOT_INHERITED_PREFIXES)
        }

    def describe_setup(self, path: Path | str) -> dict[str, Any]:
        """Load a setup file with the server's code, and return the encoded `setup` and the `credentials` by user.

        Raises `ValueError` if the file is invalid, and `ServerFailed` if the installation cannot load it.
        """
        if self.is_own:  # This saves the start of a process.
            from objstore.testing.process.setup_file import describe  # noqa: PLC0415 - it needs the server's dependencies

            described = describe(str(path))
        else:
            try:
                described = self._run_for_json(
                    "-P", "-m", "objstore.testing.process.setup_file", str(path)
                )
            except _UnusableInstallation as error:
                raise ServerFailed(f"{self.python} cannot load {path}: {error}") from None
        if "error" in described:
            raise ValueError(described["error"])
        return described

    def _run_for_json(self, *arguments: str) -> Any:
        """Run this installation's interpreter with the arguments, and return the JSON value in the last line of its output.

        Raises `_UnusableInstallation` if there is none, with the last line of the error output as the reason.
        """
        try:
            process = subprocess.run(  # noqa: S603 - the installation that the user has chosen
                [self.python, *arguments],
                env=self.environment(),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_RUN_TIMEOUT_S,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise _UnusableInstallation(str(error)) from None
        try:
            return json.loads(process.stdout.splitlines()[-1])
        except (ValueError, IndexError):
            error_output = process.stderr.decode(errors="replace").strip()
            last_line = error_output.rpartition("\n")[2]
            reason = last_line or f"it exited with code {process.returncode}"
            raise _UnusableInstallation(reason) from None


class _UnusableInstallation(Exception):
    """An installation cannot run the server. The message says why."""


_THIS_INSTALLATION: Final = Installation(sys.executable, Path(__file__).parents[1], is_own=True)


@contextmanager
def default_installation(place: str) -> Iterator[None]:
    """Use the installation at `place` during the block, unless an argument or `OBJSTORE_INSTALLATION` names another."""
    _default_places.append(place)
    try:
        yield
    finally:
        _default_places.pop()


def find_installation(place: Path | str | None = None) -> Installation:
    """Return the installation that runs test servers. Raises `ServerFailed` if it is missing or unusable.

    The user chooses one with `place`, `OBJSTORE_INSTALLATION` or `default_installation`, in that order of precedence. A place is
    an environment's directory, its interpreter or its `objstore-node`. A bare name is also searched on PATH. Without a choice,
    the result is this installation if it is complete, and otherwise the first usable one on PATH.
    """
    chosen = _chosen_place(place)
    if not chosen and not _local_defect():
        return _THIS_INSTALLATION
    if chosen:
        chosen = _absolute_if_existing(chosen)
    return _search(chosen, tuple(os.get_exec_path()))


def _chosen_place(argument: Path | str | None) -> str:
    """Return the place of the installation that the user has chosen, or an empty string if there is no choice."""
    if argument:
        return str(argument)
    if from_environment := os.environ.get(VARIABLE):
        return from_environment
    if _default_places:
        return _default_places[-1]
    return ""


def _absolute_if_existing(place: str) -> str:
    """Return the absolute path of a place that exists, also with the suffix `.exe`. Return any other place unchanged."""
    path = Path(os.path.expanduser(place))  # noqa: PTH111 - `Path.expanduser` raises for an unknown user
    for candidate in (path, Path(f"{path}.exe")):
        if candidate.exists():
            return str(candidate.absolute())
    return place


@cache
def _search(place: str, folders: tuple[str, ...]) -> Installation:
    """Return the first usable installation that `place` names, or `objstore-node` if it is empty. `folders` are those of PATH.

    Every match is tried, because the first may belong to an installation without dependencies. Raises `ServerFailed` with the
    reason for each match that is unusable.
    """
    candidates = _find_commands(place or _COMMAND, folders)
    if place:
        if not candidates:  # The place is not a command, but it may be an environment's directory.
            candidates = [Path(place)]
        message = "the chosen installation of objstore cannot run the test server"
    else:
        message = f"this environment {_local_defect()}, and PATH has no usable {_COMMAND}"
    reasons = ""
    for path in candidates:
        try:
            return _probe(path.absolute())
        except _UnusableInstallation as error:
            reasons += f"\n  {path}: {error}"
    if reasons:
        message += f":{reasons}"
    raise ServerFailed(f"{message}\n{_NEXT_STEP}")


def _find_commands(name: str, folders: tuple[str, ...]) -> list[Path]:
    """Return every executable with this name in the folders, in their order and without duplicates."""
    matches: list[str] = []
    for folder in folders:
        if not folder:
            continue
        match = shutil.which(name, path=folder)
        if match and match not in matches:
            matches.append(match)
    return [Path(match) for match in matches]


@cache
def _local_defect() -> str:
    """Return why the installation of this process cannot run a server, or an empty string if it can."""
    missing_libraries = [name for name in _LIBRARIES if not _is_importable(name)]
    return _defect(_THIS_INSTALLATION.package, missing_libraries)


def _is_importable(name: str) -> bool:
    """Return whether a module is imported already or can be found. This does not import it."""
    return sys.modules.get(name) is not None or find_spec(name) is not None


def _defect(package: Path, missing_libraries: list[str]) -> str:
    """Return why an installation cannot run a server, as a phrase without a subject, or an empty string if it can."""
    if not (package / "server").is_dir():
        return "has only the test kit"
    if missing_libraries:
        return f"lacks the server's dependencies, such as {missing_libraries[0]}"
    return ""


def _probe(path: Path) -> Installation:
    """Run the interpreter of the installation at `path`, and return the installation if it can run this kit's servers.

    Raises `_UnusableInstallation` if it has another version or is incomplete.
    """
    # The directory of the package is unknown until the script reports it.
    candidate = Installation(python=str(_interpreter_of(path)), package=Path())
    report = candidate._run_for_json("-c", _PROBE_SCRIPT, *_LIBRARIES)  # noqa: SLF001 - this module's class
    python, package_folder, version, missing_libraries = report
    package = Path(package_folder)
    if version != __version__:
        raise _UnusableInstallation(
            f"it has objstore {version}, but this test kit is {__version__}"
        )
    # A build with the same version number but without this module cannot serve a kit in another environment.
    if not (package / "testing" / Path(__file__).name).exists():
        raise _UnusableInstallation(
            f"it has an earlier build of objstore {version} than this test kit"
        )
    if defect := _defect(package, missing_libraries):
        raise _UnusableInstallation(f"it {defect}")
    return Installation(python, package)


def _interpreter_of(path: Path) -> Path:
    """Return the Python interpreter for an environment's directory, an interpreter or an installed command.

    Raises `_UnusableInstallation` if there is none.
    """
    if not path.exists():
        raise _UnusableInstallation("it does not exist")
    if path.is_dir():
        candidates = [path / name for name in _INTERPRETER_PATHS]
    elif path.name.lower().startswith("python"):
        # It is not resolved, because the link in a virtual environment leads out of it.
        return path
    else:
        script = path.resolve()
        candidates = _interpreters_named_in(script)
        candidates += [script.parent / name for name in _INTERPRETER_PATHS]
    for candidate in candidates:
        if candidate.is_file():
            return candidate
    raise _UnusableInstallation("its Python interpreter was not found")


def _interpreters_named_in(script: Path) -> list[Path]:
    """Return the interpreter paths that an installed command contains: in its `#!` line, or inside a Windows launcher."""
    try:
        with script.open("rb") as file:
            content = file.read(_SCRIPT_BYTES_MAX)
    except OSError as error:
        raise _UnusableInstallation(f"it cannot be read: {error.strerror}") from None
    paths = []
    for unix_path, windows_path in _INTERPRETER.findall(content):
        path = unix_path or windows_path
        paths.append(Path(path.decode(errors="replace")))
    return paths
