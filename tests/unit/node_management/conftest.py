"""A control store that knows some nodes with a drive each, and a ring over them."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.nodes import STORAGE, record_node
from objstore.model.names import DriveId, NodeId
from objstore.replication.data_rings import open_rings


def address_of(number):
    """Return where a node is."""
    return f"10.0.0.{number}:1"


def addresses(count):
    return [address_of(number) for number in range(count)]


async def add_node(control, number, **about):
    """Record one more node and its drive."""
    drive, node = DriveId(f"d{number}"), NodeId(f"n{number}")
    await control.put(DRIVES + drive, msgspec.json.encode(DriveRecord(drive, "/d", node=node)))
    known = {"address": address_of(number), "roles": (STORAGE,)} | about
    await record_node(control, node, lambda record: msgspec.structs.replace(record, **known))
    return drive


@pytest.fixture
def play(tmp_path):
    """Run a scenario with the control store of so many nodes."""

    def play(scenario, nodes):
        async def run():
            async with SqliteControlStore(tmp_path / "control.sqlite", on_fatal=print) as control:
                drives = [await add_node(control, number) for number in range(nodes)]
                await open_rings(control, drives)
                await scenario(control)

        asyncio.run(run())

    return play
