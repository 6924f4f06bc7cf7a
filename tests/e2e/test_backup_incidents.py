"""Backups and restores that meet other activity, damaged files and operator mistakes."""

from __future__ import annotations

import asyncio
import itertools
import os
import stat

import pytest

from objstore.backup.catalog import database_copy
from objstore.backup.creating import all_drives, store_drives
from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import MANIFEST_NAME, backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.model.instant import Instant
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.storage.layout import read_identity
from objstore.storage.posix_drive import DriveSettings, PosixDrive
from objstore.storage.system_calls import SYSTEM
from objstore.storage.trash import Trash
from tests.kit.catalogues.tiny_stores import TinyServer

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]

BODY = os.urandom(200_000)


@pytest.fixture
def server(tmp_path):
    """A running server on one directory with one object."""
    with TinyServer([tmp_path / "store"], buckets=["data"]) as running:
        running.client().put_object(Bucket="data", Key="key", Body=BODY)
        yield running


def before_first_call(monkeypatch, module, name, action):
    """Run `action` once, when the backup first reaches a function."""
    original, calls = getattr(module, name), itertools.count()

    def interrupted(*arguments, **options):
        if next(calls) == 0:
            action()
        return original(*arguments, **options)

    monkeypatch.setattr(module, name, interrupted)


def keys_after_restore(folder, directory):
    """Restore a backup; return the keys of each bucket."""
    restore_backup(folder, [directory], as_new=True)
    with TinyServer([directory]) as restored:
        client = restored.client()
        names = [bucket["Name"] for bucket in client.list_buckets()["Buckets"]]
        pages = {name: client.list_objects_v2(Bucket=name) for name in names}
    return {name: [o["Key"] for o in page.get("Contents", [])] for name, page in pages.items()}


def test_buckets_that_come_and_go_during_a_backup(server, tmp_path, monkeypatch):
    """A later control store would name a bucket that the catalog lacks, and hide objects that the catalog holds."""
    client = server.client()

    def replace_bucket():
        client.delete_object(Bucket="data", Key="key")
        client.delete_bucket(Bucket="data")
        client.create_bucket(Bucket="later")

    before_first_call(monkeypatch, database_copy, "_copy", replace_bucket)
    folder = create_backup(server.directories, Request(tmp_path / "backups")).folder
    assert keys_after_restore(folder, tmp_path / "restored") == {"data": ["key"]}


def test_a_server_restart_during_a_backup(server, tmp_path, monkeypatch):
    """With the run number of before the restart, the restored store would be refused as a mix of old and new files."""
    before_first_call(monkeypatch, store_drives, "copy_databases", server.restart)
    folder = create_backup(server.directories, Request(tmp_path / "backups")).folder
    assert keys_after_restore(folder, tmp_path / "restored") == {"data": ["key"]}


@pytest.mark.parametrize(
    ("module", "step", "keys"),
    [(database_copy, "_hold_together", ["later"]), (all_drives, "_save_shards", ["key"])],
)
def test_a_server_starts_during_the_backup_of_its_stopped_store(
    server, tmp_path, monkeypatch, module, step, keys
):
    """The backup has the state before the start or after it, with all its data."""

    def start_and_write():
        client = server.start().client()
        client.put_object(Bucket="data", Key="later", Body=BODY)
        client.delete_object(Bucket="data", Key="key")

    server.stop()
    before_first_call(monkeypatch, module, step, start_and_write)
    made = create_backup(server.directories, Request(tmp_path / "backups"))
    assert (made.manifest.is_complete, made.manifest.shards) == (True, 1)
    assert keys_after_restore(made.folder, tmp_path / "restored") == {"data": keys}


def test_the_trash_is_not_purged_during_a_backup(server, tmp_path, monkeypatch):
    """A backup can take longer than `trash_retention_s`, and still needs what was deleted since it copied the databases."""
    server.stop()
    (store,) = server.directories
    (shard,) = store.glob("shards/*/*")

    async def purge():
        drive = PosixDrive.open(
            store,
            cluster_id=read_identity(store).cluster_id,
            clock=SystemClock(),
            settings=DriveSettings(),
        )
        try:
            return (await drive.purge_trash(Instant(2**42))).shards_count
        finally:
            drive.close()

    def delete_and_purge():
        assert Trash(store, SYSTEM, print).add(shard, SystemClock().now())
        asyncio.run(purge())

    before_first_call(monkeypatch, all_drives, "_save_shards", delete_and_purge)
    assert create_backup([store], Request(tmp_path / "backups")).manifest.unreadable == ()
    assert asyncio.run(purge()) == 1


def test_a_lost_object_is_taken_from_the_last_backup_that_holds_it(server, tmp_path):
    """A nightly job must not replace the only copy of an object with backups that lack it."""
    to = tmp_path / "backups"
    whole = create_backup(server.directories, Request(to)).folder
    server.stop()
    next(tmp_path.glob("store/shards/*/*")).unlink()
    # Out of sight for one run, so that nothing is linked from it.
    whole.rename(tmp_path / "aside")
    lacking = create_backup(server.directories, Request(to)).folder
    lacking.rename(to / "2001-01-01T00-00-00Z")
    (tmp_path / "aside").rename(to / "2000-01-01T00-00-00Z")
    for _ in range(2):
        newest = create_backup(server.directories, Request(to, keep=1))
        assert newest.manifest.is_complete
        assert len(list(newest.folder.glob("1/shards/*/*"))) == 1
        assert [path for path, _ in backups_in(to)] == [newest.folder]


def test_keep_never_removes_the_new_backup(server, tmp_path):
    """After the clock was set back, the new backup has the oldest name."""
    to = tmp_path / "backups"
    create_backup(server.directories, Request(to)).folder.rename(to / "2999-01-01T00-00-00Z")
    newest = create_backup(server.directories, Request(to, keep=1))
    assert list(to.iterdir()) == [newest.folder]


def test_other_content_of_the_folder_is_left_alone(server, tmp_path):
    """One damaged manifest must not stop all later backups, and only our own unfinished folders are removed."""
    to = tmp_path / "backups"
    damaged = create_backup(server.directories, Request(to)).folder
    (damaged / MANIFEST_NAME).write_bytes(b"")
    others = [to / "photos.part", to / "2000-01-01T00-00-00Z.part"]
    for path in others:
        path.mkdir()
    newest = create_backup(server.directories, Request(to, keep=1))
    assert set(to.iterdir()) == {damaged, others[0], newest.folder}


def test_a_directory_that_was_not_named_is_reported(tmp_path):
    """A cron job is easily forgotten when a store gets another directory."""
    directories = [tmp_path / name for name in "ab"]
    with TinyServer(directories):
        (warning,) = create_backup(directories[:1], Request(tmp_path / "backups")).warnings
    assert warning.startswith(f"{directories[1]} belongs to the store")


def test_an_incomplete_copy_of_a_backup_is_reported(server, tmp_path):
    """A transfer that was cut off must not restore as a success."""
    folder = create_backup(server.directories, Request(tmp_path / "backups")).folder
    next(folder.glob("1/shards/*/*")).unlink()
    restored = restore_backup(folder, [tmp_path / "restored"])
    assert restored.unreadable == ["data/key"]
    assert "1 of 1 shard files are missing" in restored.warnings[0]
    os.truncate(next(folder.glob("1/catalog/*.pack")), 5000)
    assert (
        "catalog in the backup is damaged"
        in (restore_backup(folder, [tmp_path / "second"]).warnings[1])
    )
    (folder / "1" / "catalog" / "map").unlink()
    with pytest.raises(StartupError, match=r"has no readable catalog/map"):
        restore_backup(folder, [tmp_path / "third"])
    assert not (tmp_path / "third").exists()


def test_restored_files_get_their_own_mode(server, tmp_path):
    """A write-protected backup must give a store that can be written, with keys that only its owner reads."""
    folder = create_backup(server.directories, Request(tmp_path / "backups")).folder
    names = ["catalog.sqlite", "control.sqlite", "store-key"]
    for path in filter(os.path.isfile, folder.rglob("*")):
        path.chmod(0o444)
    restore_backup(folder, [tmp_path / "restored"])
    modes = {stat.S_IMODE((tmp_path / "restored" / name).stat().st_mode) for name in names}
    assert modes == {0o600}
