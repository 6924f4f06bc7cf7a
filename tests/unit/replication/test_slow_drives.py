"""Reads and writes do without a slow drive, unless they need it."""

from __future__ import annotations

import itertools

import pytest

from objstore.model.errors import DriveUnavailable
from objstore.model.objects import Scheme
from objstore.replication.write_quorum import BlockWrite
from tests.kit.fakes.faulty_drive import FaultyDrive
from tests.kit.fakes.virtual_time import run_in_virtual_time


@pytest.mark.parametrize("scheme", [Scheme(1, 2), Scheme(4, 2)])
@pytest.mark.parametrize("number", range(3))
def test_requests_leave_a_slow_drive_alone(world, body, data_id, scheme, number):
    world, content = world(scheme, scheme.width), bytes(range(250)) * 4
    name = [*world.inner][number]
    slow = world.drives[name] = FaultyDrive(world.inner[name], [])

    async def story():
        async with world.store() as store:
            before = await store.write(data_id, 0, body(content))
            slow.is_slow = True
            slow.counts.clear()
            during = await store.write(data_id, 1, body(content))
            assert during.misplaced
            for extent, (start, size) in itertools.product((before, during), ((0, 1000), (9, 300))):
                pieces = [bytes(piece) async for piece in store.read(extent, start, size)]
                assert b"".join(pieces) == content[start : start + size]
            assert not slow.counts.keys() & {"read", "write"}

    run_in_virtual_time(story())


def becomes_durable(scheme, nodes, failed, slow):
    drives = [*nodes]
    write = BlockWrite(scheme, drives[: scheme.width], drives[scheme.width :], nodes)
    sends, stored = [*write.start(slow)], set()
    while sends and not (write.is_durable or write.is_lost):
        if (send := sends.pop(0)).drive in failed:
            sends += write.on_failed(send, DriveUnavailable("failed"))
        else:
            write.on_stored(send)
            stored.add(send)
    kept = stored - set(write.strays())
    assert set(write.stored()) == stored
    assert len({send.drive for send in kept}) == len(kept)
    return write.is_durable


@pytest.mark.parametrize(
    ("scheme", "nodes_count"),
    [(Scheme(1, 2), 3), (Scheme(2, 2), 7), (Scheme(4, 2), 3), (Scheme(4, 2), 7)],
)
def test_slow_drives_never_cost_a_write_its_quorum(scheme, nodes_count):
    nodes = {f"d{n}": f"n{n % nodes_count}" for n in range(7)}
    groups = [group for size in range(4) for group in itertools.combinations(nodes, size)]
    for failed in groups:
        if becomes_durable(scheme, nodes, failed, ()):
            for slow in groups[::2]:
                assert becomes_durable(scheme, nodes, failed, slow), (failed, slow)
