"""A node that `cluster recover` declared lost is refused by the others, stops, and does not start again."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.cluster.control.store import Item
from objstore.model.startup import StartupError
from objstore.node_management.recovery.expulsion import EXPELLED, enforce_expulsion
from objstore.runtime.tasks import Changes
from objstore.storage import DriveIdentity, format_drive
from objstore.storage.node_mark import write_node


def peers():
    return SimpleNamespace(
        expelled=set(), others=[SimpleNamespace(expels=False)], changes=Changes()
    )


def test_only_the_listed_nodes_are_expelled():
    control = SimpleNamespace(list=lambda _: asyncio.sleep(0, [Item(EXPELLED + "lost", b"", 1)]))

    async def start(node_id):
        async with enforce_expulsion(known := peers(), node_id, []) as expulsion:
            await expulsion.follow(control)
        return known.expelled

    assert asyncio.run(start("survivor")) == {"lost"}
    with pytest.raises(StartupError, match="declared this node lost"):
        asyncio.run(start("lost"))


def test_a_running_node_stops_when_a_peer_expels_it_and_remembers_that(tmp_path):
    bare, drive = tmp_path / "bare", tmp_path / "drive"
    bare.mkdir()
    format_drive(drive, DriveIdentity("store", "drive", 0))
    write_node(drive, "store", "lost")

    async def run(*, is_told):
        async with enforce_expulsion(known := peers(), "lost", [bare, drive]):
            await asyncio.sleep(0)
            known.others[0].expels = is_told
            known.changes.notify()
            await asyncio.sleep(60)

    for is_told in (True, False):
        with pytest.raises(StartupError, match="declared this node lost"):
            asyncio.run(run(is_told=is_told))
    assert not any(bare.iterdir())
