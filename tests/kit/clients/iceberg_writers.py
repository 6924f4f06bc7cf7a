"""PyIceberg writers that append numbered rows to one table, and the check of what the table then holds."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import count
from typing import Any

import pyarrow  # type: ignore[import-untyped]  # it has no annotations
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import (
    CommitFailedException,
    CommitStateUnknownException,
    ServiceUnavailableError,
)

from objstore.testing.warehouses import catalog_properties, open_catalog
from tests.kit.waiting import wait_until

TABLE = "db.rows"


class Writers:
    """Each row is sent once, and its outcome is recorded: `acknowledged`, `rejected` or `unknown`."""

    def __init__(self, bucket: str) -> None:
        self.outcomes: dict[int, str] = {}
        self.is_ending = threading.Event()
        self._bucket = bucket
        self._numbers = count()

    def run(self, gateway: Any) -> None:
        catalog = RestCatalog("writer", **catalog_properties(gateway, self._bucket))
        with closing(catalog._session):
            while not self.is_ending.is_set():
                number = next(self._numbers)
                self.outcomes[number] = self._append(catalog, number)
                if self.outcomes[number] == "unknown":
                    self.is_ending.wait(0.5)  # Its gateway may be down.

    def _append(self, catalog: RestCatalog, number: int) -> str:
        try:
            catalog.load_table(TABLE).append(pyarrow.table({"n": [number]}))
        except (CommitFailedException, ServiceUnavailableError):
            return "rejected"
        except (CommitStateUnknownException, OSError):
            return "unknown"
        return "acknowledged"

    def numbers(self, outcome: str) -> set[int]:
        return {number for number, found in list(self.outcomes.items()) if found == outcome}

    def wait(self, rows: int) -> None:
        goal = len(self.numbers("acknowledged")) + rows
        wait_until(lambda: len(self.numbers("acknowledged")) >= goal, "acknowledged appends")


@contextmanager
def appending(gateways: Sequence[Any], bucket: str, writers_count: int) -> Iterator[Writers]:
    """Run writers during the block. Afterwards each acknowledged row must appear once, and no rejected one."""
    with open_catalog(gateways[0], bucket) as catalog, ThreadPoolExecutor(writers_count) as pool:
        catalog.create_namespace("db")
        retries = {"commit.retry.num-retries": "1"}
        catalog.create_table(TABLE, pyarrow.schema({"n": pyarrow.int64()}), properties=retries)
        writers = Writers(bucket)
        runs = [pool.submit(writers.run, gateways[n % len(gateways)]) for n in range(writers_count)]
        try:
            yield writers
        finally:
            writers.is_ending.set()
            for run in runs:
                run.result()
        found = Counter(catalog.load_table(TABLE).scan().to_arrow()["n"].to_pylist())
    assert set(found.values()) == {1}
    assert set(found) - writers.numbers("unknown") == writers.numbers("acknowledged")
