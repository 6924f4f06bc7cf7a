"""Exit diagnosis for etcd: why the process exited, and whether the host or the member's data is at fault.

Corrupt data can crash etcd in too many ways to list, and the messages change between versions. So corruption is inferred by
elimination: the data is suspected when etcd has failed several times in a row, and neither a busy port nor a disk problem
explains that.
"""

from __future__ import annotations

import errno
import mmap
import tempfile
from collections import deque
from pathlib import Path
from typing import Final

import msgspec

from objstore.model.limits import MIB
from objstore.operating_system.free_space import space_of

__all__ = ["ExitDiagnosis", "FailedStarts", "host_problem"]

FAILURES_MAX: Final = 3
"""After this many unexplained exits in a row, the member's data is suspected."""
STEADY_S: Final = 60.0
"""The uptime after which an etcd process counts as healthy, so that a later exit is not blamed on damaged data."""
FREE_BYTES_MIN: Final = 160 * MIB
"""The free space that etcd needs to start: it preallocates two WAL files of 64 MB each."""

_LINES_MAX: Final = 5
_GO_FAILURES: Final = ("panic: ", "fatal error: ")
_HOST_ERRORS: Final = (
    "no space left",
    "quota exceeded",
    "address already in use",
    "too many open files",
    "out of memory",
    "cannot allocate memory",
    "invalid downgrade",
    "cannot be downgraded",
    "flag provided but not defined",
)
"""Errors to look for in etcd's log. They show that the machine or the etcd version, not damaged data, stopped etcd."""
_KILLED: Final = (-9, -15)
"""Exit codes after SIGKILL and SIGTERM, which come from an operator or the OOM killer."""


class _Line(msgspec.Struct, frozen=True):
    level: str = ""
    msg: str = ""
    error: str = ""


class ExitDiagnosis:
    """Reads the log of an etcd process and keeps the line that explains its exit, without the stack traces that follow."""

    def __init__(self) -> None:
        self._last: deque[str] = deque(maxlen=_LINES_MAX)
        self._fatal = ""
        self.is_removed = False
        """Whether the other members have rejected this one, because its ID was removed from their list."""

    def feed(self, line: bytes) -> None:
        """Read one line of the log. etcd writes JSON, but the Go runtime reports a crash in plain text."""
        text = line.decode("utf-8", "replace")
        self._last.append(text)
        if "permanently removed" in text:
            self.is_removed = True
        try:
            entry = msgspec.json.decode(text, type=_Line)
        except msgspec.DecodeError:
            if not self._fatal and text.startswith(_GO_FAILURES):
                self._fatal = text
            return
        if entry.level in {"fatal", "panic"}:
            self._fatal = ": ".join(part for part in (entry.msg, entry.error) if part)

    @property
    def cause(self) -> str:
        """Why etcd exited: the fatal message in its log, or else the last log lines."""
        return self._fatal or " | ".join(self._last)

    def is_external(self, exit_code: int | None) -> bool:
        """Return whether etcd exited for a reason other than its data: it was killed, or the machine ran out of a resource."""
        return (
            self.is_removed
            or exit_code in _KILLED
            or any(text in self.cause for text in _HOST_ERRORS)
        )


class FailedStarts:
    """Counts consecutive unexplained exits of etcd, and decides when its data should be rebuilt. It does no I/O."""

    def __init__(self) -> None:
        self._count = 0
        self._was_rebuilt = False

    @property
    def suspects_data(self) -> bool:
        """Whether repeated exits suggest that the etcd member's data is damaged. False if a rebuild has not stopped the exits."""
        return self._count >= FAILURES_MAX and not self._was_rebuilt

    def note_exit(self, *, ran_s: float, is_explained: bool) -> None:
        """Record that etcd exited after `ran_s` seconds. `is_explained` means that a cause other than its data is known."""
        if ran_s >= STEADY_S:
            self._count = 0
            self._was_rebuilt = False
        else:
            self._count = 0 if is_explained else self._count + 1

    def note_rebuilt(self) -> None:
        """Record that the data was replaced, so that further exits are not blamed on it."""
        self._count = 0
        self._was_rebuilt = True


def host_problem(directory: Path) -> str:
    """Return why etcd cannot run in a directory, such as a full or read-only drive, or an empty string. Blocks."""
    try:
        if space_of(directory).free_bytes < FREE_BYTES_MIN:
            return f"{directory} has less than {FREE_BYTES_MIN // MIB} MiB free"
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            file.write(b"\0")
            mmap.mmap(file.fileno(), 1, access=mmap.ACCESS_READ).close()
    except OSError as error:
        if error.errno == errno.ENODEV:
            return f"etcd needs shared memory maps (mmap) in {directory}: remove direct_io, or set cache.files=partial"
        return f"{directory} cannot be written: {error.strerror}"
    return ""
