"""The survey for commands that read the files of a store. They treat a hung drive like a failed one."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from time import monotonic, sleep
from typing import Final

import click

from objstore import timeouts
from objstore.config.volumes import store_directories
from objstore.survey import late_directories, survey

__all__ = ["surveyed_directories"]

_READ: Final = """
import os, sys
os.chdir(sys.argv[1])
for name in filter(os.path.isfile, ("objstore-drive.json", ".objstore.sys/objstore-drive.json")):
    os.posix_fadvise(file := os.open(name, os.O_RDONLY), 0, 0, os.POSIX_FADV_DONTNEED)
    os.read(file, 1)
os.statvfs(".")
os.rmdir(".objstore-absent")
"""
"""Like `await_filesystem`, and reads from the device. It needs a process, because a blocked thread would prevent the exit."""


def surveyed_directories(volumes: Sequence[Path]) -> tuple[Path, ...]:
    """Return the data directories. A late one gets the time that a sleeping disk needs."""
    until_s = monotonic() + timeouts.current.hung_s
    survey(volumes, needed=1, test=_read)
    for path in late_directories():
        click.echo(f"Waiting for {path}, which does not respond.", err=True)
    while late_directories() and monotonic() < until_s:
        sleep(0.1)
    return store_directories(volumes)


def _read(volume: Path) -> None:
    command, null = [sys.executable, "-ISc", _READ, str(volume)], subprocess.DEVNULL
    subprocess.call(command, stdin=null, stdout=null, stderr=null)  # noqa: S603 - a fixed program
