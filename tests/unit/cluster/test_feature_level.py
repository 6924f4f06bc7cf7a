"""The level of a cluster: as high as its oldest program can speak, and never lower than it was."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster import feature_level as level
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.feature_level import LEVEL_KEY, join_level, require_level
from objstore.model.errors import LevelTooHigh


def test_it_rises_with_the_last_node_and_never_falls(tmp_path):
    """A rolling upgrade: until its last step nobody may say what the oldest program would take for damage."""

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            assert await join_level(control, "a", own=1) == 1
            assert await join_level(control, "b", own=1) == 1
            assert await join_level(control, "a", own=2) == 1
            assert await join_level(control, "a", own=1) == 1  # back again, before it rose
            assert await join_level(control, "a", own=2) == 1
            assert await join_level(control, "b", own=3) == 2
            before = await control.revision()
            assert await join_level(control, "b", own=3) == 2
            assert await control.revision() == before
            for refused in (require_level(control, own=1), join_level(control, "c", own=1)):
                with pytest.raises(LevelTooHigh):
                    await refused

    asyncio.run(story())


def test_a_node_that_joins_while_the_level_rises_is_counted(tmp_path, monkeypatch):
    """Who raises it has looked at the nodes before the new one was there: the new one would not understand the others."""

    async def story():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            await join_level(control, "a", own=1)
            look, joined = level.list_nodes, []

            async def look_before_another_joins(control):
                nodes = await look(control)
                if not joined and nodes["a"].level == 2:
                    joined.append("b")
                    assert await join_level(control, "b", own=1) == 1
                return nodes

            monkeypatch.setattr(level, "list_nodes", look_before_another_joins)
            assert await join_level(control, "a", own=2) == 1
            assert (await control.get(LEVEL_KEY)).value == b"1"

    asyncio.run(story())
