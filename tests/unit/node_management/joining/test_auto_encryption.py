"""Automatic encryption is on while any member of the cluster has the setting."""

from __future__ import annotations

import asyncio

import msgspec

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.nodes import NODES, REMOVED, record_node
from objstore.node_management.joining.auto_encryption import (
    AutoEncryptionWatch,
    record_auto_encryption,
)
from objstore.runtime.tasks import background
from tests.kit.fakes.virtual_time import run_in_virtual_time


def test_encryption_begins_with_the_first_member_and_ends_with_the_last(tmp_path):
    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            watch = AutoEncryptionWatch(control)

            async def is_on_after(change):
                await change
                await asyncio.sleep(1)
                return watch.is_on()

            def start(node, *, is_set):
                return record_auto_encryption(control, node, is_set=is_set)

            for node in "abc":
                await record_node(control, node, lambda record: record)
            async with background(watch.follow):
                assert not await is_on_after(start("a", is_set=False))
                assert await is_on_after(start("a", is_set=True))
                assert await is_on_after(start("b", is_set=True))
                assert await is_on_after(start("c", is_set=True))
                revision = await control.revision()
                await start("c", is_set=True)
                assert await control.revision() == revision
                assert await is_on_after(control.delete(NODES + "c"))
                assert await is_on_after(start("a", is_set=False))
                assert len(await control.list("auto-encryption/")) == 1
                remove = record_node(
                    control, "b", lambda r: msgspec.structs.replace(r, out=REMOVED)
                )
                assert not await is_on_after(remove)

    run_in_virtual_time(scenario())
