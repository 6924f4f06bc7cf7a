"""A node whose logs are shorter than what it acknowledged has its drives rebuilt."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.consensus import Membership
from objstore.jobs.rebuild import marked_for_rebuild
from objstore.membership.local import drive_rollback
from objstore.metadata.replicas.discard_check import ReplicaProgress
from objstore.metadata.replicas.log import LogEnd
from objstore.rpc.router import Router
from tests.kit.fakes.router_client import RouterClient


@pytest.mark.parametrize(
    ("entry", "led_entry", "marked"),
    [(6, 5, ["s1", "s2"]), (7, 4, ["s1", "s2"]), (7, 5, []), (8, 6, [])],
)
def test_only_a_log_that_went_backwards_causes_a_rebuild(
    play, monkeypatch, entry, led_entry, marked
):
    """The node acknowledged entry 7 of partition 3, and committed entry 5 as the leader of partition 4."""

    async def read_progress(_host, partitions):
        return dict.fromkeys(partitions, ReplicaProgress(9, {"own": 7, "other": 9}))

    async def scenario(control):
        host = SimpleNamespace(voted_by=lambda _: [3, 4], is_serving=lambda p: p == 3)
        leader, older_node = Router(), Router()
        drive_rollback.register_acknowledged(leader, host, {"own": {3: 2, 4: 5}})
        logs = {
            "own": {3: LogEnd(1, entry, Membership(())), 4: LogEnd(1, led_entry, Membership(()))}
        }
        peers = [RouterClient(older_node), RouterClient(leader)]
        await drive_rollback.rebuild_if_rolled_back(control, peers, logs, ["s1", "s2"])
        assert await marked_for_rebuild(control) == marked

    monkeypatch.setattr(drive_rollback, "read_progress", read_progress)
    play(scenario, 1)
