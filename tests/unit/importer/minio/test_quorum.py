"""What the reader makes of drives that disagree or are damaged."""

import itertools
import random
import shutil
import uuid

import msgspec
import pytest

from objstore.importer.minio.files import walk
from objstore.importer.minio.installation import open_installation
from objstore.importer.options import MinioDrives, Secrets
from objstore.importer.records import DamageError, ItemError
from objstore.model.startup import StartupError
from tests.kit.machines.filesystems import add_system_entries
from tests.kit.minio_files import ConstructedSet, flip, write_file

BODY = random.Random(1).randbytes(3001)


def opened(drives):
    return open_installation(MinioDrives(tuple(drives), Secrets()))


def body_of(stored):
    stored.choose_proof(doubts_etag=False)
    return b"".join(stored.read_verified())


def contents(drives):
    """Return the bodies by key, newest first, and whether each finding is a failure."""
    bodies, findings = {}, {}
    for state in opened(drives).listing("bucket"):
        findings |= {one.key.decode(): one.is_failure for one in state.findings}
        if versions := list(state.versions.values()):
            bodies[versions[0].version.key.decode()] = list(map(body_of, versions))
    return bodies, findings


@pytest.fixture
def four(tmp_path):
    drives = ConstructedSet(tmp_path, 2, 2)
    drives.put("bucket/k", BODY)
    return drives


@pytest.mark.parametrize("minor", range(4))
def test_every_format_of_xl_meta_is_read(tmp_path, minor):
    old = ConstructedSet(tmp_path, 2, 1)
    old.minor = minor
    old.put("bucket/k", b"inline")
    old.put("bucket/k", BODY, BODY[:7], version=1)
    old.put("bucket/k", version=2)
    old.put("bucket/k/hidden__XLDIR__", b"")
    expected = {"k": [b"", BODY + BODY[:7], b"inline"], "k/hidden/": [b""]}
    assert contents(old.drives[1:]) == (expected, {})


@pytest.mark.parametrize(("k", "m"), [(1, 1), (2, 2), (3, 2), (3, 3)])
def test_equal_damage_is_repaired_up_to_the_parity_and_detected_beyond_it(tmp_path, k, m):
    """Equal errors at one offset are the ones that can cancel out in a parity check."""
    old = ConstructedSet(tmp_path, k, m)
    old.put("bucket/k", BODY)
    for count in range(1, k + m + 1):
        for damaged in itertools.combinations(range(k + m), count):
            for position in damaged:
                flip(old.part_file(position, "bucket/k"), 100)
            installation = opened(old.drives)
            stored = installation.find("bucket", b"k").versions["null"]
            if count <= m:
                assert body_of(stored) == BODY
                named = [line.split()[0] for line in installation.damage()]
                assert named == [str(old.drives[position]) for position in damaged]
            else:
                with pytest.raises(DamageError):
                    body_of(stored)
            for position in damaged:
                flip(old.part_file(position, "bucket/k"), 100)


def test_each_block_may_have_other_damaged_shards(four):
    for position, offset in enumerate([40, 600, 1200, 1201]):
        flip(four.part_file(position, "bucket/k"), offset)
    assert contents(four.drives) == ({"k": [BODY]}, {})


def test_a_shard_in_the_wrong_place_is_outvoted(four):
    shutil.copy(four.part_file(0, "bucket/k"), four.part_file(3, "bucket/k"))
    assert contents(four.drives) == ({"k": [BODY]}, {})
    with pytest.raises(DamageError, match="contradict"):
        contents(four.drives[1:])


def test_a_shard_is_used_although_its_metadata_is_damaged(four):
    for position in (0, 1):
        flip(four.drives[position] / "bucket/k/xl.meta", 50)
        four.part_file(position + 2, "bucket/k").unlink()
    assert contents(four.drives) == ({"k": [BODY]}, {})
    flip(four.drives[2] / "bucket/k/xl.meta", 50)
    assert contents(four.drives) == ({}, {"k": True})


@pytest.mark.parametrize(
    "etag", [uuid.UUID(int=7, version=4).hex, "a" * 32 + "-1", "a" * 32 + "-5"]
)
def test_bitrot_hashes_verify_a_body_whose_etag_is_no_digest(tmp_path, etag):
    old = ConstructedSet(tmp_path, 1, 0)
    old.put("bucket/k", BODY, user={"etag": etag})
    assert contents(old.drives) == ({"k": [BODY]}, {})
    flip(old.part_file(0, "bucket/k"), -1)
    with pytest.raises(DamageError):
        contents(old.drives)


def test_a_stale_drive_brings_nothing_back_even_beside_a_lost_one(four):
    four.put("bucket/deleted", BODY, on=[0])
    four.put("gone/k", b"x", on=[0])
    four.put("bucket/k", b"newer", on=[1, 2, 3])
    for drives in (four.drives, four.drives[:3]):
        assert contents(drives) == ({"k": [b"newer"]}, {"deleted": False})
        assert opened(drives).buckets() == ["bucket"]
    assert contents(four.drives[:2]) == ({}, {"deleted": True, "k": True})


def test_tags_follow_the_majority_and_a_tie_fails(four):
    four.tag("bucket/k", "a=1", on=[1, 2])
    assert contents(four.drives) == ({}, {"k": True})
    assert opened(four.drives[:3]).find("bucket", b"k").versions["null"].version.tags == "a=1"


@pytest.mark.parametrize("loss", ["healing", "metadata", "bucket"])
def test_lost_files_are_not_taken_for_a_deletion(four, loss):
    for drive in four.drives[1:]:
        (drive / "bucket/k/xl.meta").unlink()
        if loss == "healing":
            write_file(drive / ".minio.sys/buckets/.healing.bin", b"")
            shutil.rmtree(drive / "bucket/k")
        elif loss == "bucket":
            shutil.rmtree(drive / "bucket")
    assert contents(four.drives) == ({}, {"k": True})


def test_a_damaged_file_still_shows_that_its_drive_has_the_key(four):
    four.put("bucket/lost", b"x", on=[0, 1])
    flip(four.drives[0] / "bucket/lost/xl.meta", 50)
    assert contents(four.drives)[1] == {"lost": True}


@pytest.mark.parametrize(("arguments", "gaps"), [("/d{1...4}", 0), ("/d{1...8}", 1)])
def test_without_format_json_the_list_of_pools_tells_whether_a_set_is_missing(
    four, arguments, gaps
):
    pools = msgspec.msgpack.encode({"pls": [{"cl": arguments}]})
    four.put(".minio.sys/pool.bin", b"\1\0\1\0" + pools)
    for drive in four.drives:
        (drive / ".minio.sys/format.json").write_text("")
    assert len(opened(four.drives).gaps) == gaps
    assert contents(four.drives[::-1]) == ({"k": [BODY]}, {})


def test_an_unreadable_version_fails_alone_and_deleted_ones_are_left_out(four):
    internal = "x-minio-internal-"
    four.put("bucket/k", b"1", version=1, system={internal + "transition-status": b"complete"})
    four.put("bucket/k", b"2", version=2, system={internal + "compression": b"unknown"})
    four.put("bucket/k", b"3", version=3, system={internal + "purgestatus": b"arn=PENDING;"})
    four.put("bucket/k", version=4, system={internal + "free-version": b""})
    state = opened(four.drives).find("bucket", b"k")
    assert list(state.versions) == ["null"]
    assert [uuid.UUID(one.version_id).int for one in state.findings] == [2, 1]
    assert all("start MinIO" in one.reason for one in state.findings)


def test_system_entries_are_ignored_but_objects_with_their_names_are_not(four):
    four.put("bucket/a/.gitkeep", BODY)
    for drive in four.drives:
        add_system_entries(drive)
        write_file(drive / "bucket/k/.AppleDouble/xl.meta", b"\0\5\x16\7")
    assert contents(four.drives) == ({"k": [BODY], "a/.gitkeep": [BODY]}, {})


def test_identities_may_be_named_like_system_entries(four):
    """A group that the import overlooked would take its Deny with it."""
    names = [
        "groups/._g/members.json",
        "policydb/groups/._g.json",
        "users/quota.user/identity.json",
    ]
    for name in names:
        four.put(f".minio.sys/config/iam/{name}", b"{}")
    four.put(".minio.sys/config/iam/policydb/users/._alice.json", b"\0\5\x16\7")
    found = opened(four.drives).paths("config/iam/")
    assert sorted(found) == [f"config/iam/{name}" for name in names]


def test_files_that_are_no_objects_are_named(four):
    orphan = f"orphan/{uuid.UUID(int=1)}/part.1"
    for name in ("loose.txt", "old/xl.json", orphan):
        write_file(four.drives[2] / "bucket" / name, b"{}")
    (four.drives[1] / "bucket/link").symlink_to(".")
    expected = {"loose.txt": False, "orphan": False, "old": True, "link": True}
    assert contents(four.drives) == ({"k": [BODY]}, expected)
    write_file(four.drives[3] / "bucket" / orphan, b"{}")
    assert contents(four.drives)[1] == expected | {"orphan": True}


def test_pools_are_merged_and_a_missing_one_is_a_gap(four, tmp_path):
    second = ConstructedSet(tmp_path / "second", 1, 1)
    pools = b"\1\0\1\0" + msgspec.msgpack.encode(
        {"pls": [{"cl": "/a{1...4}"}, {"cl": "/b{1...2}"}]}
    )
    for pool in (four, second):
        pool.put(".minio.sys/pool.bin", pools)
    second.put("bucket/k", b"moved")
    assert contents(four.drives + second.drives) == ({"k": [b"moved"]}, {})
    assert not opened(four.drives + second.drives).gaps
    assert "/b{1...2}" in opened(four.drives).gaps[0]
    with pytest.raises(ItemError, match="missing"):  # It could have a policy that denies something.
        list(opened(four.drives).paths("config/iam/"))


def test_a_drive_of_another_installation_or_a_copy_is_refused(four, tmp_path):
    other = ConstructedSet(tmp_path / "other", 2, 2, installation="other")
    with pytest.raises(StartupError, match="different MinIO installations"):
        opened([*four.drives[1:], other.drives[0]])
    with pytest.raises(StartupError, match="copies"):
        opened([*four.drives, shutil.copytree(four.drives[0], tmp_path / "copy")])


def test_ranges_are_exact_in_any_order_and_the_last_one_verifies(tmp_path):
    old = ConstructedSet(tmp_path, 1, 0)
    old.put("bucket/k", BODY)
    stored = opened(old.drives).find("bucket", b"k").versions["null"]
    stored.choose_proof(doubts_etag=False)
    for start, size in [(0, 700), (700, 1400), (700, 1400), (2100, 901), (1, 1)]:
        assert b"".join(stored.read_range(start, size)) == BODY[start : start + size]
    flip(old.part_file(0, "bucket/k"), 40)
    with pytest.raises(DamageError):
        list(stored.read_range(3000, 1))


def test_a_walk_yields_each_path_of_large_trees_once(tmp_path):
    for name, numbers in (("a", range(1100)), ("b", range(50, 1200))):
        for number in numbers:
            write_file(tmp_path / name / str(number), b"")
    found = walk([bytes(tmp_path / name) + b"/" for name in "abc"], b"")
    assert sorted(int(path) for path, _ in found) == list(range(1200))
