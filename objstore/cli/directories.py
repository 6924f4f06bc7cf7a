"""Directory access for commands. A command either works without a hung directory, or ends with an error that names it.

A command that opens the files of a store gets its data directories from `reach_directories`. Any other directory on the command
line has the type `DIRECTORY` (`objstore.cli.options`), which calls `watching`. Both test the directories first, and then keep
testing them in the background. If one stops responding, they end the process, because a blocked call cannot be cancelled.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Thread
from time import monotonic
from typing import Final

import click

from objstore.config.platforms import refuse_on_windows
from objstore.config.volumes import STORE_NAME, hung_error, store_directories
from objstore.model.startup import EXIT_STARTUP_ERROR, StartupError
from objstore.operating_system import machine
from objstore.operating_system.hung_directories import await_server, guarded, leaving_out
from objstore.runtime import timeouts

__all__ = ["reach_directories", "reach_store", "watching"]

_IDENTITY: Final = "objstore-drive.json"
_PROBE: Final = """
import os, sys
directory = sys.argv[1]
while not os.path.isdir(directory):
    directory = os.path.dirname(directory)
os.chdir(directory)
for name in filter(os.path.isfile, ("objstore-drive.json", ".objstore.sys/objstore-drive.json")):
    file = os.open(name, os.O_RDONLY)
    if "posix_fadvise" in dir(os):
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
    os.read(file, 1)
os.statvfs(".")
os.rmdir(".objstore-absent")
"""
"""Like `await_filesystem`, and reads from the device. It needs a process, because a blocked thread would prevent the exit."""


@contextmanager
def reach_directories(
    volumes: Sequence[Path], *, tolerates_hung: bool = False, imports_minio: bool = False
) -> Iterator[tuple[Path, ...]]:
    """Yield the data directory of each volume. Raises `StartupError` if a volume hangs.

    With `tolerates_hung`, one responding volume is enough. The others count as hung until the block ends:
    `objstore.operating_system.hung_directories.hangs` is true for them, and file operations on them raise `TimeoutError`.
    """
    refuse_on_windows("a command on a data directory")
    hung = _find_hung(volumes)
    if hung and not (tolerates_hung and set(volumes).difference(hung)):
        raise hung_error(hung)
    with _without(hung, volumes):
        yield store_directories(volumes, imports_minio=imports_minio)


@contextmanager
def reach_store(
    volumes: Sequence[Path], catalog_dirs: Sequence[Path] = ()
) -> Iterator[tuple[tuple[Path, ...], tuple[Path, ...]]]:
    """Yield the data directories and the catalog directories of a store, of which some may hang.

    `volumes` may include catalog directories too. Those that neither list has are found through the store marks. Raises
    `StartupError` if there is no data directory.
    """
    from objstore.drive_management.startup.catalog_paths import with_catalog_drives  # noqa: PLC0415 - keeps --help fast

    with reach_directories([*volumes, *catalog_dirs], tolerates_hung=True) as given:
        data, catalog = with_catalog_drives(given, catalog_dirs)
        if catalog and not data:
            raise StartupError(
                f"{catalog[0]} is a catalog drive",
                next_step="name the store's data directories too",
            )
        found = [directory for directory in catalog if directory not in given]
        with _without(_find_hung(found), found):
            yield data, tuple(map(guarded, catalog))


@contextmanager
def _without(hung: Sequence[Path], volumes: Sequence[Path]) -> Iterator[None]:
    for volume in hung:
        click.echo(f"Continuing without {volume}.", err=True)
    with leaving_out(hung), watching([volume for volume in volumes if volume not in hung]):
        yield


@contextmanager
def watching(directories: Sequence[Path]) -> Iterator[None]:
    """End the process with an error if one of the directories stops responding during the block."""
    has_ended = Event()

    def watch() -> None:
        while not has_ended.wait(timeouts.current.survey_s):
            hung = _find_stopped(directories)
            if hung and not has_ended.is_set():
                _exit_because_of(hung)

    with suppress(RuntimeError):  # A limit on threads.
        Thread(target=watch, name="survey", daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()


def _exit_because_of(hung: Sequence[Path]) -> None:
    """Exit like a killed command, which every command must survive anyway."""
    error = hung_error(hung)
    try:
        click.echo("The command did not finish:", err=True)
        for cause in error.causes:
            click.echo(f"  - {cause}", err=True)
        click.echo(f"Next step: {error.next_step}", err=True)
    finally:
        os._exit(EXIT_STARTUP_ERROR)


def _find_stopped(directories: Sequence[Path]) -> list[Path]:
    """Like `_find_hung`, but on threads: a new process would block while it closes inherited files on the hung mount."""
    until_s = monotonic() + timeouts.current.hung_s
    probes = {
        directory: Thread(target=_read_from_device, args=(directory,), name="survey", daemon=True)
        for directory in directories
    }
    try:
        for probe in probes.values():
            probe.start()
    except RuntimeError:  # A limit on threads.
        return []
    for probe in probes.values():
        probe.join(max(0.0, until_s - monotonic()))
    return [directory for directory, probe in probes.items() if probe.is_alive()]


def _read_from_device(directory: Path) -> None:
    await_server(directory)
    for store in (directory, directory / STORE_NAME):
        with suppress(OSError, ValueError), (store / _IDENTITY).open("rb", buffering=0) as file:
            machine.forget_pages(file.fileno())
            file.read(1)


def _find_hung(directories: Sequence[Path]) -> list[Path]:
    """Return the directories that do not respond within the time that a sleeping disk needs."""
    begun_s = monotonic()
    probes = dict[Path, subprocess.Popen[bytes]]()
    try:
        for directory in dict.fromkeys(directories):
            with suppress(OSError, ValueError):  # A limit on processes, or an invalid path.
                probes[directory] = _start_probe(directory)
        for directory in _still_running(probes, begun_s + timeouts.current.survey_s):
            click.echo(f"Waiting for {directory}, which does not respond.", err=True)
        return _still_running(probes, begun_s + timeouts.current.hung_s)
    finally:
        for probe in probes.values():
            probe.kill()


def _start_probe(directory: Path) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-ISc", _PROBE, str(directory.absolute())]
    null = subprocess.DEVNULL
    return subprocess.Popen(command, stdin=null, stdout=null, stderr=null)  # noqa: S603 - a fixed program


def _still_running(probes: dict[Path, subprocess.Popen[bytes]], until_s: float) -> list[Path]:
    for probe in probes.values():
        with suppress(subprocess.TimeoutExpired):
            probe.wait(max(0.0, until_s - monotonic()))
    return [directory for directory, probe in probes.items() if probe.poll() is None]
