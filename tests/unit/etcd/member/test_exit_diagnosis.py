"""The cause of an etcd exit, and the decision to rebuild the member's data."""

from __future__ import annotations

import socket

import pytest

from objstore.etcd.member import exit_diagnosis
from objstore.etcd.member.exit_diagnosis import ExitDiagnosis, FailedStarts, host_problem
from objstore.etcd.member.ports import port_problem

TAKEN = '{"level":"fatal","msg":"discovery failed","error":"listen tcp 10.0.0.1:9003: bind: address already in use"}'
DAMAGED = '{"level":"fatal","msg":"discovery failed","error":"walpb: crc mismatch"}'
FULL = (
    '{"level":"panic","msg":"failed to create WAL","error":"write 0.tmp: no space left on device"}'
)
OLD = """{"level":"warn","msg":"established TCP streaming connection with remote peer"}
{"level":"panic","msg":"tocommit(192) is out of range [lastIndex(175)]. Was the raft log corrupted, truncated, or lost?"}
panic: tocommit(192) is out of range [lastIndex(175)]. Was the raft log corrupted, truncated, or lost?

goroutine 59 [running]:
go.uber.org/zap/zapcore.CheckWriteAction.OnWrite(0x0?, 0x6d802bae2a324ea4?, {0x0?, 0x0?, 0xc000490740?})
	go.uber.org/zap/zapcore/entry.go:198 +0x65
created by go.etcd.io/etcd/raft.RestartNode
	go.etcd.io/etcd/raft/node.go:242 +0x24a"""
ZEROED = "panic: invalid page type: 0: 0\n\ngoroutine 1:\na\nb\nc\nd\ne"


@pytest.mark.parametrize(
    ("log", "code", "cause", "is_external"),
    [
        (TAKEN, 1, "listen tcp 10.0.0.1:9003: bind: address already in use", True),
        (FULL, 2, "no space left on device", True),
        (DAMAGED, 1, "walpb: crc mismatch", False),
        (OLD, 2, "Was the raft log corrupted, truncated, or lost?", False),
        (ZEROED, 2, "invalid page type: 0: 0", False),
        ("last line", -9, "last line", True),
    ],
)
def test_exit_cause_is_found_among_stack_traces_in_the_etcd_log(log, code, cause, is_external):
    diagnosis = ExitDiagnosis()
    for line in log.encode().split(b"\n"):
        diagnosis.feed(line)
    assert diagnosis.cause.endswith(cause)
    assert diagnosis.is_external(code) == is_external


def test_etcd_data_is_rebuilt_after_three_unexplained_exits_but_not_again_until_etcd_has_run_stably():
    failures = FailedStarts()

    def fail(times, *, is_explained=False):
        for _ in range(times):
            failures.note_exit(ran_s=1.0, is_explained=is_explained)
        return failures.suspects_data

    assert not fail(2)
    assert not fail(10, is_explained=True)
    assert not fail(2)
    assert fail(1)
    failures.note_rebuilt()
    assert not fail(10)
    failures.note_exit(ran_s=3_600.0, is_explained=False)
    assert fail(3)


def test_host_check_reports_a_port_in_use_an_unwritable_directory_and_low_disk_space(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(exit_diagnosis, "FREE_BYTES_MIN", 1)
    assert not host_problem(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as other:
        assert "in use" in port_problem("127.0.0.1", other.getsockname()[1])
    assert "cannot be written" in host_problem(tmp_path / "gone")
    monkeypatch.setattr(exit_diagnosis, "FREE_BYTES_MIN", 2**70)
    assert "MiB free" in host_problem(tmp_path)
