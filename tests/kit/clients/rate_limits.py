"""The check that a rate limit and the view of the load cover every process of a deployment."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from tests.kit.clients.processes import scatter
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until

__all__ = ["check_rate_limits"]

_LIMIT = 20
_REQUESTS = 160
"""Enough to outweigh the burst, and the requests that pass before all processes have their shares."""


def check_rate_limits(store: MixedCluster) -> None:
    """A busy machine only lowers the rate, so the test has no lower bound for it."""
    clients = [scatter(store.client(node, attempts=5)) for node in store.nodes]
    clients[0].create_bucket(Bucket="limited")
    limit = {"kind": "bucket", "name": "limited", "requests_per_s": _LIMIT}
    store.admin(0, "rate-limits", "PUT", limit)

    def send(number: int) -> None:
        clients[number % len(clients)].head_bucket(Bucket="limited")

    start_s = time.monotonic()
    with ThreadPoolExecutor(12) as pool:
        list(pool.map(send, range(_REQUESTS)))
    assert _REQUESTS / (time.monotonic() - start_s) < 1.6 * _LIMIT
    store.admin(0, "rate-limits", "PUT", limit | {"requests_per_s": None})

    def is_counted() -> bool:
        for _ in range(4):
            clients[-1].put_object(Bucket="limited", Key="k", Body=bytes(1000))
        load = store.admin(0, "load?limit=500")
        rates = {row["name"]: row["bytes_per_s"] for row in load["buckets"]}
        return not load["silent"] and rates.get("limited", 0) * 6 >= 4000

    wait_until(is_counted, "the load of all processes of the last node")
