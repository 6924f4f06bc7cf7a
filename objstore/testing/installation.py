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
_COMMAND: Final = "objstore-node"
_LIBRARIES: Final = (
    *("aiofiles", "apsw", "click", "cryptography", "httptools", "msgspec"),
    *("prometheus_client", "structlog", "uvicorn", "xxhash", "zlib_ng"),
)
"""Dependencies without which no server starts."""
_PYTHONS: Final = ("bin/python", "Scripts/python.exe", "python.exe", "python", "python3")
"""Where an environment, or the directory of its commands, has the interpreter."""
_INTERPRETER: Final = re.compile(
    rb'\A#!\s*(/\S*python[\d.]*)\s|([A-Za-z]:\\[^\0\r\n"<>|*?:]*python[\d.]*\.exe)'
)
"""The interpreter of a command: in the first line of a script, or inside a Windows launcher."""
_SCRIPT_BYTES_MAX: Final = 4 * 1024 * 1024
_PROBE: Final = """
import sys
sys.path[:] = filter(None, sys.path)
import json, objstore
from importlib.util import find_spec
missing = [name for name in sys.argv[1:] if not find_spec(name)]
print(json.dumps([sys.executable, objstore.__path__[0], objstore.__version__, missing]))
"""
_RUN_S: Final = 300.0
_NOT_FOR_SERVERS: Final = (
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

_defaults: list[str] = []


@dataclass(frozen=True)
class Installation:
    """A Python interpreter that has the server's dependencies, and the directory of the package objstore."""

    python: str
    package: Path
    is_own: bool = False

    def environment(self) -> dict[str, str]:
        """Return the variables of this process that a server inherits. Another environment never gets PYTHONPATH."""
        kept = (*_PYTHON_SETTINGS, "PYTHONPATH") if self.is_own else _PYTHON_SETTINGS
        return {
            name: value
            for name, value in os.environ.items()
            if name in kept or not name.startswith(_NOT_FOR_SERVERS)
        }

    def describe_setup(self, path: Path | str) -> dict[str, Any]:
        """Let the server's code load a setup file. Raises `ValueError` if the file is invalid."""
        if self.is_own:  # This saves the start of a process.
            from objstore.testing.process.setup_file import describe  # noqa: PLC0415 - it needs the server's dependencies

            described = describe(str(path))
        else:
            try:
                described = self._run("-P", "-m", "objstore.testing.process.setup_file", str(path))
            except _Unusable as error:
                raise ServerFailed(f"{self.python} cannot load {path}: {error}") from None
        if "error" in described:
            raise ValueError(described["error"])
        return described

    def _run(self, *arguments: str) -> Any:
        """Return the JSON in the last line of the interpreter's output."""
        try:
            done = subprocess.run(  # noqa: S603 - the installation that the user has chosen
                [self.python, *arguments],
                env=self.environment(),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_RUN_S,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise _Unusable(str(error)) from None
        try:
            return json.loads(done.stdout.splitlines()[-1])
        except (ValueError, IndexError):
            said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise _Unusable(said or f"it exited with code {done.returncode}") from None


class _Unusable(Exception):
    """An installation cannot run the server. The message says why."""


_OWN: Final = Installation(sys.executable, Path(__file__).parents[1], is_own=True)


@contextmanager
def default_installation(place: str) -> Iterator[None]:
    """Use this installation during the block, unless an argument or the variable names another."""
    _defaults.append(place)
    try:
        yield
    finally:
        _defaults.pop()


def find_installation(place: Path | str | None = None) -> Installation:
    """Return the chosen installation, else this one if it is complete, else the first usable one on PATH. Raises `ServerFailed`.

    `place` is an environment's directory, its interpreter or its `objstore-node`. A bare name is also searched on PATH.
    """
    place = str(place or os.environ.get(VARIABLE) or "".join(_defaults[-1:]))
    if not place and not _own_lack():
        return _OWN
    path = Path(os.path.expanduser(place))  # noqa: PTH111 - it does not raise
    for candidate in (path, Path(f"{path}.exe")) if place else ():
        if candidate.exists():
            place = str(candidate.absolute())
            break
    return _search(place, tuple(os.get_exec_path()))


@cache
def _search(place: str, folders: tuple[str, ...]) -> Installation:
    """Try every match in the folders, because the first may be that of an installation without dependencies."""
    matches = (shutil.which(place or _COMMAND, path=folder) for folder in folders if folder)
    found = [Path(one) for one in dict.fromkeys(matches) if one]
    if place:
        found = found or [Path(place)]
        problem = "the chosen installation of objstore cannot run the test server"
    else:
        problem = f"this environment {_own_lack()}, and PATH has no usable {_COMMAND}"
    causes = ""
    for path in found:
        try:
            return _probed(path.absolute())
        except _Unusable as error:
            causes += f"\n  {path}: {error}"
    raise ServerFailed(f"{problem}{causes and ':'}{causes}\n{_NEXT_STEP}")


@cache
def _own_lack() -> str:
    return _lack(_OWN.package, [one for one in _LIBRARIES if not _is_importable(one)])


def _is_importable(name: str) -> bool:
    return sys.modules.get(name) is not None or find_spec(name) is not None


def _lack(package: Path, missing: list[str]) -> str:
    if not (package / "server").is_dir():
        return "has only the test kit"
    return f"lacks the server's dependencies, such as {missing[0]}" if missing else ""


def _probed(path: Path) -> Installation:
    asked = Installation(str(_interpreter_of(path)), Path())
    python, folder, version, missing = asked._run("-c", _PROBE, *_LIBRARIES)  # noqa: SLF001 - this module's class
    package = Path(folder)
    if version != __version__:
        raise _Unusable(f"it has objstore {version}, but this test kit is {__version__}")
    if not (package / "testing" / Path(__file__).name).exists():
        raise _Unusable(f"it has an earlier build of objstore {version} than this test kit")
    if lack := _lack(package, missing):
        raise _Unusable(f"it {lack}")
    return Installation(python, package)


def _interpreter_of(path: Path) -> Path:
    if not path.exists():
        raise _Unusable("it does not exist")
    if path.is_dir():
        candidates = [path / name for name in _PYTHONS]
    elif path.name.lower().startswith("python"):
        return path  # not resolved: the link in a virtual environment leads out of it
    else:
        script = path.resolve()
        candidates = [*_named_in(script), *(script.parent / name for name in _PYTHONS)]
    if found := next(filter(Path.is_file, candidates), None):
        return found
    raise _Unusable("its Python interpreter was not found")


def _named_in(script: Path) -> list[Path]:
    try:
        with script.open("rb") as file:
            found = _INTERPRETER.findall(file.read(_SCRIPT_BYTES_MAX))
    except OSError as error:
        raise _Unusable(f"it cannot be read: {error.strerror}") from None
    return [Path(b"".join(groups).decode(errors="replace")) for groups in found]
