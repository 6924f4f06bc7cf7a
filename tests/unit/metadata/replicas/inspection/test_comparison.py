"""Comparing the replicas of a partition by the contents of their files."""

from __future__ import annotations

from contextlib import closing

import pytest

from objstore.consensus import Entry, EntryKind, Epoch, HardState, Membership, Ready
from objstore.metadata.replicas.inspection.comparison import (
    Agreement,
    ReplicaReading,
    compare_replicas,
    read_replicas,
)
from objstore.metadata.replicas.log import LogEnd, ReplicaLog
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.model.names import DriveId, PartitionId

P = PartitionId(3)
A, B, C = (DriveId(name) for name in "abc")
GOOD = ReplicaReading(7, b"hash", b"rows")


@pytest.mark.parametrize(
    ("other", "agreement", "text"),
    [
        (GOOD, Agreement.SAME, ""),
        (ReplicaReading(6, b"older", b"other"), Agreement.BEHIND, "c"),
        (ReplicaReading(7, b"other", b"rows"), Agreement.DIFFERENT, "a, b, c"),
        (ReplicaReading(7, b"hash", b"other"), Agreement.DIFFERENT, "a, b, c"),
        (ReplicaReading(7, b"hash", b"", "row"), Agreement.DAMAGED, "c: row"),
        (None, Agreement.MISSING, "c"),
    ],
)
def test_comparison_reports_how_a_replica_differs_from_two_healthy_ones(other, agreement, text):
    """Equal state hashes do not imply equal rows, because damage bypasses the log."""
    readings = {A: {P: GOOD}, B: {P: GOOD}, C: {} if other is None else {P: other}}
    assert list(compare_replicas({P: frozenset((A, B, C))}, readings)) == [(P, agreement, text)]


def test_lagging_replicas_with_equal_applied_index_but_different_hashes_are_reported_as_different():
    readings = {
        A: {P: GOOD},
        B: {P: ReplicaReading(6, b"1", b"")},
        C: {P: ReplicaReading(6, b"2", b"")},
    }
    ((_, agreement, _),) = compare_replicas({P: frozenset((A, B, C))}, readings)
    assert agreement is Agreement.DIFFERENT


def test_comparison_skips_former_replicas_and_unused_partitions():
    left = ReplicaReading(2, b"old", b"old")
    readings = {A: {P: GOOD}, B: {P: GOOD}, C: {P: left}}
    homes = {P: frozenset((A, B)), PartitionId(4): frozenset((A, B))}
    assert list(compare_replicas(homes, readings)) == [(P, Agreement.SAME, "")]


def test_replica_that_is_not_yet_a_voter_is_reported_as_joining():
    """With only two voters, losing one drive would leave no quorum."""
    old, new = LogEnd(1, 7, Membership((A, B), (C,))), LogEnd(1, 8, Membership((A, B, C)))
    readings = {drive: {P: GOOD._replace(end=old)} for drive in (A, B, C)}
    assert list(compare_replicas({P: frozenset((A, B, C))}, readings)) == [
        (P, Agreement.JOINING, "c")
    ]
    readings[B] = {P: GOOD._replace(end=new)}
    assert list(compare_replicas({P: frozenset((A, B, C))}, readings)) == [(P, Agreement.SAME, "")]


@pytest.mark.parametrize(
    ("indexes", "agreement"),
    [((1, 2), Agreement.BEHIND), ((2,), Agreement.MISSING), ((), Agreement.MISSING)],
)
def test_follower_that_applied_nothing_is_behind_if_its_log_has_the_first_entry(
    tmp_path, indexes, agreement
):
    """A new store can stop before its followers apply anything."""
    path = tmp_path / "catalog.sqlite"
    with closing(open_catalog_writer(path)) as connection:
        log = ReplicaLog(connection)
        log.create()
        log.bootstrap({P: Membership((A, B, C))})
        entries = [Entry(1, index, b"", EntryKind.NO_OP) for index in indexes]
        log.persist(P, Ready(HardState(Epoch(1), A, 0), entries=entries))
    for follower in (read_replicas(path), read_replicas(path, P)):
        readings = {A: {P: GOOD}, B: {P: GOOD}, C: follower}
        found = compare_replicas({P: frozenset((A, B, C))}, readings)
        assert list(found) == [(P, agreement, "c")]


def test_damaged_row_is_detected_by_its_checksum(tmp_path):
    """This identifies which of two differing replicas is the damaged one."""
    path = tmp_path / "catalog.sqlite"
    with closing(open_catalog_writer(path)) as connection:
        connection.execute("INSERT INTO partitions VALUES (3, 1, 5, 9, 0, x'AA')")
        assert read_replicas(path)[P].damage == ""
        assert read_replicas(path)[P][:2] == (5, b"\xaa")
        connection.execute("INSERT INTO results VALUES (3, 5, 0, x'0102030405060708090a')")
        assert "checksum" in read_replicas(path)[P].damage
