"""Runs uv, which makes the environments. It is taken from PATH or `.tools/`, or installed there with whatever pip there is.

pip comes with the interpreter, from its ensurepip (which Debian packs as `python3-venv`), or, where there is neither, as a
wheel with a pinned SHA-256 from the package index that this machine has set.
"""

from __future__ import annotations

import base64
import hashlib
import html
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import urllib.parse
import urllib.request
from pathlib import Path

import package_sources
from refusals import SetupError, administrator, cause_of, explain, say

ROOT = Path(__file__).resolve().parent.parent
TOOLS = ROOT / ".tools"
LOCK = ROOT / "requirements" / "setup.lock"
UV_MIN = (0, 8)  # the oldest that the set-up was tried with
PIP_WHEEL = "pip-26.3.1-py3-none-any.whl"
PIP_SHA256 = "5a08f47025d7d2502ca1434017098ba9ad26ab253cbfde8065aa4accc0d22afb"
FETCH_S = 120


class Uv:
    """The program with this machine's package sources, and without other people's settings."""

    def __init__(self) -> None:
        self._pip_settings = package_sources.pip_settings()
        self._program = self._find()
        self._environment = package_sources.uv_environment(self._pip_settings)
        self._environment["UV_CACHE_DIR"] = str(cache_folder())
        settings = package_sources.uv_settings(self._pip_settings)
        self._settings = "".join(
            f"{name} = {package_sources.as_toml(value)}\n" for name, value in settings.items()
        )

    def run(self, what: str, *arguments: str | Path) -> None:
        """Run uv in the checkout; `what` names the result in the refusal."""
        _check(what, self.call(*arguments))

    def call(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """Run uv in the checkout, and return its exit code and output."""
        TOOLS.mkdir(exist_ok=True)
        # Not in the environment: only so do all of uv's settings of an index arrive. It may hold passwords and lives briefly.
        with tempfile.NamedTemporaryFile("w", encoding="utf-8", dir=TOOLS, suffix=".toml") as file:
            file.write(self._settings)
            file.flush()
            command = [self._program, "--config-file", file.name, *map(str, arguments)]
            return _run(command, self._environment)

    def _find(self) -> str:
        ours = str(TOOLS / "bin" / "uv")
        for found in (shutil.which("uv"), ours):
            if found and version_of(found) >= UV_MIN:
                return found
        TOOLS.mkdir(exist_ok=True)
        environment = package_sources.pip_environment(self._pip_settings)
        # In the checkout: elsewhere programs may not be allowed to run.
        with tempfile.TemporaryDirectory(dir=TOOLS) as folder:
            options = (
                "--quiet --disable-pip-version-check --no-input --no-cache-dir --no-deps --upgrade"
            )
            source = ["--only-binary", ":all:", "--require-hashes", "--requirement", str(LOCK)]
            pip = find_pip(Path(folder), self._pip_settings, environment)
            say("installing uv into .tools/")
            command = [*pip, "install", *options.split(), *source, "--target", str(TOOLS)]
            _check("uv cannot be installed", _run(command, environment))
        if version_of(ours) < UV_MIN:
            raise SetupError(
                "the uv from the package index does not run on this machine: install uv on PATH"
            )
        return ours


def version_of(program: str) -> tuple[int, ...]:
    """Return the version of a uv; one that does not start has none."""
    try:
        told = subprocess.run([program, "--version"], capture_output=True, text=True, check=False)
    except OSError:
        return ()
    found = re.match(r"uv (\d+)\.(\d+)", told.stdout)
    return tuple(map(int, found.groups())) if found else ()


def cache_folder() -> Path:
    """Return uv's usual cache, or one in the checkout where that cannot be written."""
    caches = os.environ.get("XDG_CACHE_HOME") or package_sources.home() / ".cache"
    usual = Path(os.environ.get("UV_CACHE_DIR") or Path(caches, "uv"))
    try:
        usual.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=usual):
            return usual
    except OSError:
        return TOOLS / "cache"


def find_pip(folder: Path, settings: dict[str, str], environment: dict[str, str]) -> list[str]:
    """Return a command that is pip; `folder` is for one that has to be unpacked or fetched."""
    if _works([sys.executable, "-m", "pip", "--version"], environment):
        return [sys.executable, "-m", "pip"]
    if _works([sys.executable, "-m", "venv", str(folder / "venv")], environment):
        return [str(folder / "venv" / "bin" / "python"), "-m", "pip"]
    if "index-url" not in settings:
        raise SetupError(
            "this Python has neither venv nor pip, and there is no uv: "
            + administrator("apt install python3-venv")
        )
    wheel = folder / PIP_WHEEL
    wheel.write_bytes(fetch_pip(settings))
    return [sys.executable, str(wheel / "pip")]


def fetch_pip(settings: dict[str, str]) -> bytes:
    """Fetch the pinned wheel of pip from the index of the settings."""
    user, _, address = settings["index-url"].rpartition("@")
    scheme, _, credentials = user.partition("://")
    page = f"{scheme}://{address}" if credentials else address
    page = page.rstrip("/") + "/pip/"
    headers = {"Accept": "text/html"}
    if credentials:
        encoded = base64.b64encode(urllib.parse.unquote(credentials).encode())
        headers["Authorization"] = f"Basic {encoded.decode()}"
    context = ssl.create_default_context(cafile=settings.get("cert"))

    def fetch(url: str) -> bytes:
        request = urllib.request.Request(url, headers=headers)
        with urllib.request.urlopen(request, timeout=FETCH_S, context=context) as answer:
            return answer.read()

    try:
        links = re.findall(r'href="([^"#]+)', fetch(page).decode("utf-8", "replace"))
        found = next((link for link in links if link.endswith("/" + PIP_WHEEL)), PIP_WHEEL)
        content = fetch(urllib.parse.urljoin(page, html.unescape(found)))
    except OSError as error:
        raise explain("pip cannot be fetched", str(error)) from error
    if hashlib.sha256(content).hexdigest() != PIP_SHA256:
        raise SetupError(
            f"{PIP_WHEEL} from the package index does not match its pinned hash and was not used"
        )
    return content


def _works(command: list[str], environment: dict[str, str]) -> bool:
    return (
        subprocess.run(command, env=environment, capture_output=True, check=False).returncode == 0
    )


def _run(command: list[str], environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, check=False, errors="replace"
    )


def _check(what: str, done: subprocess.CompletedProcess[str]) -> None:
    if done.returncode != 0:
        raise explain(what, cause_of(done.stderr))
