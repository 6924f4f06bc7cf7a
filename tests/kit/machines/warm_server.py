"""Fork server for test servers: they start in a tenth of the time by forking from a process that has already done the imports.

    with WarmServer([directory], buckets=["bucket"]) as server:   # same arguments and behavior as S3Server
        ...
        server.kill()                                         # a real SIGKILL of a real process
        server.start()

`python -m objstore.cli.main serve` spends half a second on imports. The first server of a test run therefore starts a fork server
(`Mould`), which has a single thread and no open files. Each server is a fork of it, with its own process, session, command line,
environment and log, and runs the product's code from the entry point on. It cannot test interpreter startup: signals during
imports, Python options, `--help`.

`tuned` overrides product constants for one server, by module and name, so that tests can use smaller sizes and shorter waits.
`QUICK` is a preset for tests that check behavior rather than scale.

    WarmServer([directory], tuned=QUICK | {"objstore.drives.monitor.RETRY_TIMEOUT_S": 1.0})

Tests that run as root can run a server as another user: `user=65534`. `preload` names a library to load before the C library;
such servers use a separate fork server.

The fork server exits with the test run and kills any servers that are still running.
"""

from __future__ import annotations

import atexit
import ctypes
import importlib
import json
import os
import pkgutil
import select
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any, NoReturn, Self, cast

from objstore.testing.server import S3Server, ServerFailed
from tests.kit.clients.processes import ONE_PROCESS

__all__ = ["QUICK", "SMALL", "WarmServer", "tune"]

MESSAGE_BYTES = 65_536
START_S = 300.0
PR_SET_PDEATHSIG, PR_SET_DUMPABLE = 1, 4  # prctl(2)
LIBRARY = ctypes.CDLL(None)
ROOT = Path(__file__).resolve().parents[3]
IMPORTED = (
    "objstore.server.node",
    "objstore.observability.logs",
    "objstore.cli.main",
    "objstore.server.serve",
    "objstore.config.validation",
    "objstore.config.sources",
    "objstore.server.backends.multidrive",
    "objstore.server.backends.single",
    "objstore.server.process.terminal",
    "objstore.server.workers.group",
    "encodings.idna",
    "prometheus_client.core",
    "uvicorn.lifespan.off",
)
"""What `serve` imports when it runs, and what those do."""


PARTITIONS = 8
QUICK = {
    "objstore.metadata.replicas.leader_assignments.PARTITIONS_COUNT": PARTITIONS,
    "objstore.metadata.partitioning.PARTITIONS_COUNT": PARTITIONS,
    "objstore.server.gateway.services.CLUSTER_SPREAD": PARTITIONS,
    "objstore.drives.local_catalog.METADATA_PARTITIONS": PARTITIONS,
    "objstore.cluster.ring_builder.METADATA_PARTITIONS": PARTITIONS,
    "objstore.jobs.rebalance.PARTITIONS_COUNT": PARTITIONS,
    "objstore.jobs.rebuild.PARTITIONS_COUNT": PARTITIONS,
    "objstore.jobs.sweep.PARTITIONS_COUNT": PARTITIONS,
    "objstore.replication.data_rings.DATA_PARTITIONS": 64,
    "objstore.drives.monitor.LOOK_EVERY_S": 0.05,
    "objstore.jobs.rebuild._IDLE_S": 0.1,
}
"""A small catalogue, and drives that are looked at often. A store that was made so must be opened so."""


FOLDERS = 4
SMALL = QUICK | {
    "objstore.storage.format.DIRECTORIES_COUNT": FOLDERS,
    "objstore.storage.layout._FAN_OUT": [f"{number:02x}" for number in range(FOLDERS)],
    "objstore.jobs.sweep.DIRECTORIES_COUNT": FOLDERS,
    "objstore.jobs.sweep_plan.DIRECTORIES_COUNT": FOLDERS,
}
"""The same with few folders, for tests that make many stores. Whoever looks into the files has to know it, too."""


TUNED_WORKER = "tests.kit.machines.tuned_worker"
TUNED = "TUNED_CONSTANTS"
"""Variable of the environment in which workers find them."""


def tune(constants: Mapping[str, Any]) -> None:
    """Change constants in this process, for good."""
    for path, value in constants.items():
        name, _, constant = path.rpartition(".")
        scope = pkgutil.resolve_name(name)
        if not hasattr(scope, constant):
            raise AttributeError(path)
        setattr(scope, constant, value)


class WarmServer(S3Server):
    """See the module's text."""

    def __init__(
        self,
        *arguments: Any,
        tuned: Mapping[str, Any] | None = None,
        user: int | None = None,
        preload: Path | None = None,
        **more: Any,
    ) -> None:
        super().__init__(*arguments, **more)
        self._tuned = dict(tuned or {})
        self._user = user
        self._preload = preload

    def start(self) -> Self:
        """Start the process and wait until it is ready; one that runs already is left as it is. Raises `ServerFailed`."""
        if not self.has_ended:
            return self
        self._forget()
        directories = [str(directory) for directory in self.directories]
        address = f"127.0.0.1:{self.port}"
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as news:
            news.bind("")  # the kernel finds a name
            name = news.getsockname().decode().replace("\0", "@")
            self.log_path.touch()
            process = _mould(self._preload).fork(
                arguments=["serve", *directories, "--address", address, *self._options()],
                environment=ONE_PROCESS | self._full_environment() | {"NOTIFY_SOCKET": name},
                log=str(self.log_path),
                tuned=self._tuned,
                user=self._user,
                folder=str(Path.cwd()),
            )
            self._process = cast("subprocess.Popen[bytes]", process)
            self._wait_until_told(news, process)
        return self

    def _wait_until_told(self, news: socket.socket, process: WarmProcess) -> None:
        """Wait until it says that it is ready, as to systemd, or until its end."""
        while True:
            waited: list[socket.socket | int] = [news, process.fd]
            told, _, _ = select.select(waited, [], [], START_S)
            if news in told:
                if b"READY=1" in news.recv(MESSAGE_BYTES):
                    return
                continue
            why = f"was not ready after {START_S} s"
            if told:
                why = f"ended with {process.wait()}"
            self.kill()
            raise ServerFailed(f"server {why}\n{self.log_tail()}")


class WarmProcess:
    """A forked server, with what `subprocess.Popen` offers of it."""

    def __init__(self, mould: Mould, pid: int) -> None:
        self.pid = pid
        self.fd = os.pidfd_open(pid)
        self.returncode: int | None = None
        self._mould = mould

    def poll(self) -> int | None:
        """Return how it ended; None while it runs."""
        return self._ended(0)

    def wait(self, timeout: float | None = None) -> int:
        """Wait for its end and return how it ended."""
        code = self._ended(timeout)
        if code is None:
            raise subprocess.TimeoutExpired("serve", timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        """Send it a signal, unless it has ended."""
        if self.poll() is None:
            signal.pidfd_send_signal(self.fd, number)

    def kill(self) -> None:
        """End it at once."""
        self.send_signal(signal.SIGKILL)

    def _ended(self, timeout: float | None) -> int | None:
        if self.returncode is None and select.select([self.fd], [], [], timeout)[0]:
            self.returncode = self._mould.ask(bury=self.pid)
            os.close(self.fd)
        return self.returncode


class Mould:
    """The process that servers are forked from, seen from the tests."""

    def __init__(self, preload: Path | None) -> None:
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._lock = threading.Lock()
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "tests.kit.machines.warm_server"],
                cwd=ROOT,
                env=os.environ | ({} if preload is None else {"LD_PRELOAD": str(preload)}),
                stdin=theirs.fileno(),
                start_new_session=True,  # it ends after the tests, also where Ctrl-C ends them
            )
        atexit.register(self.close)

    def fork(self, **request: Any) -> WarmProcess:
        """Start a server."""
        return WarmProcess(self, self.ask(**request))

    def ask(self, **request: Any) -> int:
        """Send a request and return the answer."""
        with self._lock:
            self._socket.send(json.dumps(request).encode())
            return int(self._socket.recv(MESSAGE_BYTES))

    def close(self) -> None:
        """End it, and all servers that it still has."""
        self._socket.close()
        self._process.wait()


@cache
def _mould(preload: Path | None) -> Mould:
    return Mould(preload)


# --- in the process itself


def main() -> None:
    """Import everything, then answer requests until the tests end."""
    import gc

    for name in IMPORTED:
        importlib.import_module(name)
    gc.freeze()
    with socket.socket(fileno=os.dup(0)) as asked:
        running: set[int] = set()
        while request := asked.recv(MESSAGE_BYTES):
            wanted = json.loads(request)
            if "bury" in wanted:
                _, status = os.waitpid(wanted["bury"], 0)
                running.discard(wanted["bury"])
                asked.send(b"%d" % os.waitstatus_to_exitcode(status))
            elif pid := os.fork():
                running.add(pid)
            else:
                _serve(asked, **wanted)
    for pid in running:
        os.kill(pid, signal.SIGKILL)


def _serve(
    asked: socket.socket,
    *,
    arguments: list[str],
    environment: dict[str, str],
    log: str,
    folder: str,
    tuned: dict[str, Any],
    user: int | None,
) -> NoReturn:
    """Become a server: in a session of its own before anybody knows of it, so that it can be killed with all it starts."""
    from objstore.cli.entry import main as run

    os.setsid()
    asked.send(b"%d" % os.getpid())
    asked.close()
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    output = os.open(log, os.O_WRONLY | os.O_APPEND)
    nothing = os.open(os.devnull, os.O_RDONLY)
    for number, file in enumerate((nothing, output, output)):
        os.dup2(file, number)
    os.closerange(3, max(nothing, output) + 1)
    if user is not None:
        os.setgroups([])
        os.setresgid(user, user, user)
        os.setresuid(user, user, user)
        ctypes.CDLL(None).prctl(
            PR_SET_DUMPABLE, 1
        )  # as after `exec`: else its /proc/self belongs to root
    tune(tuned | {"objstore.server.workers.supervisor.PROGRAM": TUNED_WORKER})
    os.environ |= {TUNED: json.dumps(tuned), "PYTHONPATH": str(ROOT)}
    sys.argv = ["objstore-node", *arguments]
    code = 1
    try:
        run()
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else 0
    except BaseException:  # noqa: BLE001 - the interpreter would print it, too
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(code)


if __name__ == "__main__":
    main()
