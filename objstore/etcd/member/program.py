"""The local `etcd` executable: finds it on PATH, checks its version, and builds its command line.

The command makes the kernel stop etcd when the node's process exits.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

from objstore.etcd.client.versions import check_server_version
from objstore.model.errors import ControlStoreUnfit
from objstore.operating_system.child_processes import Child

__all__ = ["NO_ETCD", "EtcdProgram", "child_environment", "find_program"]

VERSION_TIMEOUT_S: Final = 30.0
NO_ETCD: Final = "none"
"""The version that a node reports if it has no usable etcd."""
_MISSING: Final = "etcd is not installed: install it (apt install etcd-server on Debian and Ubuntu, the package etcd elsewhere)"
_LAUNCHER: Final = (
    "import ctypes, os, sys\n"
    f"ctypes.CDLL(None).prctl(1, {int(signal.SIGTERM)})\n"
    "ctypes.CDLL(None).prctl(29, 20_000_000)\n"
    "os.environ.setdefault('GOMAXPROCS', '1')\n"
    "os.getppid() == int(sys.argv[1]) or sys.exit('the parent process has exited')\n"
    "os.execv(sys.argv[2], sys.argv[2:])\n"
)
"""A launcher that sets `PR_SET_PDEATHSIG` and executes etcd, so that the kernel stops etcd if the node is killed.

An idle etcd spends its CPU time in the Go scheduler, which wakes several threads for each timer. One running thread and a
`PR_SET_TIMERSLACK` of 20 ms save 60% of that time.
"""


class EtcdProgram:
    """An etcd executable and its version."""

    def __init__(self, path: Path, version: str, *options: str) -> None:
        """`options` are extra etcd flags, which are appended to every command line that starts this executable."""
        self.path = path
        self.version = version
        self._options = options

    def command(self, arguments: list[str]) -> list[str]:
        """Return etcd's command line. Start it as a `Child` on the event loop: etcd stops if the starting thread exits."""
        return [
            sys.executable,
            "-ISc",
            _LAUNCHER,
            str(os.getpid()),
            str(self.path),
            *arguments,
            *self._options,
        ]

    @property
    def version_options(self) -> list[str]:
        """The options that depend on the version.

        A member's certificate need not list its source IP address. And etcd 3.5.1 to 3.5.19 store promoted members as learners,
        which etcd 3.6 corrects only after it has checked the number of learners.
        """
        major, minor = (int(part) for part in self.version.split(".")[:2])
        if (major, minor) >= (3, 6):
            return ["--peer-skip-client-san-verification", "--max-learners=8"]
        return ["--experimental-peer-skip-client-san-verification"]

    async def reread(self) -> EtcdProgram:
        """Return the program that is at this path now. Raises like `find_program`."""
        return await find_program(name=str(self.path), options=self._options)


def child_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for etcd, without the variables that would reconfigure it.

    etcd reads every `ETCD_*` variable as an option, and would reach the other members through a configured HTTP proxy.
    """
    return {
        name: value
        for name, value in environ.items()
        if name == "ETCD_UNSUPPORTED_ARCH"
        or not (name.startswith("ETCD_") or name.lower().endswith("_proxy"))
    }


async def find_program(
    search_path: str | None = None, *, name: str = "etcd", options: Sequence[str] = ()
) -> EtcdProgram:
    """Find etcd on PATH. Raises `ControlStoreUnfit`, with the remedy, if it is missing or unsupported."""
    found = shutil.which(name, path=search_path)
    if found is None:
        raise ControlStoreUnfit(_MISSING)
    try:
        output = await _version_output(found)
    except OSError as error:  # It includes `TimeoutError`.
        raise ControlStoreUnfit("the etcd on PATH cannot be executed", endpoint=found) from error
    version = re.search(rb"etcd Version: (\S+)", output)
    if version is None:
        raise ControlStoreUnfit("the etcd on PATH does not report its version", endpoint=found)
    check_server_version(version[1].decode("ascii", "replace"), endpoint=found)
    return EtcdProgram(Path(found), version[1].decode("ascii"), *options)


async def _version_output(program: str) -> bytes:
    """Run `program --version`, and return its output. Raises `OSError`, also after `VERSION_TIMEOUT_S`."""
    pipe = subprocess.PIPE
    process = Child(
        [program, "--version"], env=child_environment(os.environ), stdout=pipe, stderr=pipe
    )
    try:
        with closing(await process.open_output()):
            async with asyncio.timeout(VERSION_TIMEOUT_S):
                output = await process.output.read()
                await process.wait()
                return output
    finally:
        process.kill()
