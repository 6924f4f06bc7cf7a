"""A real etcd server for tests, on free loopback ports with a data directory. It can be stopped, killed, paused and restarted.

The binary is the one that `OBJSTORE_ETCD` names, or the one on PATH, or the one that `tools/etcd.py` puts in the checkout's
`.tools/`.
"""

from __future__ import annotations

import os
import shutil
import signal
import ssl
import subprocess
from collections.abc import Sequence
from functools import cache
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from objstore.etcd.client.versions import check_server_version
from objstore.model.errors import ControlStoreUnfit, check
from objstore.testing.ports import free_port
from tests.kit.machines.signals import pause
from tests.kit.waiting import wait_until

__all__ = ["ONE_THREAD", "EtcdProcess", "find_etcd"]

START_S: Final = 300.0
STOP_S: Final = 300.0
_POLL_S: Final = 0.02
_HEALTH_S: Final = 10.0
_ALONE: Final = ("--heartbeat-interval=100", "--election-timeout=500")
"""A single member first waits for an election with itself. Shorter intervals would double its CPU time while it is idle."""
ONE_THREAD: Final = {"GOMAXPROCS": "1"}
"""The environment of etcd in tests. With more threads, the Go scheduler uses a third more CPU time for the same light load."""
_CHECKOUT: Final = Path(__file__).resolve().parents[3]


def find_etcd() -> Path | None:
    """Return a program of a version that may be used, or None where this machine has none."""
    named = os.environ.get("OBJSTORE_ETCD")
    if named:
        return Path(named)
    found = [shutil.which("etcd"), str(_CHECKOUT / ".tools" / "bin" / "etcd")]
    installed = (each for each in found if each and Path(each).exists())
    return next(map(Path, filter(_is_fit, installed)), None)


@cache
def _is_fit(program: str) -> bool:
    """Tell whether this is an etcd that the store does not refuse."""
    try:
        told = subprocess.run(
            [program, "--version"], capture_output=True, text=True, timeout=START_S, check=True
        )
        check_server_version(told.stdout.split()[2], endpoint=program)
    except (OSError, subprocess.SubprocessError, IndexError, ControlStoreUnfit):
        return False
    return True


class EtcdProcess:
    """One member; a context manager that starts it and ends it. Its address stays the same over restarts."""

    def __init__(
        self,
        program: Path,
        directory: Path,
        *,
        options: Sequence[str] = (),
        scheme: str = "http",
        peers: dict[str, int] | None = None,
        name: str = "m0",
    ) -> None:
        self.port = free_port()
        self.url = f"{scheme}://127.0.0.1:{self.port}"
        self._program = program
        self._directory = directory
        self._options = list(options)
        self._name = name
        self._peers = peers or {name: free_port()}
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        self.await_ready()
        return self

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        if self._process is not None:
            self.kill()

    def start(self) -> None:
        """Start the process; see `await_ready`. It ends with the thread that calls this, whatever ends that."""
        check(self._process is None, "the server runs already")
        members = {name: f"http://127.0.0.1:{port}" for name, port in self._peers.items()}
        own = members[self._name]
        self._directory.mkdir(parents=True, exist_ok=True)
        arguments = [
            f"--name={self._name}",
            f"--data-dir={self._directory / 'data'}",
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={own}",
            f"--initial-advertise-peer-urls={own}",
            f"--initial-cluster={','.join(f'{name}={url}' for name, url in members.items())}",
            *(_ALONE if len(members) == 1 else ()),
            *self._options,
        ]
        command = [*_dying_with_us(), str(self._program), *arguments]
        with (self._directory / "etcd.log").open("ab") as log:
            self._process = subprocess.Popen(
                command,
                env=os.environ | ONE_THREAD,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def await_ready(self) -> None:
        """Wait until the server serves; raise `InvariantError` with the end of its log if it does not."""
        process, log = self._running(), (self._directory / "etcd.log").read_text
        wait_until(lambda: process.poll() is not None or self._is_healthy(), log, every_s=_POLL_S)
        check(process.poll() is None, f"etcd did not start: {log()[-2000:]}")

    def _is_healthy(self) -> bool:
        if self.url.startswith("https:"):
            context = ssl.create_default_context()
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection: HTTPConnection = HTTPSConnection(
                "127.0.0.1", self.port, timeout=_HEALTH_S, context=context
            )
        else:
            connection = HTTPConnection("127.0.0.1", self.port, timeout=_HEALTH_S)
        try:
            connection.request("GET", "/health")
            return connection.getresponse().status == HTTPStatus.OK
        except (OSError, HTTPException):
            return False
        finally:
            connection.close()

    def stop(self) -> None:
        """End the process in its orderly way."""
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        """End the process at once."""
        self._end(signal.SIGKILL)

    def pause(self) -> None:
        """Let the process hang: its connections stay, nothing is answered."""
        pause(self._running().pid)

    def resume(self) -> None:
        """Let a paused process go on."""
        self._running().send_signal(signal.SIGCONT)

    def _end(self, number: signal.Signals) -> None:
        process = self._running()
        process.send_signal(number)
        process.wait(STOP_S)
        self._process = None

    def _running(self) -> subprocess.Popen[bytes]:
        check(self._process is not None, "the server does not run")
        process = self._process
        if process is None:  # for the type checker; check() raised
            raise AssertionError
        return process


def _dying_with_us() -> list[str]:
    """Return what lets the kernel end a program when its starter is killed, and so cannot end it."""
    setpriv = shutil.which("setpriv")
    return [setpriv, "--pdeathsig", "KILL", "--"] if setpriv else []
