"""Volumes of `objstore-node server` that also hold entries of other programs."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import asynccontextmanager

import anyio
import pytest

from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.monitoring.failure_monitor import DriveState, check_directory
from objstore.integrity.store_check import check_store
from objstore.minio_takeover.stand_in import open_translated
from objstore.minio_takeover.translation import translate
from objstore.model.errors import DriveUnavailable
from objstore.observability.readiness import Readiness
from objstore.storage.layout import IDENTITY_NAME, is_own_name, read_identity
from tests.http.conftest import Clock, Web
from tests.kit.waiting import until

BODY = bytes(range(256)) * 1024


def add_entries(volume):
    (volume / "Case_0/shards").mkdir(parents=True)
    (volume / "No_Access").mkdir(mode=0)
    for name in (".lock", "server.log", "Case_0/shards/table.csv", "\udcff"):
        (volume / name).write_text("theirs")
    for name, target in {"Case_now": "Case_0", "dangling": "nowhere", "loop": "loop"}.items():
        (volume / name).symlink_to(target)


def entries(volume):
    paths = [path for path in volume.iterdir() if not is_own_name(path.name)]
    paths += (volume / "Case_0").rglob("*")
    return {path: (path.lstat().st_ino, path.lstat().st_ctime_ns) for path in paths}


def wipe(volume):
    for path in volume.iterdir():
        if is_own_name(path.name):
            shutil.rmtree(path) if path.is_dir() else path.unlink()


@asynccontextmanager
async def server(volumes):
    environ = {"MINIO_ROOT_USER": "admin", "MINIO_ROOT_PASSWORD": "password"}
    translation, clock = translate([*map(str, volumes)], {}, environ), Clock()
    async with open_translated(translation, translation.settings, Readiness(), clock=clock) as node:
        yield Web(node, clock, "admin", "password")


def test_other_entries_survive_formatting_and_a_drive_replacement(tmp_path):
    volumes = [tmp_path / name for name in "abc"]
    for volume in volumes:
        add_entries(volume)
    before = [*map(entries, volumes)]

    async def write():
        async with server(volumes) as web:
            assert b"<Name>" not in (await web.ask("GET", "/")).body
            await web.ask("PUT", "/box")
            assert (await web.ask("PUT", "/box/key", body=BODY)).status == 200
            await until(  # A new store's followers get their replicas in the background.
                lambda: asyncio.to_thread(check_store, volumes),
                accept=lambda result: result.is_whole and not result.findings,
            )

    async def read():
        async with server(volumes) as web:
            assert web.node.offline_count == 0
            assert (await web.ask("GET", "/box/key")).body == BODY

    anyio.run(write)
    assert check_store(volumes).is_whole
    wipe(volumes[1])
    found = volumes[1].stat()
    watched = DataDirectory(volumes[1], device=found.st_dev, inode=found.st_ino, is_shared=True)
    assert check_directory(watched) is DriveState.BLANK
    anyio.run(read)
    assert (volumes[1] / IDENTITY_NAME).exists()
    # This also fails for a new file that `is_own_name` does not know.
    assert [*map(entries, volumes)] == before


@pytest.mark.parametrize(
    "name",
    [
        *("catalog.sqlite", "control.sqlite-wal", "store-key", "objstore-backup.json", "tmp"),
        *("tmp/notes", "shards/00/shard", ".minio.sys/format.json", "photos/cat.jpg"),
    ],
)
def test_data_and_reserved_names_prevent_formatting(tmp_path, name):
    (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / name).touch()
    with pytest.raises(DriveUnavailable, match="not empty"):
        read_identity(tmp_path, is_shared=True)


def test_a_link_cannot_become_the_temporary_folder(tmp_path):
    (tmp_path / "Scratch").mkdir()
    (tmp_path / "tmp").symlink_to("Scratch")
    with pytest.raises(DriveUnavailable, match="not empty"):
        read_identity(tmp_path, is_shared=True)


def test_serve_still_needs_an_empty_directory(tmp_path):
    (tmp_path / ".lock").touch()
    with pytest.raises(DriveUnavailable, match="not empty"):
        read_identity(tmp_path)
