"""What a node does without the drive that its copy of the control store is on."""

from __future__ import annotations

import asyncio
import random
import shutil

import pytest

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.drives.directories import DataDirectory
from objstore.membership import control_directory as control_home
from objstore.membership.control_directory import ControlDirectory, control_task
from tests.kit.fakes.memory_etcd import MemoryEtcd


@pytest.mark.parametrize("is_etcd_there", [True, False])
def test_what_is_known_survives_the_drive_that_it_is_on(tmp_path, monkeypatch, is_etcd_there):
    """Buckets are looked up in that file: without it a node would serve nothing that is on its other drives, or elsewhere."""
    monkeypatch.setattr(control_home, "REST_S", 0.0)
    folder = tmp_path / "drive" / "cluster"
    folder.mkdir(parents=True)
    etcd, running = MemoryEtcd(), []

    async def member():
        running.append("etcd")
        try:
            await asyncio.Event().wait()
        finally:
            running.remove("etcd")

    async def scenario():
        control = EtcdMirror(
            folder / "control.sqlite", etcd, jitter=random.Random(1), on_fatal=pytest.fail
        )
        following, own = control_task(control.follow), control_task(member)
        async with (
            control,
            following,
            own,
            ControlDirectory(control, folder, following, own) as home,
        ):
            home.site = DataDirectory(folder.parent, "drive")
            await control.loaded.wait()
            await home.put("buckets/a", b"1")
            if not is_etcd_there:
                etcd.go()
            home.lose("another")
            assert not home.was_full("drive")
            home.lose("drive")
            shutil.rmtree(folder)
            while not home.was_full("drive"):  # noqa: ASYNC110 - threads are at work
                await asyncio.sleep(0.01)
            assert running == []
            assert (await home.get("buckets/a")).value == b"1"
            etcd.come()
            await home.put("buckets/b", b"2")
            await home.adopt("drive", folder, instead_of="drive")
            assert {item.key for item in await home.list("")} == {"buckets/a", "buckets/b"}
            assert running == []  # the return of the drive is not written down yet
            home.join()
            await asyncio.sleep(0)  # it begins with the next turn
            assert running == ["etcd"]
        assert (folder / "control.sqlite").exists()

    asyncio.run(scenario())
