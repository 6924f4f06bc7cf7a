"""Drives of another node while that node is killed, hangs, or cannot do what it is asked."""

from __future__ import annotations

import signal

import anyio
import pytest

from objstore.cluster.peers.bulk_pool import BulkPool
from objstore.model.errors import (
    DriveUnavailable,
    NotImplementedByStore,
    SlowDown,
    StorageFull,
    Unavailable,
)
from objstore.model.names import DriveId
from objstore.model.objects import Scheme
from objstore.replication.remote_drive import RemoteDrive
from tests.kit.fakes.peer_nodes import node
from tests.kit.machines.drive_process import drive_process
from tests.kit.machines.signals import pause


def test_a_node_that_hangs_or_dies_costs_no_byte(
    tmp_path, set_timeouts, world, body, read_all, data_id, payload
):
    """Two of three copies are elsewhere: writes and reads go on, and what the node missed is recorded."""
    set_timeouts(slow_read_s=0.05)
    far = DriveId("d1")

    async def story(process, address):
        pool = BulkPool(address, node("near"))
        store_world = world(Scheme(1, 2), 3)
        remote = store_world.drives[far] = RemoteDrive(far, pool)
        async with store_world.store(grace_s=600) as store:
            whole = await store.write(data_id, 0, body(payload))
            assert whole.misplaced == ()
            pause(process.pid)
            assert await read_all(store, whole) == payload
        async with store_world.store(grace_s=0.05) as store:
            short = await store.write(data_id, 1, body(payload))
            assert [entry.drive for entry in short.misplaced] == [None] * short.blocks_count
            assert await read_all(store, short) == payload
            process.send_signal(signal.SIGCONT)
            await remote.ping()
            assert await read_all(store, whole) == payload
            process.kill()
            process.wait()
            with pytest.raises(DriveUnavailable):
                await remote.ping()
            assert await read_all(store, whole) == payload
        await pool.close()

    with drive_process(tmp_path / "far", far) as (process, address):
        anyio.run(story, process, address)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (Unavailable("no answer"), DriveUnavailable),
        (SlowDown(), DriveUnavailable),
        (NotImplementedByStore(operation="drive.ping"), DriveUnavailable),
        (StorageFull("full"), StorageFull),
    ],
    ids=lambda value: getattr(value, "__name__", type(value).__name__),
)
def test_what_is_wrong_with_the_way_is_told_of_the_drive(error, expected):
    """Whoever writes a block knows what to do without a drive, and nothing of nodes; a full one is another matter."""

    class Peer:
        async def exchange(self, method, body, payload=(), *, deadline_s):
            raise error

    with pytest.raises(expected) as raised:
        anyio.run(RemoteDrive(DriveId("d"), Peer()).ping)
    assert type(raised.value) is expected
