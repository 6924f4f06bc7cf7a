"""The local `etcd` executable: found on PATH, checked for a supported version, and stopped with its parent process."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from objstore.cluster.etcd.versions import check_server_version
from objstore.model.errors import ControlStoreUnfit

__all__ = ["EtcdProgram", "child_environment", "find_program"]

ANSWER_S: Final = 30.0
_MISSING: Final = (
    "etcd is not installed: install it (apt install etcd-server on Debian and Ubuntu, the package etcd "
    "elsewhere), or use an existing etcd with --control etcd://HOST:2379,HOST:2379,HOST:2379"
)
_BOUND: Final = (
    "import ctypes, os, sys\n"
    f"ctypes.CDLL(None).prctl(1, {int(signal.SIGTERM)})\n"
    "os.getppid() == int(sys.argv[1]) or sys.exit('who started this is gone')\n"
    "os.execv(sys.argv[2], sys.argv[2:])\n"
)
"""Has the kernel end the program when its starter is killed, and cannot end it any more."""


class EtcdProgram:
    """A program of a known version."""

    def __init__(self, path: Path, version: str, *options: str) -> None:
        """Name the program; the options are given with every start."""
        self.path = path
        self.version = version
        self._options = options

    def command(self, arguments: list[str]) -> list[str]:
        """Return what to run from this process's main thread."""
        return [
            sys.executable,
            "-ISc",
            _BOUND,
            str(os.getpid()),
            str(self.path),
            *arguments,
            *self._options,
        ]

    @property
    def trusting_option(self) -> str:
        """The option by which a member is known by the secret alone, and not by the address that it calls from."""
        major, minor = (int(part) for part in self.version.split(".")[:2])
        prefix = "" if (major, minor) >= (3, 6) else "experimental-"
        return f"--{prefix}peer-skip-client-san-verification"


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


async def find_program(search_path: str | None = None) -> EtcdProgram:
    """Return the etcd on PATH; raise `ControlStoreUnfit` that says what to do where there is none, or a bad one."""
    found = shutil.which("etcd", path=search_path)
    if found is None:
        raise ControlStoreUnfit(_MISSING)
    try:
        process = await asyncio.create_subprocess_exec(
            found, "--version", env=child_environment(os.environ),
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        told, _ = await asyncio.wait_for(process.communicate(), ANSWER_S)
    except (OSError, TimeoutError) as error:
        raise ControlStoreUnfit("the etcd on PATH cannot be executed", endpoint=found) from error
    version = re.search(rb"etcd Version: (\S+)", told)
    if version is None:
        raise ControlStoreUnfit("the etcd on PATH does not report its version", endpoint=found)
    check_server_version(version[1].decode("ascii", "replace"), endpoint=found)
    return EtcdProgram(Path(found), version[1].decode("ascii"))
