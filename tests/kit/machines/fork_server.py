"""`objstore-node` without its import time: each run is a fork of a process that has imported the whole product.

    process = fork_program(["serve", directory], environment, log)
    done = run_program(["check", directory], environment)
    subprocess.run([command_proxy(), "check", directory])

This is the fork server of `objstore.testing` with another program in the forks. A fork has its own process, session, command
line, environment and log, and runs the product from its entry point on. It cannot test interpreter startup, such as signals
during imports or lazy imports. The fork server exits with the test run, which kills the forks that still run.
macOS has no fork server, so there each run is a new interpreter.
"""

from __future__ import annotations

import atexit
import ctypes
import fcntl
import gc
import importlib
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

from objstore.testing import forks
from objstore.testing.forks import ServerProcess, fork_from
from objstore.testing.process.fork_server import ForkServer
from objstore.testing.program import inherited_environment
from tests.kit.machines.tuning import TUNED, import_product, index_modules, tune
from tests.kit.waiting import TIMEOUT_S
from tests.needs import require

__all__ = ["command_proxy", "fork_program", "run_program"]

_ROOT: Final = Path(__file__).resolve().parents[3]
_PR_SET_PDEATHSIG, _PR_SET_DUMPABLE = 1, 4  # prctl(2)
_HAS_FORK_SERVER: Final = sys.platform == "linux"
_NEW_INTERPRETER: Final = (sys.executable, "-EP", "-m", __name__)
_exit_codes: list[int] = []


def fork_program(
    words: Sequence[object],
    environment: Mapping[str, str],
    log: Path,
    *,
    preload: Path | None = None,
    **options: Any,
) -> ServerProcess:
    """Start `objstore-node` with its output appended to `log`. `preload` is a library to load before the C library;
    the fork calls its function `read_environment` if it has one.

    The options are `tuned` (see `tests.kit.machines.tuning`), `user` (an ID; needs root), `stderr` (a path) and
    `clock_offset_s` (added to the wall clock). As in a new interpreter, a `sitecustomize.py` in the first directory of PYTHONPATH
    runs before the program.
    """
    if not _HAS_FORK_SERVER:
        _skip_what_needs_linux([*map(str, words)])
    launch, launch_environment = _launch(preload)
    arguments = [json.dumps(options), *map(str, words)]
    with Path(os.devnull).open("rb") as nothing, log.open("ab") as output:
        if not _HAS_FORK_SERVER:
            streams: dict[str, Any] = {"stdin": nothing, "stdout": output, "stderr": output}
            command = [*_NEW_INTERPRETER, *arguments]
            return subprocess.Popen(command, env=environment, start_new_session=True, **streams)
        return fork_from(
            launch,
            arguments,
            environment,
            (nothing.fileno(), output.fileno()),
            launch_environment=launch_environment,
        )


def _skip_what_needs_linux(words: list[str]) -> None:
    """Skip the test if it starts a server that macOS refuses."""
    if words[:1] != ["serve"]:
        return
    directories = [*takewhile(lambda word: not word.startswith("-"), words[1:])]
    if len(directories) > 1 or "--join" in words:
        require("several-directories")
    if re.search(r"--workers[ =](?!1\b)", " ".join(words)):
        require("workers")


def run_program(
    words: Sequence[object], environment: Mapping[str, str], **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run an `objstore-node` command to its end, as `subprocess.run` with `capture_output` does."""
    with tempfile.TemporaryDirectory() as folder:
        stdout, stderr = Path(folder, "stdout"), Path(folder, "stderr")
        stderr.touch()
        process = fork_program(words, environment, stdout, stderr=str(stderr), **options)
        try:
            process.wait(TIMEOUT_S)
        finally:
            process.send_signal(signal.SIGKILL)
            code = process.wait()
        return subprocess.CompletedProcess(
            list(map(str, words)), code, stdout.read_text(), stderr.read_text()
        )


def command_proxy() -> Path:
    """Return an executable named `objstore-node` that runs its command in a fork. It is alone in its directory, for use in PATH.

    Use it for commands that run to their end. It cannot receive signals for them, or pass on a user, limits or namespaces.
    """
    if not _HAS_FORK_SERVER:
        return _install_proxy(*_NEW_INTERPRETER, "{}")
    launch, environment = _launch(None)
    name = forks._socket_name(launch)
    connection = forks._connect_with_retries(name, launch, environment)
    if forks._kept_connections.setdefault(name, connection) is not connection:
        connection.close()  # An earlier one keeps the fork server alive.
    script = str(Path(__file__).with_name("command_proxy.py"))
    return _install_proxy(sys.executable, "-IS", script, name.removeprefix("\0"))


@cache
def _install_proxy(*words: str) -> Path:
    (_ROOT / "build").mkdir(exist_ok=True)  # TMPDIR may forbid programs, or belong to one test.
    program = Path(tempfile.mkdtemp(prefix="proxy-", dir=_ROOT / "build"), "objstore-node")
    atexit.register(shutil.rmtree, program.parent, ignore_errors=True)
    program.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    program.chmod(0o755)
    return program


def _launch(preload: Path | None) -> tuple[list[str], dict[str, str]]:
    """Return the command line and the environment of a fork server."""
    own = {"PYTHONPATH": str(_ROOT)} | ({"LD_PRELOAD": str(preload)} if preload else {})
    return [sys.executable, "-P", "-m", __name__, str(preload)], inherited_environment() | own


def _prepare_fork(
    tuned: Mapping[str, Any] | None = None,
    user: int | None = None,
    stderr: str = "",
    clock_offset_s: int = 0,
    proxy_umask: int | None = None,
) -> None:
    if proxy_umask is not None:
        os.umask(proxy_umask)
        _attach_to_proxy()
    libraries = ctypes.CDLL(None)
    if hasattr(libraries, "read_environment"):
        libraries.read_environment()
    if stderr:
        with Path(stderr).open("ab") as file:
            os.dup2(file.fileno(), 2)
    if user is not None:
        os.setgroups([])
        os.setresgid(user, user, user)
        os.setresuid(user, user, user)
        # As after `exec`. Otherwise /proc/self would belong to root.
        libraries.prctl(_PR_SET_DUMPABLE, 1)
    if _HAS_FORK_SERVER:
        libraries.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if clock_offset_s:
        real_time_ns = time.time_ns
        time.time_ns = lambda: real_time_ns() + clock_offset_s * 10**9
    paths = [path for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if path]
    if paths and (script := Path(paths[0], "sitecustomize.py")).exists():
        sys.path.insert(0, paths[0])
        sys.modules.pop(script.stem, None)
        importlib.import_module(script.stem)
    if tuned:
        import_product()  # A module that was imported later would miss the overrides.
        tune({**tuned, "objstore.server.workers.supervisor.PROGRAM": tune.__module__})
        os.environ[TUNED] = json.dumps(tuned)
        os.environ["PYTHONPATH"] = os.pathsep.join([*paths, str(_ROOT)])


def _attach_to_proxy() -> None:
    """Take the standard streams from the proxy's socket, and let the kernel kill this process when that socket closes."""
    link = socket.socket(fileno=os.dup(0))
    for number, stream in enumerate(socket.recv_fds(link, 1, 3)[1]):
        os.dup2(stream, number)
        os.close(stream)
    fcntl.fcntl(link, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(link, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(link.detach(), fcntl.F_SETFL, os.O_ASYNC)


def _skip_teardown() -> None:
    """Exit after all threads and other exit handlers have ended. Freeing every module would cost more than most commands."""
    if _exit_codes:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(_exit_codes[0])


def _wait_for_fork() -> list[str]:
    """Serve as the fork server, and return the arguments in each fork."""
    gc.disable()
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    import_product()
    importlib.import_module("objstore.testing.process.command").import_rest()
    index_modules()
    gc.freeze()  # Otherwise each fork would scan, and thereby copy, all objects of the imports.
    gc.enable()
    os.chdir("/")  # A drive that a test has mounted must not stay busy.
    return ForkServer(socket.socket(fileno=os.dup(0))).wait_for_launch()


def _main() -> None:
    atexit.register(_skip_teardown)
    options, *words = _wait_for_fork() if _HAS_FORK_SERVER else sys.argv[1:]
    _prepare_fork(**json.loads(options))
    sys.argv = ["objstore-node", *words]
    try:
        importlib.import_module("objstore.cli.entry").main()
    except SystemExit as ending:
        if isinstance(ending.code, int):
            _exit_codes.append(ending.code)
        raise


if __name__ == "__main__":
    _main()
