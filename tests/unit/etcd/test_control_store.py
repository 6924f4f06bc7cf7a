"""Which nodes need an etcd on their machine."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.peers.roster import Roster
from objstore.config.settings import ClusterSettings
from objstore.etcd.node_role import needed_program
from objstore.model.startup import StartupError

NODES = ("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")


@pytest.mark.parametrize(
    ("own", "control", "is_needed"),
    [(0, "own", True), (2, "own", True), (3, "own", False), (0, "etcd://h1:2379", False)],
)
def test_only_members_of_an_own_etcd_need_the_program(
    monkeypatch, tmp_path, own, control, is_needed
):
    """The fourth node, and all that use an etcd that runs, must not be refused for what they never start."""
    monkeypatch.setenv("PATH", str(tmp_path))
    settings = ClusterSettings(peer_address=f"{NODES[own]}:9002", join=NODES, control=control)
    founders = [f"{host}:9002" for host in NODES]
    roster = Roster(address=founders[own], node_id="n", founders=founders)
    if is_needed:
        with pytest.raises(StartupError, match="apt install"):
            asyncio.run(needed_program(settings, roster, tmp_path))
    else:
        assert asyncio.run(needed_program(settings, roster, tmp_path)) is None
