"""Stores with 8 partitions and 4 folders, for tests that replicate, scan or copy a whole catalog.

An empty partition costs as much as one with a few rows. Use `small_layout` if a bucket needs a cluster's spread.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import count
from typing import Any

from objstore.metadata.partitioning import partitions_of
from tests.kit.catalogues.commands import bucket_record
from tests.kit.machines.layouts import PARTITIONS, TINY
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.machines.warm_server import WarmServer

__all__ = ["BUCKET", "PARTITIONS", "TinyServer"]

BUCKET = next(
    one for one in map(bucket_record, count(1)) if partitions_of(one.bucket_id, 1)[0] < PARTITIONS
)
"""A bucket whose partition has the same number in this layout and in the real one."""


class TinyServer(WarmServer):
    """A server process with the layout. A test that reads its directories also needs `tiny_layout`."""

    def __init__(
        self, *arguments: Any, tuned: Mapping[str, Any] | None = None, **more: Any
    ) -> None:
        super().__init__(*arguments, tuned={**TINY, **BUSY_MACHINE, **(tuned or {})}, **more)
