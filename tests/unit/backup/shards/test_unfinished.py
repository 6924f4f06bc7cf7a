"""Backups that continue an interrupted one."""

from __future__ import annotations

import os

import pytest

from objstore.backup.manifest import backups_in
from objstore.backup.shards import unfinished
from objstore.backup.shards.unfinished import MARKER_NAME
from tests.kit.waiting import wait_until
from tests.samples.write_stores import contents_of
from tests.unit.backup.creating.test_cluster import scene

pytestmark = [
    pytest.mark.usefixtures("tiny_layout"),
    pytest.mark.parametrize("scene", [1], indirect=True),
    pytest.mark.parametrize("is_one_copy", [False, True]),
]

__all__ = ["scene"]

COUNT = 40


def interrupted(scene, is_one_copy, before=lambda: None):
    """Fill the store, and interrupt its first backup. Return the files that this has left."""

    def interrupt(saved, _total, _copied_bytes):
        if saved >= COUNT // 2:
            before()
            raise KeyboardInterrupt

    for number in range(COUNT):
        scene.put(str(number), os.urandom(200_000))
    with pytest.raises(KeyboardInterrupt):
        scene.back_up_drives(is_one_copy=is_one_copy, progress=interrupt)
    (part,) = scene.to.iterdir()
    assert sorted(path.name for path in (*part.iterdir(), *part.glob("1/*"))) == [
        "1",
        MARKER_NAME,
        "shards",
    ]
    return sorted(part.glob("1/shards/*/*"))


def test_files_are_moved_and_one_that_is_not_durable_is_verified(scene, is_one_copy):
    damaged, *intact = interrupted(scene, is_one_copy)
    size = damaged.stat().st_size
    damaged.unlink()  # It can be a link to the store's file.
    damaged.write_bytes(bytes(size))
    kept = {path.stat().st_ino for path in intact}
    made = scene.back_up_drives(is_one_copy=is_one_copy, verify_percent=1)
    assert kept < {path.stat().st_ino for path in made.folder.glob("1/shards/*/*")}
    assert (made.manifest.unverified_shards, list(scene.to.iterdir())) == (0, [made.folder])
    assert contents_of(scene.serve(made)) == contents_of(scene.client)


def test_durable_files_wait_for_their_turn(scene, monkeypatch, is_one_copy):
    def await_sync():
        (marker,) = scene.to.glob(f"*/{MARKER_NAME}")
        newest_ns = max(path.stat().st_ctime_ns for path in marker.parent.glob("1/shards/*/*"))
        wait_until(lambda: marker.stat().st_mtime_ns > newest_ns)

    monkeypatch.setattr(unfinished, "SYNC_EVERY_S", 0.05)
    interrupted(scene, is_one_copy, await_sync)
    manifest = scene.back_up_drives(is_one_copy=is_one_copy, verify_percent=1).manifest
    assert (manifest.verified_percent, manifest.unverified_shards > COUNT // 4) == (1, True)


def test_the_backup_of_another_store_leaves_it_alone(scene, is_one_copy):
    files = interrupted(scene, is_one_copy)
    marker = files[0].parents[3] / MARKER_NAME
    marker.write_bytes(marker.read_bytes().replace(b'"store":"', b'"store":"other'))
    scene.back_up_drives(is_one_copy=is_one_copy, keep=1)
    assert (all(path.exists() for path in files), len(backups_in(scene.to))) == (True, 1)
