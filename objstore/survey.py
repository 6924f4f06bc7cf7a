"""The survey of the data directories, before a server's start and before its shutdown.

Those steps use one directory after the other, so a hung one would stop them. The survey tries all at once, each on a thread that
may never return. Until it does, `hangs` is true for everything in that directory, and the process must not touch it.
A step that opens or writes files runs in `attempt`, because a drive may also begin to hang after the survey.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from tempfile import TemporaryFile
from threading import Thread
from time import monotonic
from typing import Final, TypeVar

from objstore import machine, timeouts
from objstore.lazy_imports import load

__all__ = [
    "HANGS",
    "attempt",
    "await_filesystem",
    "hangs",
    "late_directories",
    "log_late_directories",
    "responding",
    "survey",
    "time_test_file",
]

T = TypeVar("T")

HANGS: Final = "drive hangs"
_SLOWEST_FACTOR: Final = 3
_late: Final[dict[Path, Thread]] = {}
_left_out: Final[set[Path]] = set()
_repeats: Final[dict[Path, Callable[[], None]]] = {}
"""For each directory that the process can do without, the call that repeats its survey."""


def survey(
    directories: Sequence[Path], *, needed: int, test: Callable[[Path], object] | None = None
) -> None:
    """Find the directories that take much longer than the others. They count as hung if `needed` others respond. Blocks."""
    begun_s, slowest_s, ended = monotonic(), 0.0, SimpleQueue[Path]()
    if needed < len(directories):
        repeat = partial(survey, directories, needed=needed, test=test)
        _repeats.update(dict.fromkeys(map(Path.absolute, directories), repeat))

    def run(directory: Path) -> None:
        with suppress(OSError, ValueError):  # The later steps report errors.
            (test or _write)(directory)
        ended.put(directory)

    threads = {
        path: Thread(target=run, args=(path,), name="survey", daemon=True)
        for path in map(Path.absolute, directories)
        if path not in late_directories()
    }
    with suppress(Empty, RuntimeError):  # The deadline, or a limit on threads.
        for thread in threads.values():
            thread.start()
        while threads:
            until_s = begun_s + timeouts.current.survey_s + _SLOWEST_FACTOR * slowest_s
            del threads[ended.get(timeout=max(0.0, until_s - monotonic()))]
            slowest_s = monotonic() - begun_s
    if all(thread.ident for thread in threads.values()):
        _late.update(threads)
    if len(directories) - len(late := late_directories()) >= needed:
        _left_out.update(late)


def attempt(path: Path, work: Callable[[], T], undo: Callable[[T], object] = id) -> T:
    """Run blocking work on a path. Raise `TimeoutError` if its drive hangs; `undo` then gets the late result."""
    directory = next(filter(path.absolute().is_relative_to, tuple(_repeats)), None)
    if directory is None:
        return work()
    outcome = Future[T]()

    def run() -> None:
        try:
            outcome.set_result(result := work())
        except InvalidStateError:
            undo(result)
        except Exception as error:  # noqa: BLE001 - raised by the future
            with suppress(InvalidStateError):
                outcome.set_exception(error)

    if not hangs(path):
        try:
            (thread := Thread(target=run, name="survey", daemon=True)).start()
        except RuntimeError:  # A limit on threads.
            return work()
        thread.join(timeouts.current.survey_s)
        while thread.is_alive() and not hangs(path):
            _repeats[directory]()
            log_late_directories()
            thread.join(0 if hangs(path) else timeouts.current.survey_s)
        if not outcome.cancel():
            return outcome.result()
        _late[directory] = thread
    raise TimeoutError(HANGS)


def late_directories() -> list[Path]:
    """Return the directories that have not responded to a survey yet."""
    return [path for path, thread in tuple(_late.items()) if thread.is_alive()]


def log_late_directories() -> None:
    log = load("structlog").get_logger("objstore.drives")  # `healthcheck` starts without it.
    for path in late_directories():
        effect = "continuing without it" if hangs(path) else "waiting, because too few others work"
        log.warning("directory_hangs", directory=str(path), effect=effect)


def hangs(path: Path) -> bool:
    return any(path.absolute().is_relative_to(at) for at in late_directories() if at in _left_out)


def responding(directories: Iterable[Path]) -> list[Path]:
    return [directory for directory in directories if not hangs(directory)]


def await_filesystem(directory: Path) -> None:
    """Block while a filesystem is frozen or its server does not respond. Change nothing."""
    with suppress(OSError, ValueError):
        os.statvfs(directory)
        (directory / ".objstore-absent").rmdir()  # Linux waits for write access before the lookup.


def time_test_file(folder: Path, size_bytes: int) -> float:
    """Return how long it takes to write an unnamed file, sync it, and read it from the drive. Raises `OSError`."""
    data, begun_s = os.urandom(size_bytes), monotonic()  # A filesystem could compress zeros.
    with TemporaryFile(dir=folder, buffering=0) as file:
        file.write(data)
        machine.sync_content(file.fileno())
        machine.forget_pages(file.fileno())
        os.pread(file.fileno(), size_bytes, 0)
        return monotonic() - begun_s


def _write(directory: Path) -> None:
    await_filesystem(directory)
    for store in (directory, directory / ".objstore.sys"):
        if (store / "objstore-drive.json").exists():
            time_test_file(store / "tmp", 1)
