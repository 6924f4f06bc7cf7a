"""`objstore-node backup` and `restore`: what comes back is what was there, also when the server went on writing."""

from __future__ import annotations

import os
import shutil
import threading

import boto3
import pytest
from click.testing import CliRunner

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.cli.backup import backup
from objstore.cli.restore import restore
from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.plan import decide
from objstore.integrity.store_check import check_store
from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from objstore.testing import S3Server
from tests.kit.machines.loop_drives import LoopDrives
from tests.needs import require
from tests.samples.write_stores import LARGE, contents_of, fill

pytestmark = pytest.mark.system

BUCKET = "data"
COMMANDS = {"backup": backup, "restore": restore}


def test_everything_comes_back_beside_the_original(tmp_path):
    """Every key, version, header, checksum and open upload; while the first store goes on."""
    with S3Server([tmp_path / "a"]) as server:
        client = boto3.client("s3", **server.client_arguments())
        fill(client)
        made = create_backup([tmp_path / "a"], Request(tmp_path / "backup"))
        assert made.manifest.unreadable == ()
        contents = contents_of(client)
        restore_backup(made.folder, [tmp_path / "b"], as_new=True)
        with S3Server([tmp_path / "b"]) as restored:
            assert contents_of(boto3.client("s3", **restored.client_arguments())) == contents


def test_what_was_answered_before_is_there_and_all_of_it_can_be_read(tmp_path):
    """Three directories, with writers and deletes from before the backup until after it."""
    directories = [tmp_path / name for name in "abc"]
    answered, is_over = [], threading.Event()

    def write(client, name):
        number = 0
        while not is_over.is_set():
            key = f"{name}-{number:06d}"
            client.put_object(Bucket=BUCKET, Key=key, Body=LARGE if number % 5 == 0 else b"small")
            if number >= 10:
                client.delete_object(Bucket=BUCKET, Key=f"{name}-{number - 10:06d}")
            answered.append(key)
            number += 1

    with S3Server(directories, buckets=[BUCKET]) as server:
        clients = [boto3.client("s3", **server.client_arguments()) for _ in range(3)]
        writers = [threading.Thread(target=write, args=(c, n)) for n, c in enumerate(clients)]
        for writer in writers:
            writer.start()
        while len(answered) < 60:
            is_over.wait(0.01)
        before = list(answered)
        made = create_backup(directories, Request(tmp_path / "backup"))
        is_over.set()
        for writer in writers:
            writer.join()
    assert made.manifest.unreadable == ()
    places = [tmp_path / "restored" / name for name in "xyz"]
    places[0].parent.mkdir()
    restore_backup(made.folder, places)
    with S3Server(places) as server:
        client = boto3.client("s3", **server.client_arguments())
        keys = [o["Key"] for o in client.list_objects_v2(Bucket=BUCKET)["Contents"]]
        for key in keys:
            body = client.get_object(Bucket=BUCKET, Key=key)["Body"].read()
            assert body in {LARGE, b"small"}
        newest = {key[0]: key for key in before}
        # Its successors may have replaced it since, but nothing that is older than them all is left.
        assert all(max(k for k in keys if k[0] == name) >= key for name, key in newest.items())
        server.stop()
    assert check_store(places).unreadable == []


def test_the_next_backup_copies_what_is_new_and_old_ones_go(tmp_path):
    """Each stands for itself: the first can be removed, and the second is whole."""
    store, to = tmp_path / "a", tmp_path / "backup"
    with S3Server([store], buckets=[BUCKET]) as server:
        client = boto3.client("s3", **server.client_arguments())
        client.put_object(Bucket=BUCKET, Key="one", Body=LARGE)
        create_backup([store], Request(to))
        client.put_object(Bucket=BUCKET, Key="two", Body=LARGE)
        second = create_backup([store], Request(to, keep=1))
        assert [path for path, _ in backups_in(to)] == [second.folder]
        client.delete_object(Bucket=BUCKET, Key="one")
    restore_backup(second.folder, [tmp_path / "b"])
    assert check_store([tmp_path / "b"]).is_whole
    assert len(list((tmp_path / "b").glob("shards/*/*"))) == 2


def test_what_the_store_has_lost_is_named_and_the_rest_is_saved(tmp_path):
    """A backup that fails for one damaged object would leave all the others without one."""
    store = tmp_path / "a"
    with S3Server([store], buckets=[BUCKET]) as server:
        client = boto3.client("s3", **server.client_arguments())
        client.put_object(Bucket=BUCKET, Key="lost", Body=LARGE)
        next(store.glob("shards/*/*")).unlink()
        client.put_object(Bucket=BUCKET, Key="there", Body=LARGE)
    code, _, complaint = command("backup", store, "--to", tmp_path / "backup")
    assert (code, "data/lost" in complaint) == (1, True)
    ((folder, _),) = backups_in(tmp_path / "backup")
    code, said, complaint = command("restore", folder, "--to", tmp_path / "b")
    assert (code, "data/lost" in complaint) == (1, True)
    assert f"objstore-node serve {tmp_path / 'b'}" in said
    assert check_store([tmp_path / "b"]).unreadable == ["data/lost"]


def test_a_full_disk_is_not_taken_for_objects_that_are_lost(tmp_path):
    """The store is whole; whoever reads otherwise searches in the wrong place, and keeps a backup that lacks half of it."""
    require("drives")
    store = tmp_path / "a"
    with S3Server([store], buckets=[BUCKET]) as server:
        client = boto3.client("s3", **server.client_arguments())
        for key in range(3):
            client.put_object(Bucket=BUCKET, Key=str(key), Body=os.urandom(4 * MIB))
    folder = create_backup([store], Request(tmp_path / "backup")).folder
    with LoopDrives(tmp_path, count=1, size_mib=64) as drives:
        drives.fill(0, leaving_bytes=6 * MIB)
        (full,) = drives.directories
        before = set(full.iterdir())
        with pytest.raises(StartupError, match="not enough free space for the backup"):
            create_backup([store], Request(full))
        assert set(full.iterdir()) == before
        with pytest.raises(StartupError, match="not enough free space to restore"):
            restore_backup(folder, [full / "b"])


def test_refusals_change_nothing_and_say_what_to_do(tmp_path):
    """Whoever restores is in a hurry, and must not make it worse."""
    store, to = tmp_path / "a", tmp_path / "backup"
    with S3Server([store]):
        pass
    folder = create_backup([store], Request(to)).folder
    before = sorted(tmp_path.rglob("*"))
    for program, cause in {
        ("backup", store, "--to", store / "x"): "is inside",
        ("backup", tmp_path / "none", "--to", to): "there is no such directory",
        ("restore", to, "--to", tmp_path / "b"): f"the newest is {folder}",
        ("restore", folder, "--to", store): "already contains a store's data",
        ("restore", folder, "--to", to): "is not an objstore data directory",
        ("restore", folder, "--to", tmp_path / "b", "--to", tmp_path / "b"): "listed twice",
        ("restore", folder, "--to", folder / "b"): "is inside",
        ("restore", folder, "--to", tmp_path / "b", "--to", tmp_path / "b" / "c"): "is inside",
        ("backup", store, "--to", tmp_path / "unmounted" / "to"): "mount the backup's disk",
        ("restore", folder, "--to", tmp_path / "b", "--bucket", "data"): "has no bucket data",
    }.items():
        code, _, complaint = command(*program)
        assert (code, cause in complaint) == (2, True), complaint
    with pytest.raises(StartupError, match="cannot be used"):
        decide(*discover_directories([folder / "1"]))
    assert set(tmp_path.rglob("*")).difference(before) == {store / "objstore-failed-backup.json"}


def test_a_copy_by_hand_is_mended_and_says_what_it_lacks(tmp_path):
    """Copied file by file while the server ran: one shard was deleted meanwhile, another was not there yet."""
    store, copy = tmp_path / "a", tmp_path / "b"
    with S3Server([store], buckets=[BUCKET]) as server:
        client = boto3.client("s3", **server.client_arguments())
        for key in ("deleted", "missed"):
            client.put_object(Bucket=BUCKET, Key=key, Body=key.encode() * 50_000)
        shutil.copytree(store, copy)
    deleted, missed = sorted(
        copy.glob("shards/*/*"), key=lambda path: b"missed" in path.read_bytes()
    )
    os.utime(deleted, (0, 0))
    deleted.rename(copy / "trash" / deleted.name)
    missed.unlink()
    with S3Server([copy]) as server:
        client = boto3.client("s3", **server.client_arguments())
        assert client.get_object(Bucket=BUCKET, Key="deleted")["Body"].read() == b"deleted" * 50_000
        assert deleted.exists()
        assert "1 object cannot be read" in server.log_tail()
        assert "data/missed" in server.log_tail()


def command(name, *words):
    """Run a command of the command line in this process; return exit code, output and complaints."""
    done = CliRunner().invoke(COMMANDS[name], [str(word) for word in words], standalone_mode=False)
    return done.return_value, done.stdout, done.stderr
