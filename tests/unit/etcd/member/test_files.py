"""The marker files of a managed etcd member, which survive a crash."""

from __future__ import annotations

from objstore.etcd.initial_members import NodeAddress
from objstore.etcd.member.files import MemberFiles, read_fence

OWN = NodeAddress("10.0.0.1", 9002)


def test_interrupted_bootstrap_resumes_with_the_same_options(tmp_path):
    """Other members or another token would create a second etcd cluster."""
    files = MemberFiles(tmp_path, OWN)
    begun = files.begin_bootstrap("a=1,b=2")
    assert MemberFiles(tmp_path, OWN).bootstrap_options() == begun
    assert not files.has_served
    files.record_served()
    assert files.has_served


def test_member_whose_address_changed_counts_as_unable_to_serve_until_the_new_address_is_recorded(
    tmp_path,
):
    """If all nodes have moved, no member finds another, so recovery may treat etcd as lost."""
    files = MemberFiles(tmp_path, OWN)
    log = files.data / "member" / "wal" / "0.wal"
    assert not files.can_serve()
    log.parent.mkdir(parents=True)
    log.touch()
    files.record_served()
    assert files.can_serve()
    moved = MemberFiles(tmp_path, NodeAddress("10.0.0.9", 9002))
    assert not moved.can_serve()
    assert moved.address() == OWN.member_url
    (tmp_path / "address.new").mkdir()  # as a drive that takes no files
    moved.record_served()
    assert not moved.can_serve()
    (tmp_path / "address.new").rmdir()
    moved.record_served()
    assert moved.can_serve()


def test_disaster_recovery_keeps_the_old_etcd_data_and_uses_a_new_cluster_token(tmp_path):
    """An operator can inspect the old data, and the old members are rejected."""
    files = MemberFiles(tmp_path / "etcd", OWN)
    for number in range(2):
        log = files.data / "member" / "wal" / f"{number}.wal"
        log.parent.mkdir(parents=True)
        log.touch()
        assert files.has_data()
        files.record_served()
        files.bootstrap_alone(number)
        assert read_fence(files.directory) == files.generation() == number
        assert not files.has_data()
        assert (files.directory / "lost" / "member" / "wal" / f"{number}.wal").exists()
        assert f"--initial-cluster-token=objstore-{number}" in files.bootstrap_options()
        assert "--initial-cluster=10.0.0.1:9002=https://10.0.0.1:9004" in files.bootstrap_options()


def test_joining_etcd_backs_up_the_old_member_data_and_a_retry_keeps_that_backup(tmp_path):
    files = MemberFiles(tmp_path, OWN)
    for content in ("served", "never served"):
        files.data.mkdir()
        (files.data / "db").write_text(content)
        files.begin_joining("a=1")
        assert not files.data.exists()
        assert not files.has_served
        assert (files.lost / "db").read_text() == "served"


def test_data_that_a_rebuild_has_overruled_outlives_later_rebuilds(tmp_path):
    files = MemberFiles(tmp_path, OWN)
    for generation, content in ((0, "first"), (1, "damaged"), (1, "second"), (2, "third")):
        files.begin_joining("a=1", generation)
        assert files.generation() == generation
        files.data.mkdir()
        (files.data / "db").write_text(content)
        files.record_served(generation)
        files.set_aside()
    kept = {path.parent.name: path.read_text() for path in tmp_path.glob("*/db")}
    assert kept == {"lost-0": "first", "lost-1": "second", "lost": "third"}


def test_a_learner_does_not_count_toward_the_majority_that_prevents_a_recovery(tmp_path):
    files = MemberFiles(tmp_path, OWN)
    files.begin_joining("a=1")
    (files.data / "member" / "wal").mkdir(parents=True)
    (files.data / "member" / "wal" / "0.wal").touch()
    assert not files.can_serve()
    files.record_served()
    assert files.can_serve()
