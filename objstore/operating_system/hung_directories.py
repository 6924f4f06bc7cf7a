"""Detection of hung directories, and the guard that keeps a process from blocking on them.

A call on a hung mount may never return, and cannot be cancelled. So a process first tests its directories, all at once and each
on a thread of its own. Until a late thread returns, `hangs` is true for everything in its directory.

* Data directories come from `objstore.config.volumes.store_directories`, which tests them. It returns a hung one as a `guarded`
  path, on which file operations raise `TimeoutError` at once. `responding` filters such paths out.
* Any other path, such as a sibling of a data directory or a path from a stored record, must pass `reachable` before its use.
* A drive can also begin to hang after its test. A server therefore runs blocking steps in `attempt` or `on_responding`.
* A worker process gets its directories from the main process, and opens them in `attempt_untested`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import contextmanager, suppress
from errno import ETIMEDOUT
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from tempfile import TemporaryFile
from threading import Thread
from time import monotonic, sleep
from typing import Final, TypeVar

from objstore.operating_system import machine
from objstore.runtime import timeouts
from objstore.runtime.lazy_imports import load

__all__ = [
    "HANGS",
    "attempt",
    "attempt_untested",
    "await_filesystem",
    "await_server",
    "guarded",
    "hangs",
    "is_late",
    "leaving_out",
    "log_late_directories",
    "on_responding",
    "reachable",
    "responding",
    "survey",
    "time_test_file",
]

T = TypeVar("T")

HANGS: Final = "drive hangs"
_NESTED_STORE: Final = ".objstore.sys"
_IDENTITY: Final = "objstore-drive.json"
_SLOWEST_FACTOR: Final = 3
_POLL_S: Final = 0.1
_late: Final[dict[Path, Thread]] = {}
"""For each volume that has missed a deadline, the thread that waits for it."""
_left_out: Final[set[Path]] = set()
"""The volumes that count as hung for as long as they are late."""
_given_up: Final[list[Path]] = []
"""The volumes that count as hung even if they respond again."""
_repeats: Final[dict[Path, Callable[[], None]]] = {}
"""For each volume that the process can do without, the call that repeats its survey."""


class _HungPath(machine.ConcretePath):
    """The path of a hung directory. Paths that are derived from it, including its parents, have this type too."""

    __slots__ = ()

    def __fspath__(self) -> str:
        if hangs(self):
            raise TimeoutError(ETIMEDOUT, HANGS, str(self))
        return str(self)


def guarded(directory: Path) -> Path:
    """Return an equal path. If the directory hangs, file operations on the result raise `TimeoutError` until it responds."""
    return _HungPath(directory) if hangs(directory) else directory


def hangs(path: Path) -> bool:
    """Return whether a path is in a hung directory. The parents of a `guarded` path count too, because they can be its mount."""
    hung = [*_given_up, *(volume for volume in _late_volumes() if volume in _left_out)]
    if not hung:
        return False
    absolute = path.absolute()
    if isinstance(path, _HungPath) and any(volume.is_relative_to(absolute) for volume in hung):
        return True
    return any(map(absolute.is_relative_to, hung))


def is_late(directory: Path) -> bool:
    """Return whether a directory has yet to pass its last test. Unlike for `hangs`, the process may need it."""
    return _volume(directory) in _late_volumes()


def responding(directories: Iterable[Path]) -> list[Path]:
    """Return the directories that are not known to hang. This tests nothing."""
    return [directory for directory in directories if not hangs(directory)]


def reachable(paths: Sequence[Path], *, needs_one: bool = False) -> list[Path]:
    """Return the paths that respond to a lookup. The others count as hung until they do. Blocks for a limited time.

    With `needs_one`, paths of which none responds get the time that a sleeping disk needs. The test itself wakes no disk.
    """
    until_s = monotonic() + timeouts.current.hung_s
    late = _run_tests(responding(paths), _look_up)
    _late.update(late)
    _left_out.update(late)
    while needs_one and late and not responding(paths) and monotonic() < until_s:
        sleep(_POLL_S)
    return responding(paths)


def survey(
    directories: Sequence[Path], *, needed: int, test: Callable[[Path], object] | None = None
) -> None:
    """Find the directories on which a write takes much longer than on the others. Blocks for a limited time.

    They count as hung if `needed` others respond.
    """
    volumes = [_volume(directory) for directory in directories]
    if needed < len(directories):
        repeat = partial(survey, directories, needed=needed, test=test)
        _repeats.update(dict.fromkeys(volumes, repeat))
    untested = [one for one in responding(directories) if not is_late(one)]
    found = _run_tests(untested, test or _write)
    _left_out.difference_update(found)
    _late.update(found)
    late = [volume for volume in _late_volumes() if volume in volumes]
    if len(directories) - len(late) >= needed:
        _left_out.update(late)


@contextmanager
def leaving_out(directories: Iterable[Path]) -> Iterator[None]:
    """Treat directories as hung during the block, so that a command sees the same drives from its beginning to its end."""
    count = len(_given_up)
    _given_up.extend(map(_volume, directories))
    try:
        yield
    finally:
        del _given_up[count:]


def attempt(path: Path, work: Callable[[], T], undo: Callable[[T], object] = id) -> T:
    """Run blocking work on a path. Raise `TimeoutError` if its drive hangs; `undo` then gets the late result."""
    return _attempt([path], work, undo)


def attempt_untested(directory: Path, work: Callable[[], T], undo: Callable[[T], object]) -> T:
    """Like `attempt`, for a data directory that this process has not tested and can always do without."""
    survey([directory], needed=0, test=await_filesystem)
    return attempt(directory, work, undo)


def on_responding(directories: Sequence[Path], work: Callable[[list[Path]], T]) -> T:
    """Run blocking work on the directories that respond. If one begins to hang meanwhile, repeat the work without it."""
    while True:
        usable = responding(directories)
        try:
            return _attempt(usable, partial(work, usable), id)
        except TimeoutError:
            if not any(map(hangs, usable)):
                raise


def _attempt(paths: Sequence[Path], work: Callable[[], T], undo: Callable[[T], object]) -> T:
    if any(map(hangs, paths)):
        raise TimeoutError(HANGS)
    volumes = [at for at in tuple(_repeats) if any(p.absolute().is_relative_to(at) for p in paths)]
    if not volumes:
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

    try:
        (thread := Thread(target=run, name="survey", daemon=True)).start()
    except RuntimeError:  # A limit on threads.
        return work()
    thread.join(timeouts.current.survey_s)
    while thread.is_alive() and not any(map(hangs, paths)):
        _repeats[volumes[0]]()
        log_late_directories()
        thread.join(0 if any(map(hangs, paths)) else timeouts.current.survey_s)
    if not outcome.cancel():
        return outcome.result()
    # The directory must stay unused until the abandoned work has ended.
    _late.update(dict.fromkeys(filter(hangs, volumes), thread))
    raise TimeoutError(HANGS)


def log_late_directories() -> None:
    log = load("structlog").get_logger("objstore.drives")  # `healthcheck` starts without it.
    for path in _late_volumes():
        effect = "continuing without it" if hangs(path) else "waiting, because too few others work"
        log.warning("directory_hangs", directory=str(path), effect=effect)


def _volume(directory: Path) -> Path:
    """Return the key of a directory in this module's tables. An imported store hangs together with its volume."""
    absolute = Path(directory).absolute()
    return absolute.parent if absolute.name == _NESTED_STORE else absolute


def _late_volumes() -> list[Path]:
    return [volume for volume, thread in tuple(_late.items()) if thread.is_alive()]


def _run_tests(paths: Iterable[Path], test: Callable[[Path], object]) -> dict[Path, Thread]:
    """Test all paths at once. Return the threads that take much longer than the others, by volume."""
    begun_s, slowest_s, ended = monotonic(), 0.0, SimpleQueue[Path]()

    def run(path: Path) -> None:
        with suppress(OSError, ValueError):  # The later steps report errors.
            test(path)
        ended.put(path)

    threads = {
        path: Thread(target=run, args=(path,), name="survey", daemon=True)
        for path in (Path(one).absolute() for one in paths)
    }
    try:
        for thread in threads.values():
            thread.start()
    except RuntimeError:  # A limit on threads.
        return {}
    with suppress(Empty):  # The deadline.
        while threads:
            until_s = begun_s + timeouts.current.survey_s + _SLOWEST_FACTOR * slowest_s
            del threads[ended.get(timeout=max(0.0, until_s - monotonic()))]
            slowest_s = monotonic() - begun_s
    return {_volume(path): thread for path, thread in threads.items()}


def await_filesystem(directory: Path) -> None:
    """Block while a filesystem is frozen or its server does not respond. Change nothing."""
    await_server(directory)
    with suppress(OSError, ValueError):
        (directory / ".objstore-absent").rmdir()  # Linux waits for write access before the lookup.


def await_server(directory: Path) -> None:
    """Block while the server of a FUSE or network filesystem does not respond. Call this before closing a database in it.

    SQLite unmaps the WAL index when it closes. On a hung FUSE mount, Linux then waits with the lock on the process's memory map,
    which stops every thread that needs memory.
    """
    with suppress(OSError, ValueError):
        machine.filesystem_status(directory)


def time_test_file(folder: Path, size_bytes: int) -> float:
    """Return how long it takes to write an unnamed file, sync it, and read it from the drive. Raises `OSError`."""
    data, begun_s = os.urandom(size_bytes), monotonic()  # A filesystem could compress zeros.
    with TemporaryFile(dir=folder, buffering=0) as file:
        file.write(data)
        machine.sync_content(file.fileno())
        machine.forget_pages(file.fileno())
        machine.read_at(file.fileno(), size_bytes, 0)
        return monotonic() - begun_s


def _look_up(path: Path) -> None:
    """The kernel can answer `stat` from its cache, but `statvfs` always reaches the server of a filesystem."""
    existing = next(one for one in (path, *path.parents) if one.exists())
    machine.filesystem_status(existing)
    for store in (path, path / _NESTED_STORE):
        with suppress(OSError):
            (store / _IDENTITY).read_bytes()


def _write(directory: Path) -> None:
    await_filesystem(directory)
    for store in (directory, directory / _NESTED_STORE):
        if (store / _IDENTITY).exists():
            time_test_file(store / "tmp", 1)
