"""Shared data in backups and their restores, on destinations with and without hard links."""

from __future__ import annotations

import errno
import os
from functools import partial
from random import Random

import boto3
import pytest

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import backups_in
from objstore.backup.restoring.restore import restore_backup
from objstore.integrity.store_check import check_store
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.unit.backup.creating.test_cluster import BUCKET, scene

pytestmark = pytest.mark.usefixtures("tiny_layout")

__all__ = ["scene"]

BODY = Random(1).randbytes(300_000)
COPIES = 10


def stored_bodies(*folders):
    """Return how many times the folders hold the bytes of `BODY`."""
    files = (path.stat() for folder in folders for path in folder.glob("**/??/*") if path.is_file())
    return sum({one.st_ino: one.st_size for one in files}.values()) // len(BODY)


def mount(monkeypatch, folder, filesystem):
    """Make links fail as if the folder were another filesystem, or one without hard links."""
    link = os.link

    def limited(source, target, **options):
        is_from, is_to = (str(path).startswith(str(folder)) for path in (source, target))
        if is_to and (filesystem == "linkless" or (filesystem == "other" and not is_from)):
            os.stat(source)  # A missing source is reported first.
            raise OSError(errno.EPERM if is_from else errno.EXDEV, "no link")
        link(source, target, **options)

    monkeypatch.setattr(os, "link", limited)


def share(scene):
    """Store the copies of one object that still exists, and of one that does not."""
    for name, body in (("kept", BODY), ("deleted", BODY[::-1])):
        scene.put(f"{name}/5", body)
        for number in range(COPIES):
            key = f"{name}/{number}-copy"
            scene.client.copy_object(Bucket=BUCKET, Key=key, CopySource=f"{BUCKET}/{name}/5")
    scene.client.delete_object(Bucket=BUCKET, Key="deleted/5")


@pytest.mark.parametrize("filesystem", ["other", "linkless"])
@pytest.mark.parametrize(("scene", "is_cluster"), [(1, False), (2, True)], indirect=["scene"])
def test_each_origin_is_saved_and_restored_once(scene, monkeypatch, filesystem, is_cluster):
    back_up = scene.back_up if is_cluster else partial(scene.back_up_drives, is_one_copy=False)
    mount(monkeypatch, scene.to, filesystem)
    share(scene)
    first = back_up()
    assert stored_bodies(first.folder) == 2
    scene.client.rename_object(Bucket=BUCKET, Key="a", RenameSource="deleted/0-copy")
    assert back_up(verify_percent=10).manifest.is_complete
    assert stored_bodies(scene.to) == (4 if filesystem == "linkless" else 2)
    made = back_up(keep=1)
    assert ([path for path, _ in backups_in(scene.to)], made.warnings) == ([made.folder], ())

    targets = [scene.restored.with_name(name) for name in ("xyz" if is_cluster else "x")]
    restored = restore_backup(made.folder, targets)
    assert restored.damaged + restored.unreadable + restored.warnings == []
    assert (stored_bodies(*targets), check_store(targets).is_whole) == (2 * len(targets), True)
    with TinyServer(targets) as server:
        client = boto3.client("s3", **server.client_arguments())
        for key, body in (("a", BODY[::-1]), ("kept/5", BODY), ("kept/9-copy", BODY)):
            assert client.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body


@pytest.mark.parametrize("scene", [1], indirect=True)
def test_a_lost_origin_is_reported_under_every_name_and_saved_again(scene, monkeypatch):
    mount(monkeypatch, scene.to, "linkless")
    share(scene)
    first = create_backup(scene.directories, Request(scene.to)).folder
    missing, truncated = first.glob("1/origins/*/*")
    missing.unlink()
    truncated.write_bytes(truncated.read_bytes()[:-1])
    assert len(restore_backup(first, [scene.restored]).unreadable) == 2 * COPIES + 1
    second = create_backup(scene.directories, Request(scene.to))
    assert (second.manifest.is_complete, stored_bodies(second.folder)) == (True, 2)
