"""The scans behind the check that a damaged catalog file can be filled again. Real clusters: tests/e2e/test_cluster_damage.py."""

from __future__ import annotations

import asyncio
from threading import Event
from types import SimpleNamespace

from objstore.metadata.cluster_catalog import discard_check as copy_sources
from objstore.metadata.cluster_catalog.discard_check import RESULT_S, CopySources
from tests.kit.waiting import until


def test_checksum_scan_result_stays_cached_while_the_scan_of_another_partition_is_still_running(
    monkeypatch,
):
    clock, scanned, slow_scan_ends = SimpleNamespace(s=0.0), [], Event()

    def read_slices(_connection, partition, _ahead):
        scanned.append(partition)
        assert partition == 0 or slow_scan_ends.wait(60)
        return []

    connection = SimpleNamespace(execute=lambda _: None, close=lambda: None)
    monkeypatch.setattr(copy_sources, "monotonic", lambda: clock.s)
    monkeypatch.setattr(copy_sources, "open_catalog_reader", lambda _: connection)
    monkeypatch.setattr(copy_sources, "read_slices", read_slices)
    stores = [SimpleNamespace(is_usable=True, replica=name, path="") for name in ("bad", "good")]
    host = SimpleNamespace(stores=stores, unreadable_in=lambda _: [0, 1], voted_by=lambda _: [0, 1])

    async def main():
        sources = CopySources(host, [])
        assert not await sources.can_refill("bad")
        await until(lambda: scanned == [0, 1])
        for _ in range(10):
            clock.s += RESULT_S / 2
            assert not await sources.can_refill("bad")
        slow_scan_ends.set()
        await until(lambda: sources.can_refill("bad"))

    asyncio.run(main())
    assert scanned == [0, 1]
