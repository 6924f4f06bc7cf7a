"""A temporary local server for the benchmark, started with the normal command on a directory that is removed afterwards."""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from objstore.health.readiness_probe import ask_readiness
from objstore.model.startup import StartupError
from objstore.operating_system import machine

__all__ = ["LocalServer", "free_port", "own_server", "serving"]

_READY_DEADLINE_S: Final = 60.0
_STOP_DEADLINE_S: Final = 30.0
_POLL_S: Final = 0.02
"""The pause between two readiness checks, which is also the resolution of `ready_after_s`."""
_TAIL_CHARS: Final = 1_500
"""How much of the end of the server's log an error shows."""


class LocalServer(NamedTuple):
    """The endpoint, credentials and process of a server that the benchmark started."""

    endpoint: str
    access_key: str
    secret_key: str
    data: Path
    pid: int
    ready_after_s: float
    """Time from the start of the process to its first successful readiness check."""


@contextlib.contextmanager
def own_server(
    directory: Path | None, *, keep: bool = False, arguments: tuple[str, ...] = ()
) -> Iterator[LocalServer]:
    """Run a server in a new subdirectory of `directory`, and delete that afterwards unless `keep` is set.

    The server uses the default settings plus `arguments`, and ignores settings in the environment. Raises `StartupError`.
    """
    try:
        data = Path(tempfile.mkdtemp(prefix="objstore-bench-", dir=directory))
    except OSError as error:
        raise StartupError(
            f"cannot create a directory in {directory}: {error.strerror}",
            next_step="pass a writable directory with --data",
        ) from error
    try:
        with serving(data, arguments) as server:
            yield server
    finally:
        if not keep:
            shutil.rmtree(data, ignore_errors=True)


@contextlib.contextmanager
def serving(data: Path, arguments: tuple[str, ...] = ()) -> Iterator[LocalServer]:
    """Run a server on `data`, which is not deleted and can be used again. Raises `StartupError`."""
    port = free_port()
    access_key = "objstore-bench"
    secret_key = secrets.token_hex(16)
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("OBJSTORE_")
    }
    environment |= {"OBJSTORE_ROOT_ACCESS_KEY": access_key, "OBJSTORE_ROOT_SECRET_KEY": secret_key}
    command = [sys.executable, "-P", "-m", "objstore.cli.main", "serve", str(data / "drive")]
    command += ["--address", f"127.0.0.1:{port}", "--console-address", "", *arguments]
    log_path = data / "server.log"
    with log_path.open("wb") as log:
        began_s = time.monotonic()
        process = subprocess.Popen(  # noqa: S603 - our own binary
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        endpoint = f"http://127.0.0.1:{port}"
        _wait_ready(process, endpoint, log_path)
        ready_after_s = time.monotonic() - began_s
        yield LocalServer(
            endpoint=endpoint,
            access_key=access_key,
            secret_key=secret_key,
            data=data,
            pid=process.pid,
            ready_after_s=ready_after_s,
        )
    finally:
        _stop(process)


def _wait_ready(process: subprocess.Popen[bytes], endpoint: str, log_path: Path) -> None:
    """Poll the server until it is ready. Raises `StartupError` if it exits or takes too long."""
    deadline_s = time.monotonic() + _READY_DEADLINE_S
    while time.monotonic() < deadline_s:
        if process.poll() is not None:
            tail = log_path.read_text(errors="replace")[-_TAIL_CHARS:]
            raise StartupError(
                f"the temporary server exited with code {process.returncode}:\n{tail}"
            )
        is_ready, _ = ask_readiness(endpoint, timeout_s=1.0)
        if is_ready:
            return
        time.sleep(_POLL_S)
    raise StartupError(f"the temporary server was not ready after {_READY_DEADLINE_S:.0f} s")


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Ask the server to shut down, and kill its process group if that takes too long."""
    if process.poll() is None:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(_STOP_DEADLINE_S)
        except subprocess.TimeoutExpired:
            machine.kill_group(process.pid)
            process.wait()


def free_port() -> int:
    """Return a loopback port that is unused at this moment. Nothing reserves it."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port
