"""A node that shares everything: what it refuses before it has changed anything."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.peers.secret import new_secret
from objstore.config.settings import ClusterSettings, Settings, StorageSettings
from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.plan import decide
from objstore.model.startup import StartupError
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.server.node import open_node
from tests.kit.machines.old_stores import unpack_store


def test_a_store_on_another_node_than_the_first_stays_as_it_was(tmp_path):
    """Somebody has listed two machines with a store each: both have to go on as before until one is chosen."""
    directories = unpack_store(tmp_path, 1)
    secret = tmp_path / "cluster.key"
    secret.write_text(new_secret(bytes(32)).text, encoding="ascii")
    cluster = ClusterSettings(
        peer_address="127.0.0.2:9",
        join=("127.0.0.1,127.0.0.2",),
        cluster_secret_file=secret,
        control="own",
    )
    settings = Settings(storage=StorageSettings(dirs=tuple(directories)), cluster=cluster)
    said = [(path, path.read_bytes()) for path in directories[0].glob("*.json")]

    async def start():
        async with open_node(settings, Readiness(), clock=SystemClock()):
            raise AssertionError

    with pytest.raises(StartupError, match="contains a standalone store"):
        asyncio.run(start())
    assert said == [(path, path.read_bytes()) for path in directories[0].glob("*.json")]
    assert not (directories[0] / "cluster").exists()
    assert not decide(*discover_directories(directories)).is_bootstrap
