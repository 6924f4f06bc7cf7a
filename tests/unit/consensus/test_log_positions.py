"""Which replica may serve a read without a leader."""

from __future__ import annotations

import pytest

from objstore.consensus.log_positions import LogPosition, current_replicas

VOTERS = ("a", "b", "c")


def running(name, epoch, last, applied, led=None):
    return LogPosition(name, epoch, last, led, applied, VOTERS)


def stopped(name, epoch, last, led=None):
    return LogPosition(name, epoch, last, led, 0, ())


@pytest.mark.parametrize(
    ("positions", "expected"),
    [
        pytest.param([running("c", 2, 9, 9)], [], id="no majority"),
        pytest.param([running("c", 2, 9, 9), stopped("x", 2, 9)], [], id="the other is no voter"),
        pytest.param([running("c", 2, 9, 9), stopped("b", 2, 9)], ["c"], id="equal logs"),
        pytest.param([running("c", 2, 9, 9), stopped("b", 1, 4)], ["c"], id="the other is behind"),
        pytest.param([running("c", 2, 9, 9), stopped("b", 2, 10)], [], id="the other is ahead"),
        pytest.param([running("c", 2, 10, 9), stopped("b", 2, 9)], [], id="a third leader may have committed"),
        pytest.param([running("c", 2, 12, 9, led=9), stopped("b", 2, 9)], ["c"], id="the reader led"),
        pytest.param([running("c", 2, 10, 9), stopped("b", 2, 10, led=9)], ["c"], id="the other led"),
        pytest.param([running("c", 2, 10, 9), stopped("b", 2, 10, led=10)], [], id="a commit is not applied"),
        pytest.param([running("c", 2, 9, 9, led=9), stopped("b", 3, 11)], [], id="a later epoch"),
    ],
)  # fmt: skip
def test_a_replica_is_current_only_if_no_later_write_can_have_been_acknowledged(
    positions, expected
):
    assert current_replicas(positions) == expected
