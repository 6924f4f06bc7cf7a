"""`objstore-node check`: an operator sees whether all copies are there, whole and the same."""

from __future__ import annotations

from contextlib import closing

import apsw
import boto3
import pytest

from objstore.integrity.store_check import check_store
from objstore.integrity.store_reader import read_layout
from objstore.metadata.replicas.inspection.comparison import Agreement, read_replicas
from objstore.metadata.sqlite.extent_owners import owners_of
from objstore.model.startup import StartupError
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.layouts import TINY
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.usefixtures("tiny_layout")

BUCKET = "check"


def write(server):
    client = boto3.client("s3", **server.client_arguments())
    for number in range(20):
        client.put_object(Bucket=BUCKET, Key=f"small-{number}", Body=b"x" * 100)
    for number in range(3):
        client.put_object(Bucket=BUCKET, Key=f"large-{number}", Body=bytes([number]) * 300_000)


def settled(directories):
    """Return the outcome when the last followers have applied and the last shards have arrived."""
    return wait_until(
        lambda: check_store(directories),
        accept=lambda result: result.is_whole and not result.findings,
    )


def test_what_is_whole_and_what_is_not(tmp_path):
    """Beside a server and without one; a lost shard, a changed shard and a changed row are each told."""
    directories = [tmp_path / f"d{number}" for number in range(3)]
    with TinyServer(directories, buckets=[BUCKET]) as server:
        write(server)
        result = settled(directories)
        assert result.is_whole, list(result.lines())
        assert [checked.shards for checked in result.directories] == [3, 3, 3]
        server.stop()
    lost, changed, catalogue = directories
    next(lost.glob("shards/*/*")).unlink()
    shard = next(changed.glob("shards/*/*"))
    data = bytearray(shard.read_bytes())
    data[-1] ^= 1
    shard.write_bytes(data)
    with closing(apsw.Connection(str(catalogue / "catalog.sqlite"))) as connection:
        connection.execute("UPDATE objects SET size=size+1 WHERE key=?", (b"small-3",))
    result = check_store(directories)
    assert [len(checked.missing) for checked in result.directories] == [1, 0, 0]
    assert [len(checked.damaged) for checked in result.directories] == [0, 1, 0]
    assert [finding.split(" (")[0].split(": ")[1] for finding in result.findings] == ["damaged"]
    done = run_program(["check", *directories], {}, tuned=TINY)
    assert done.returncode == 1
    assert f"{lost}: 2 shards verified, 1 missing, 0 damaged" in done.stdout
    assert "0 different, 0 missing, 1 damaged" in done.stdout


def test_directories_without_a_store_are_refused_by_name(tmp_path):
    """To say that nothing is wrong would be a lie; the fault may be a slip of the keyboard."""
    with pytest.raises(StartupError) as refused:
        check_store([tmp_path, tmp_path / "slip"])
    assert [cause.split(": ", 1) for cause in refused.value.causes] == [
        [str(tmp_path), "there is no catalog in it"],
        [str(tmp_path / "slip"), "there is no such directory"],
    ]


def test_objects_that_cannot_be_read_are_named(tmp_path):
    """In one directory there is no second copy; a person wants to know of which object, not of which file."""
    with TinyServer([tmp_path / "d"], buckets=[BUCKET]) as server:
        write(server)
        client = boto3.client("s3", **server.client_arguments())
        place = {"Bucket": BUCKET, "Key": "in parts"}
        place["UploadId"] = client.create_multipart_upload(**place)["UploadId"]
        part = client.upload_part(**place, PartNumber=1, Body=b"p" * 300_000)
        parts = [{"PartNumber": 1, "ETag": part["ETag"]}]
        client.complete_multipart_upload(**place, MultipartUpload={"Parts": parts})
        assert check_store([tmp_path / "d"]).is_whole
        for shard in (tmp_path / "d").glob("shards/*/*"):
            if b"\x01" * 100 in (data := shard.read_bytes()) or b"p" * 100 in data:
                shard.unlink()
        result = check_store([tmp_path / "d"])
    assert sorted(result.unreadable) == [f"{BUCKET}/in parts", f"{BUCKET}/large-1"]
    assert not result.is_whole
    assert "objects that cannot be read: 2" in result.lines()
    layout = read_layout([tmp_path / "d"])
    assert list(layout.buckets.values()) == [BUCKET]
    assert list(owners_of(tmp_path / "d" / "catalog.sqlite", range(1024), set())) == []


def test_a_directory_that_was_not_named_is_told(tmp_path):
    """Without it hundreds of copies seem to be lost."""
    directories = [tmp_path / name for name in "abc"]
    with TinyServer(directories):
        pass
    result = check_store(directories[:2])
    assert [(d.directory, bool(d.problem)) for d in result.directories] == [
        (directories[0], False),
        (directories[1], False),
        (directories[2], True),
    ]


@pytest.mark.parametrize("is_meanwhile", [False, True])
def test_a_directory_without_its_catalogue_is_told(tmp_path, monkeypatch, is_meanwhile):
    """A server gives up a catalogue that it doubts, also while somebody checks: the others are looked at all the same."""
    directories = [tmp_path / name for name in "abc"]
    with TinyServer(directories):
        pass
    gone = directories[0] / "catalog.sqlite"

    def read_and_lose(path, history):
        found = read_replicas(path, history=history)
        gone.unlink(missing_ok=True)
        return found

    if is_meanwhile:
        monkeypatch.setattr("objstore.integrity.store_check.read_replicas", read_and_lose)
    else:
        gone.unlink()
    problems = [bool(checked.problem) for checked in check_store(directories).directories]
    assert problems == [True, False, False]


def test_lagging_replicas_do_not_hide_the_faults(tmp_path, monkeypatch):
    """Only the first 20 findings are printed."""
    with TinyServer([tmp_path / "d"]):
        pass
    states = [*[Agreement.BEHIND] * 30, Agreement.MISSING, Agreement.DAMAGED]
    compared = [(partition, state, "a") for partition, state in enumerate(states)]
    monkeypatch.setattr("objstore.integrity.store_check.compare_replicas", lambda *_: compared)
    shown = [line for line in check_store([tmp_path / "d"]).lines() if "  partition " in line]
    assert shown[:3] == [
        "  partition 31: damaged (a)",
        "  partition 30: missing (a)",
        "  partition 0: behind (a)",
    ]
