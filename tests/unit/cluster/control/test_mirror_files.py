"""A mirror whose only open file has failed moves to another drive without losing changes."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import closing

import pytest

from objstore.cluster.control.lineage import ControlDump
from objstore.cluster.control.mirror_files import MirrorFiles
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.model.errors import Unavailable


def state(revision):
    return ControlDump.of(revision, [Item(CLUSTER_KEY, b"c", 1), Item("key", b"", revision)])


async def revision_after_move(folder, etcd, *, drive_returns=False):
    (folder / "old").mkdir()
    with closing(MirrorFiles(folder / "old" / "mirror")) as files:
        await files.replace(state(7))
        reached = files.position()
        files.reader.close()  # Each read fails from now on.
        if not drive_returns:
            shutil.rmtree(folder / "old")
        await files.move_to(folder / "new", lambda: asyncio.sleep(0, etcd), reached)
        return files.get("key").revision


@pytest.mark.parametrize("etcd", [ControlDump.of(9, []), state(6)], ids=["unfilled", "rolled back"])
def test_an_etcd_that_lacks_changes_does_not_replace_the_mirror(tmp_path, etcd):
    with pytest.raises(Unavailable):
        asyncio.run(revision_after_move(tmp_path, etcd))
    assert not (tmp_path / "new").exists()


def test_a_current_etcd_does(tmp_path):
    assert asyncio.run(revision_after_move(tmp_path, state(8))) == 8


def test_the_file_on_a_drive_that_has_returned_is_read_again(tmp_path):
    assert asyncio.run(revision_after_move(tmp_path, state(6), drive_returns=True)) == 7
