"""An upload to three nodes stays within a budget of files, syncs, messages and thread handoffs.

Background work only adds to the counts, so the cheapest of a few rounds counts.
"""

from __future__ import annotations

import json
import time
from collections import Counter

import pytest

from objstore.model.limits import KIB, MIB
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.machines.wakeup_counts import prepare_counting
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system
ROUNDS = 5
CATALOG = {"led.submit": 1, "replicas.deliver": 8, "log syncs": 3}
SHARDS = {"files": 3, "links": 0, "shard syncs": 6, "bulk drive.write": 2}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    require("etcd")
    folder = tmp_path_factory.mktemp("upload-cost")
    prepare_counting(folder)
    with MixedCluster(folder / "store", tuned=TINY | BUSY_MACHINE) as cluster:
        cluster.start_all(folder, ["--workers", "1"])
        cluster.client(0, attempts=10).create_bucket(Bucket="bucket")
        yield cluster


def totals(store):
    """Return the sums of the next counts that the nodes publish."""
    paths = [store.code[0] / f"{process.pid}.counts" for process in store.processes.values()]
    now_s = time.monotonic()

    def read():
        counts = [Counter(json.loads(path.read_text())) for path in paths]
        return all(one["seconds"] > now_s for one in counts) and sum(counts, Counter())

    return wait_until(read, store.log_tails)


@pytest.mark.parametrize(
    ("size", "count", "budget"),
    [
        (8 * KIB, 20, CATALOG | dict.fromkeys(SHARDS, 0) | {"handoffs": 9}),
        (300 * KIB, 10, CATALOG | SHARDS | {"handoffs": 20}),
        (8 * MIB, 1, SHARDS),
    ],
)
def test_cost_of_a_put(store, size, count, budget):
    client, rounds, before = store.client(0, attempts=10), [], totals(store)
    for turn in range(ROUNDS):
        for number in range(count):
            client.put_object(Bucket="bucket", Key=f"{size}-{turn}-{number}", Body=bytes(size))
        after = totals(store)
        rounds.append(after - before)
        before = after
    costs = {name: min(one[name] for one in rounds) / count for name in budget}
    assert all(costs[name] <= most for name, most in budget.items()), str(costs)
    assert all(before[name] for name, most in budget.items() if most), "a count is not recorded"
