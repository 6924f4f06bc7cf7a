"""The import command on constructed drives, which include the layouts that no available MinIO release writes."""

import base64
import random
import shutil
import uuid
import zlib

import msgspec
import pytest

from objstore.importer.minio import source
from objstore.model.limits import MIB
from tests.kit.clients.importing import bucket_state
from tests.kit.minio_files import ConstructedSet, etag, flip, write_file

BODY = random.Random(1).randbytes(3001)
LARGE = random.Random(2).randbytes(5 * MIB)


@pytest.fixture
def run(run_import, server, target):
    """With --include, the import leaves the users of the shared server alone."""
    return lambda *words: run_import(*words, "--include", f"{target}/*", to=server.endpoint_url)


@pytest.fixture
def bodies(s3, target):
    def read():
        keys = [one["Key"] for one in s3.list_objects_v2(Bucket=target).get("Contents", [])]
        return {key: s3.get_object(Bucket=target, Key=key)["Body"].read() for key in keys}

    return read


@pytest.fixture
def put_file(tmp_path, target):
    write_file(tmp_path / "fs/.minio.sys/format.json", {"format": "fs", "fs": {"version": "2"}})

    def put(key, *parts, **meta):
        write_file(tmp_path / "fs" / target / key, b"".join(parts))
        listed = [{"number": n, "size": len(part)} for n, part in enumerate(parts, 1)]
        record = {"meta": {"etag": etag(*parts)} | meta, "parts": listed if parts[1:] else None}
        write_file(tmp_path / "fs/.minio.sys/buckets" / target / key / "fs.json", record)
        return tmp_path / "fs" / target / key

    return put


def test_the_plain_file_layout_is_imported(s3, target, run, bodies, put_file, tmp_path):
    put_file("a/b", BODY, **{"X-Amz-Meta-Owner": "app", "X-Amz-Tagging": "k=v"})
    put_file("parts", LARGE, BODY)
    put_file("random", BODY, etag="f" * 32 + "-1")
    write_file(tmp_path / "fs" / target / "by-hand.png", b"png")
    (tmp_path / "fs" / target / "folder").mkdir()
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    write_file(tmp_path / "fs/.minio.sys/buckets" / target / "tagging.xml", tags)
    assert run(tmp_path / "fs", "--dry-run").summary["versions_copied"] == 5
    assert target not in [one["Name"] for one in s3.list_buckets()["Buckets"]]

    assert run(tmp_path / "fs").code == run(tmp_path / "fs", "--verify").code == 0
    files = {"a/b": BODY, "parts": LARGE + BODY, "random": BODY, "by-hand.png": b"png"}
    assert bodies() == files | {"folder/": b""}
    state = bucket_state(s3, target)
    assert state["a/b", "null"]["Metadata"] == {"owner": "app"}
    assert state["a/b", "null"]["tags"] == {"k": "v"}
    assert state["by-hand.png", "null"]["ContentType"] == "image/png"
    assert s3.head_object(Bucket=target, Key="parts", PartNumber=2)["ContentLength"] == len(BODY)
    assert s3.get_bucket_tagging(Bucket=target)["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert run(tmp_path / "fs").summary["versions_copied"] == 0


def test_no_way_to_upload_stores_a_damaged_body(s3, target, run, bodies, put_file, tmp_path):
    ways = {
        "batch": [BODY],
        "buffered": [LARGE[:100_000]],
        "streamed": [LARGE[: 2 * MIB]],
        "parts": [LARGE, BODY],
        "ranges": [LARGE[: 2 * MIB], BODY],
    }
    for key, parts in ways.items():
        flip(put_file(key, *parts), 5)
    put_file("emptied", BODY).write_bytes(b"")
    for options in (["--dry-run", "--deep"], []):
        outcome = run(tmp_path / "fs", *options)
        assert (outcome.code, outcome.failures.keys()) == (1, {*ways, "emptied"})
        assert all("does not match its ETag" in reason for reason in outcome.failures.values())
    assert not bodies()
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=target)
    assert run(tmp_path / "fs", "--ignore-etags").code == 0
    assert bodies() == {
        path.name: path.read_bytes() for path in (tmp_path / "fs" / target).iterdir()
    }


def test_ignore_etags_still_verifies_the_bitrot_hashes(target, run, bodies, tmp_path):
    old = ConstructedSet(tmp_path, 1, 0)
    for key in ("intact", "damaged"):
        old.put(f"{target}/{key}", BODY, user={"etag": "0" * 32})
    flip(old.part_file(0, f"{target}/damaged"), 50)
    assert run(*old.drives).failures.keys() == {"intact", "damaged"}
    assert run(*old.drives, "--ignore-etags").failures.keys() == {"damaged"}
    assert bodies() == {"intact": BODY}


def test_a_composite_checksum_is_kept_and_a_bad_header_fails_alone(s3, target, run, tmp_path):
    old = ConstructedSet(tmp_path, 2, 1)
    crc = zlib.crc32(zlib.crc32(BODY).to_bytes(4)).to_bytes(4)
    user = {"etag": etag(bytes.fromhex(etag(BODY))) + "-1"}
    old.put(f"{target}/k", BODY, user=user, system={"x-minio-internal-crc": b"\x48%b\1" % crc})
    old.put(f"{target}/k", b"x", version=1, user={"X-Amz-Meta-A": msgspec.Raw(b"\xa1\xe9")})
    assert "not valid UTF-8" in run(tmp_path / "drive{0...2}").failures["k"]
    found = s3.head_object(Bucket=target, Key="k", ChecksumMode="ENABLED")
    assert found["ChecksumCRC32"] == base64.b64encode(crc).decode() + "-1"


def test_what_a_copy_on_minio_leaves_behind_is_ignored(target, run, bodies, tmp_path):
    old = ConstructedSet(tmp_path, 2, 2)
    system = {
        "X-Minio-Internal-Server-Side-Encryption-Context": b"e30=",
        "x-minio-internal-crc": b" \0\x0e\0" + bytes(43),
    }
    old.put(f"{target}/k", BODY, user={"x-amz-object-lock-legal-hold": "ON"}, system=system)
    old.copy_onto_itself(f"{target}/k")
    assert "lock headers" in run(*old.drives).output
    assert bodies() == {"k": BODY}
    assert run(*old.drives, "--verify").code == 0


def test_objects_and_locks_are_rescued_without_the_system_directory(s3, target, run, tmp_path):
    old = ConstructedSet(tmp_path, 2, 2)
    old.put(f"{target}/k", BODY, version=1, user={"x-amz-object-lock-legal-hold": "ON"})
    for drive in old.drives:
        shutil.rmtree(drive / ".minio.sys")
    outcome = run(*old.drives[1:3])
    assert (outcome.code, list(outcome.failures)) == (1, [""])
    found = s3.get_object(Bucket=target, Key="k", VersionId=str(uuid.UUID(int=1)))
    assert (found["Body"].read(), found["ObjectLockLegalHoldStatus"]) == (BODY, "ON")


def test_damage_after_an_import_deletes_no_copy(target, run, bodies, tmp_path):
    old, journal = ConstructedSet(tmp_path, 2, 2), ("--journal", tmp_path / "journal")
    keys = ("damaged", "no-metadata", "minority", "deleted")
    for key in keys:
        old.put(f"{target}/{key}", BODY)
    assert run(*old.drives, *journal).code == 0
    for drive in old.drives:
        flip(drive / target / "damaged/xl.meta", 50)
        (drive / target / "no-metadata/xl.meta").unlink()
        shutil.rmtree(drive / target / "deleted")
    for drive in old.drives[1:]:
        shutil.rmtree(drive / target / "minority")
    assert run(*old.drives, "--verify").summary["differences"] == {"extra": 1, "unverified": 3}
    assert run(old.drives[3], *journal, "--overwrite").code == 1
    assert bodies() == dict.fromkeys(keys, BODY)
    assert run(*old.drives, *journal, "--overwrite").code == 1
    assert bodies() == dict.fromkeys(keys[:3], BODY)


def test_a_server_that_starts_during_the_import_fails_it(target, run, tmp_path, monkeypatch):
    old, page = ConstructedSet(tmp_path, 1, 0), source._page
    old.put(f"{target}/k", BODY)

    def start_minio(states):
        (old.drives[0] / ".minio.sys/tmp").mkdir(exist_ok=True)
        return page(states)

    monkeypatch.setattr(source, "_page", start_minio)
    outcome = run(*old.drives)
    assert (outcome.code, "stop MinIO" in outcome.output) == (2, True)


def test_slips_are_refused(target, run, run_import, tmp_path):
    old = ConstructedSet(tmp_path / "drives", 1, 1)
    old.put(f"{target}/k", BODY)
    for outcome, advice in (
        (run(*old.drives, "--watch"), "MinIO's URL"),
        (run_import(*old.drives), "--include"),
        (run(tmp_path / "drives"), "each directory that has .minio.sys"),
        (run(old.drives[0] / target), "all of MinIO's drives"),
        (run(tmp_path / "a", tmp_path / "b"), "does not exist"),
    ):
        assert outcome.code == 2
        assert advice in outcome.output
