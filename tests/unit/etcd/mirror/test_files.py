"""A mirror reads from memory, and moves to another drive without losing changes."""

from __future__ import annotations

import asyncio
import random
import shutil
from contextlib import closing

import apsw
import pytest

from objstore.cluster.control.lineage import ControlDump
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import CLUSTER_KEY, Change, Item
from objstore.etcd.mirror.files import MirrorFiles
from objstore.model.errors import HistoryForgotten, Unavailable


def state(revision):
    return ControlDump.of(revision, [Item(CLUSTER_KEY, b"c", 1), Item("key", b"", revision)])


async def revision_after_move(folder, etcd, *, is_damaged=True):
    (folder / "old").mkdir()
    with closing(MirrorFiles(folder / "old" / "mirror")) as files:
        await files.replace(state(7))
        reached = files.position()
    if is_damaged:
        with closing(apsw.Connection(str(folder / "old" / "mirror"))) as file:
            file.execute("UPDATE items SET value=x'00' WHERE key='key'")
    with closing(MirrorFiles(folder / "old" / "mirror")) as files:
        assert files.cluster == "c"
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


def test_an_intact_mirror_moves_without_its_drive(tmp_path):
    assert asyncio.run(revision_after_move(tmp_path, state(6), is_damaged=False)) == 7


def responses(reader, prefix, key, limit, revision):
    try:
        changes = reader.changes(prefix, after_revision=revision)
    except HistoryForgotten:
        changes = None
    last = reader.last_change(prefix, after_revision=revision)
    return (
        changes,
        last,
        reader.revision(),
        reader.get(key),
        reader.list(prefix, after=key, limit=limit),
    )


def test_memory_responds_like_the_file(tmp_path):
    chance, keys, path = random.Random(1), ["a", "a/1", "a/2", "b", "b/1"], tmp_path / "mirror"

    async def step(files, file):
        at = files.revision() + chance.randint(1, 2)
        if chance.random() < 0.2:
            await files.replace(ControlDump.of(at, files.items("", "", chance.choice([0, 2]))))
        else:
            changed = chance.sample(keys, 2)
            await files.append(
                [Change(key, chance.choice([None, b"", b"1"]), at) for key in changed]
            )
        for prefix in ("", "a", "a/", "c"):
            query = (
                prefix,
                chance.choice(["", *keys]),
                chance.randrange(3),
                at - chance.randrange(9),
            )
            assert responses(files.reader, *query) == responses(file, *query)

    async def scenario():
        with closing(MirrorFiles(path)) as files, closing(ControlReader(path)) as file:
            for _ in range(40):
                await step(files, file)

    for _ in range(3):
        asyncio.run(scenario())
