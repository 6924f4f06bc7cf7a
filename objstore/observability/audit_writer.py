"""The audit log's destination: a thread appends buffered lines to a file or to standard output.

Requests never wait for it. While the destination is full or stalled, lines stay in a bounded buffer, and the write is retried.
Beyond that bound, new lines are dropped, counted and reported. The processes of a node append under a file lock.
"""

from __future__ import annotations

import os
import stat
from collections import defaultdict, deque
from contextlib import suppress
from pathlib import Path
from threading import Event
from time import monotonic
from typing import Final

import structlog

from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from objstore.observability.metrics import AuditCounts
from objstore.operating_system import machine
from objstore.runtime import timeouts
from objstore.runtime.tasks import supervised_thread

__all__ = ["AuditWriter", "check_destination"]

STDOUT: Final = "-"
BUFFER_BYTES: Final = 32 * MIB
CLOSE_S: Final = 5.0
"""The longest that a shutdown waits for the destination."""
_INTERVAL_S: Final = 0.1
_REPORT_S: Final = 10.0
_FILE_BATCH_BYTES: Final = 256 * 1024

_log = structlog.get_logger("objstore.audit")


def check_destination(destination: str) -> None:
    """Raise `StartupError` unless it can be opened. A FIFO is not tried, because closing it would end its reader."""
    with suppress(OSError):
        if Path(destination).is_fifo():
            return
    os.close(_open_at_start(destination))


def _open_at_start(destination: str) -> int:
    try:
        return _open(destination)
    except OSError as error:
        raise StartupError(
            f"cannot open the audit log {destination}: {error.strerror}",
            next_step="Set audit_log to a file in a directory that exists and is writable, or to - for standard output.",
        ) from error


def _open(destination: str) -> int:
    if destination == STDOUT:
        return os.dup(1)
    # O_NONBLOCK makes a FIFO without a reader fail instead of hang.
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | machine.NO_WAIT
    descriptor = machine.open_file(destination, flags, 0o640)
    machine.set_blocking(descriptor, is_blocking=True)
    return descriptor


class AuditWriter:
    """Call `append` and `close` from one thread."""

    def __init__(self, destination: str, counts: AuditCounts) -> None:
        """Raises `StartupError`."""
        self._destination = destination
        self._descriptor = _open_at_start(destination)
        self._counts = counts
        self._lines: deque[bytes] = deque()
        # Each of these only grows and has one writing thread, so no lock is needed.
        self._appended_bytes = self._written_bytes = self._appended_count = 0
        self._report_due_s = defaultdict[str, float](float)
        self._caught_up_s = monotonic()
        self._closing = Event()
        self._thread = supervised_thread(self._run, "audit-log")
        self._thread.start()

    def append(self, line: bytes) -> None:
        buffered_bytes = self._appended_bytes - self._written_bytes
        behind_s = monotonic() - self._caught_up_s
        is_stalled = buffered_bytes and behind_s > timeouts.current.audit_stall_s
        if is_stalled and self._report("audit_log_stalled", buffered_bytes=buffered_bytes):
            self._counts.write_errors += 1
        if buffered_bytes + len(line) > BUFFER_BYTES:
            self._counts.dropped += 1
            self._report("audit_records_dropped", total=self._counts.dropped)
            return
        self._appended_bytes += len(line)
        self._appended_count += 1
        self._lines.append(line)

    def close(self) -> None:
        """Write the remaining lines, and report those that could not be written."""
        self._closing.set()
        self._thread.join(CLOSE_S)
        self._counts.dropped += self._appended_count - self._counts.written
        if self._counts.dropped:
            _log.error("audit_records_dropped", total=self._counts.dropped)

    def _report(self, event: str, **fields: object) -> bool:
        """Log an event, unless it was logged recently. Return whether it was logged."""
        if monotonic() < self._report_due_s[event]:
            return False
        self._report_due_s[event] = monotonic() + _REPORT_S
        _log.error(event, destination=self._destination, **fields)
        return True

    def _run(self) -> None:
        is_last = False
        while not is_last:
            is_last = self._closing.wait(_INTERVAL_S)
            try:
                # Lines that arrive meanwhile wait for the next round, so that writes stay large.
                target = self._appended_bytes
                while self._lines and self._written_bytes < target:
                    self._reopen_if_rotated()
                    self._write_batch()
                self._caught_up_s = monotonic()
            except OSError as error:
                self._counts.write_errors += 1
                self._report("audit_log_write_failed", cause=error.strerror)
        os.close(self._descriptor)

    def _reopen_if_rotated(self) -> None:
        if self._destination == STDOUT:
            return
        with suppress(FileNotFoundError):
            if os.path.samestat(Path(self._destination).stat(), os.fstat(self._descriptor)):
                return
        previous, self._descriptor = self._descriptor, _open(self._destination)
        os.close(previous)

    def _write_batch(self) -> None:
        """Write lines from the front of the buffer. What was not written returns to it."""
        is_file = stat.S_ISREG(os.fstat(self._descriptor).st_mode)
        # A pipe may be shared with the event log, and keeps only writes up to PIPE_BUF together.
        limit = _FILE_BATCH_BYTES if is_file else machine.ATOMIC_PIPE_BYTES
        batch = bytearray(self._lines.popleft())
        while self._lines and len(batch) + len(self._lines[0]) <= limit:
            batch += self._lines.popleft()
        done = 0
        with suppress(OSError):  # Some destinations have no locks. O_APPEND still applies.
            machine.lock_range(self._descriptor, waits=True)
        try:
            while done < len(batch):
                done += os.write(self._descriptor, batch[done:])
        except OSError:
            if is_file and self._destination != STDOUT:
                done = self._remove_partial_line(batch, done)
            raise
        finally:
            with suppress(OSError):
                machine.unlock_ranges(self._descriptor)
            self._lines.extendleft(reversed(bytes(batch[done:]).splitlines(keepends=True)))
            self._written_bytes += done
            self._counts.written += batch.count(b"\n", 0, done)

    def _remove_partial_line(self, batch: bytearray, done: int) -> int:
        """Keep another process from appending to half a line. Return the bytes of the batch that stay written."""
        complete = batch.rfind(b"\n", 0, done) + 1
        if complete < done:
            os.ftruncate(self._descriptor, os.fstat(self._descriptor).st_size - (done - complete))
        return complete
