"""Finding the current members of a partition at startup."""

from __future__ import annotations

from contextlib import closing

from objstore.consensus import (
    Entry,
    EntryKind,
    Epoch,
    HardState,
    Membership,
    Ready,
    encode_membership,
)
from objstore.metadata.replicas.hosting.partition_members import PartitionMembers
from objstore.metadata.replicas.log import LogEnd, ReplicaLog, log_ends
from objstore.metadata.sqlite.file import open_catalog_writer

OLD, NEW = Membership(("a", "b")), Membership(("a", "b", "c"))


def test_membership_includes_logged_but_unapplied_changes(tmp_path):
    """Followers apply late, so the applied state can lack a voter."""
    with closing(open_catalog_writer(tmp_path / "catalog.sqlite")) as connection:
        log = ReplicaLog(connection)
        log.create()
        log.bootstrap({7: OLD, 8: OLD})
        assert log_ends(connection) == {7: LogEnd(0, 0, OLD), 8: LogEnd(0, 0, OLD)}
        entries = [
            Entry(2, 1, encode_membership(NEW), EntryKind.MEMBERSHIP),
            Entry(3, 2, b"", EntryKind.NO_OP),
        ]
        log.persist(7, Ready(HardState(Epoch(3), "a", 0), entries=entries))
        assert log_ends(connection) == {7: LogEnd(3, 2, NEW), 8: LogEnd(0, 0, OLD)}


def test_membership_is_taken_from_the_most_up_to_date_log():
    """A drive that was offline may list only former members, none of which can lead."""
    members = PartitionMembers({7: NEW.voters})
    for end in (LogEnd(2, 9, OLD), LogEnd(3, 1, NEW), LogEnd(2, 10, OLD)):
        members.find({7: end})
    assert members.known == {7: NEW}
    assert members.unaligned() == []
    members.hear(7, OLD)
    members.find({7: LogEnd(9, 9, NEW)})
    assert members.known == {7: OLD}
    assert members.unaligned() == [7]
