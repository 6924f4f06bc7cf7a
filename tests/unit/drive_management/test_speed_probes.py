"""The probe of a node's network link, in virtual time."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

import pytest

from objstore.drive_management.speed_probes import probe_link
from tests.kit.fakes.virtual_time import run_in_virtual_time


class Link(NamedTuple):
    round_trip_s: float
    bits_per_s: float

    async def exchange(self, _method, _body, payload, **_):
        await asyncio.sleep(self.round_trip_s + 16 * len(payload[0]) / self.bits_per_s)
        return b"", memoryview(payload[0])


FAST, NARROW, DISTANT = Link(0.001, 1e9), Link(0.2, 1e7), Link(0.3, 1e9)


@pytest.mark.parametrize(
    ("links", "is_slow"),
    [([NARROW] * 2, True), ([NARROW, FAST], False), ([DISTANT] * 2, False), ([NARROW], False)],
)
def test_only_a_node_with_narrow_links_to_all_peers_blames_itself(links, is_slow):
    assert (run_in_virtual_time(probe_link(links)) > 0.1) is is_slow
