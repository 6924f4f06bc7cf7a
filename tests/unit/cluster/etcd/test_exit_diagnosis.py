"""Why an etcd ended, in a line that people can read, and whether its data has to go."""

from __future__ import annotations

import pytest

from objstore.cluster.etcd.exit_diagnosis import ExitDiagnosis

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


@pytest.mark.parametrize(
    ("said", "cause", "is_useless"),
    [
        (TAKEN, "listen tcp 10.0.0.1:9003: bind: address already in use", False),
        (FULL, "no space left on device", False),
        (DAMAGED, "walpb: crc mismatch", True),
        (OLD, "Was the raft log corrupted, truncated, or lost?", True),
        ("Killed", "Killed", False),
    ],
)
def test_only_data_that_is_of_no_use_is_given_up(said, cause, is_useless):
    """A member whose port is taken, or whose drive is full, has all that it had, and may be needed for a majority."""
    words = ExitDiagnosis()
    for line in said.encode().split(b"\n"):
        words.hear(line)
    assert words.cause.endswith(cause)
    assert words.data_is_useless == is_useless
