"""The count of objects that need the shards of lost nodes, on a real catalog file."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.node_management.recovery import catalog_copies
from objstore.node_management.recovery.catalog_copies import count_loss
from objstore.node_management.recovery.report import ShardLoss
from tests.kit.catalogues.tiny_stores import PARTITIONS
from tests.unit.drive_management.monitoring.test_failure_monitor import BUCKET, open_node

pytestmark = pytest.mark.usefixtures("tiny_layout")

RINGS = SimpleNamespace(homes=lambda *_: ["d1", "d2", "d4"])
"""Each block has a copy on these drives. Those of a degraded extent are on `d1` and `d3`."""


def test_objects_are_counted_once_and_a_slow_count_is_extrapolated(tmp_path, monkeypatch):
    async def fill():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            for number in range(12):
                key = b"key-%02d" % number
                await node.catalog.submit(
                    BUCKET, key, node.kit.put_extent(key, 3 << 20, lost=number % 2)
                )

    def count(**lost):
        return count_loss(
            {str(tmp_path / "d0" / CATALOG_FILE_NAME): range(PARTITIONS)}, lost, RINGS
        )

    asyncio.run(fill())
    monkeypatch.setattr(catalog_copies, "_BATCH", 4)
    assert count(d1="a", d2="a") == ShardLoss()
    assert count(d1="a", d3="b") == ShardLoss(objects=6, by_node={"a": 6, "b": 6})
    assert count(d1="a", d2="", d4="") == ShardLoss(objects=12, by_node={"a": 12})
    monkeypatch.setattr(catalog_copies, "COUNT_S", 0.0)
    estimate = count(d1="a", d2="a", d4="a")
    assert (estimate.is_estimate, 9 <= estimate.objects <= 13) == (True, True)
    assert count_loss({str(tmp_path / "none"): [1, 2]}, {}, RINGS).uncounted_partitions == 2
