"""The banner and `status` of a standalone server that gets more drives."""

from __future__ import annotations

import json
import re

import pytest

from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system


def run(store, *words):
    return store.run(CURRENT, *words, "--url", store.url(0)).stdout


def is_balanced(store):
    (move,) = (job for job in store.admin(0, "activity")["jobs"] if job["name"] == "move")
    return not move["is_running"]


def test_the_banner_names_the_previous_scheme_and_status_shows_a_paused_rebalance(tmp_path):
    for drives in (1, 4):
        with MixedCluster(tmp_path, nodes=1, drives=drives, tuned=TINY) as store:
            store.start_all()
            store.client(0).create_bucket(Bucket=f"box-{drives}")
            store.client(0).put_object(Bucket=f"box-{drives}", Key="k", Body=bytes(2 << 20))
            wait_until(lambda: is_balanced(store), store.log_tails)
            if drives == 4:
                run(store, "job", "throttle", "0")
            store.stop(0)
    store.log_path(0).unlink()
    with MixedCluster(tmp_path, nodes=1, drives=6, tuned=TINY) as store:
        store.start_all()
        wait_until(lambda: "in the background from" in store.log(0), store.log_tails)
        assert re.findall(r"in the background from: (\S+)", store.log(0)) == ["2+2"]
        status = run(store, "status")
        assert "Job move is paused" in status
        assert "Job move is running" not in status
        jobs = json.loads(run(store, "status", "--json"))["jobs"]
        assert [job["name"] for job in jobs if job["is_paused"]] == ["move"]

        advice = re.search(r"Resume it with `objstore-node ([^`]+)`", run(store, "job", "list"))
        assert store.run(CURRENT, *advice[1].split()).returncode == 0
        wait_until(lambda: is_balanced(store), store.log_tails)
