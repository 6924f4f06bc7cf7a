"""What outlives a crash of a node whose etcd was about to begin."""

from __future__ import annotations

from objstore.cluster.etcd.initial_members import NodeAddress
from objstore.cluster.etcd.member_files import MemberFiles

OWN = NodeAddress("10.0.0.1", 9002)


def test_a_founding_that_was_cut_off_goes_on_as_the_one_that_it_was(tmp_path):
    """With other members, or under another name, there would be two clusters of etcd."""
    files = MemberFiles(tmp_path, OWN)
    begun = files.begin_founding("a=1,b=2")
    assert MemberFiles(tmp_path, OWN).founding_options() == begun
    assert not files.has_served
    files.note_served()
    assert files.has_served


def test_a_member_that_nobody_finds_cannot_serve(tmp_path):
    """Where all machines got new addresses no member finds another: etcd may begin anew, as if its data were lost."""
    files = MemberFiles(tmp_path, OWN)
    log = files.data / "member" / "wal" / "0.wal"
    assert not files.can_serve()
    log.parent.mkdir(parents=True)
    log.touch()
    files.note_served()
    assert files.can_serve()
    moved = MemberFiles(tmp_path, NodeAddress("10.0.0.9", 9002))
    assert not moved.can_serve()
    assert moved.address() == OWN.member_url
    (tmp_path / "address.new").mkdir()  # as a drive that takes no files
    moved.note_served()
    assert not moved.can_serve()
    (tmp_path / "address.new").rmdir()
    moved.note_served()
    assert moved.can_serve()


def test_an_etcd_that_begins_anew_leaves_what_was_there_to_be_looked_at(tmp_path):
    """Somebody may find out why it was lost, or what was in it; the new one has another name, so that the old is refused."""
    files = MemberFiles(tmp_path / "etcd", OWN)
    for number in range(2):
        log = files.data / "member" / "wal" / f"{number}.wal"
        log.parent.mkdir(parents=True)
        log.touch()
        assert files.has_data()
        files.note_served()
        files.found_alone(number)
        assert files.recoveries() == number
        assert not files.has_data()
        assert (files.directory / "lost" / "member" / "wal" / f"{number}.wal").exists()
        assert f"--initial-cluster-token=objstore-{number}" in files.founding_options()
        assert "--initial-cluster=10.0.0.1:9002=https://10.0.0.1:9004" in files.founding_options()


def test_a_member_joins_without_leftovers_and_a_failed_join_keeps_the_old_data(tmp_path):
    files = MemberFiles(tmp_path, OWN)
    for content in ("served", "never served"):
        files.data.mkdir()
        (files.data / "db").write_text(content)
        files.begin_joining("a=1")
        assert not files.data.exists()
        assert not files.has_served
        assert (files.lost / "db").read_text() == "served"
