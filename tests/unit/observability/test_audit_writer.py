"""The audit log's destination: rotation, a full filesystem and a stalled reader."""

from __future__ import annotations

import errno
import os
from contextlib import closing

import pytest
from structlog.testing import capture_logs

from objstore.model.startup import StartupError
from objstore.observability import audit_writer
from objstore.observability.audit_writer import AuditWriter
from objstore.observability.metrics import AuditCounts
from tests.kit.waiting import wait_until


def test_a_renamed_file_is_replaced(tmp_path):
    file, counts = tmp_path / "audit.log", AuditCounts()
    file.write_text("old\n")
    with closing(AuditWriter(str(file), counts)) as writer:
        writer.append(b"1\n")
        wait_until(lambda: counts.written, "the first line")
        rotated = file.rename(tmp_path / "audit.log.1")
        writer.append(b"2\n")
        wait_until(lambda: counts.written == 2, "the second line")
    assert (rotated.read_text(), file.read_text()) == ("old\n1\n", "2\n")
    assert not file.stat().st_mode & 0o007


def test_a_full_filesystem_leaves_whole_lines_and_loses_none(tmp_path, monkeypatch):
    file, counts, write, capacity = tmp_path / "audit.log", AuditCounts(), os.write, [10]

    def limited(descriptor, data):
        if not os.path.samestat(os.fstat(descriptor), file.stat()):
            return write(descriptor, data)
        if not (free := capacity[0] - file.stat().st_size):
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[:free])

    file.touch()
    monkeypatch.setattr(os, "write", limited)
    with capture_logs() as events, closing(AuditWriter(str(file), counts)) as writer:
        writer.append(b"first\n")
        writer.append(b"second\n")
        wait_until(lambda: events and file.read_text() == "first\n", "a failed write")
        assert (counts.written, counts.write_errors > 0) == (1, True)
        capacity[0] = 100
        wait_until(lambda: counts.written == 2, "the retry")
    assert (file.read_text(), counts.dropped) == ("first\nsecond\n", 0)
    assert events[0]["event"] == "audit_log_write_failed"


def test_a_stalled_reader_blocks_nothing_and_every_loss_is_counted(
    tmp_path, monkeypatch, set_timeouts
):
    monkeypatch.setattr(audit_writer, "BUFFER_BYTES", 2**21)
    monkeypatch.setattr(audit_writer, "CLOSE_S", 0.2)
    set_timeouts(audit_stall_s=0.0)
    fifo, counts = tmp_path / "fifo", AuditCounts()
    os.mkfifo(fifo)
    with pytest.raises(StartupError, match="cannot open the audit log"):
        AuditWriter(str(fifo), counts)
    with os.fdopen(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        with capture_logs() as events, closing(AuditWriter(str(fifo), counts)) as writer:
            for _ in range(5000):
                writer.append(b"x" * 999 + b"\n")
            overflowed = counts.dropped
        assert 0 < overflowed < counts.dropped
        assert counts.written + counts.dropped >= 5000
        assert {event["event"] for event in events} == {
            "audit_log_stalled",
            "audit_records_dropped",
        }
        assert counts.write_errors > 0
        assert events[-1]["total"] == counts.dropped
        os.set_blocking(reader.fileno(), True)
        assert set(reader.read().splitlines()) == {b"x" * 999}
