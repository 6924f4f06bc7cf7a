"""The start of a node among others: who must not join is told why, and what to do."""

from __future__ import annotations

import asyncio
import socket

import pytest

from objstore.clock import SystemClock
from objstore.cluster.peers.secret import new_secret
from objstore.config.settings import ClusterSettings
from objstore.membership.join import joined, nodes_notice
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.rpc.method import BulkMethod
from objstore.storage.aligned import is_aligned
from tests.kit.fakes.peer_nodes import silent_address


@pytest.fixture
def secret_file(tmp_path):
    """Give the file that all nodes have."""
    file = tmp_path / "cluster.key"
    file.write_text(new_secret(bytes(32)).text, encoding="ascii")
    return file


def start(address, join, secret_file):
    """Join, say how the others are, and leave."""

    async def scenario():
        settings = ClusterSettings(peer_address=address, join=join, cluster_secret_file=secret_file)
        async with joined(settings, NodeId("n"), SystemClock()) as peers:
            return nodes_notice(peers)

    return asyncio.run(scenario())


def test_the_first_node_does_not_wait_for_others(secret_file) -> None:
    """Somebody has to be first; who watches it is told that the others are missing, and no names."""
    with silent_address() as own, silent_address("127.0.0.2") as other:
        notice = start(own, (own, other), secret_file)
        assert notice.startswith("1 of 2 nodes do not answer")
        assert other not in notice
        assert start(own, (own,), secret_file) == ""


def test_shards_from_other_nodes_land_where_a_drive_writes_from(secret_file) -> None:
    """A copy in between, and memory that is cleared each time, cost a node half of its processor time at large uploads."""

    async def scenario(*join):
        async def store(_body, payload):
            return b"", [payload, bytes([is_aligned(payload)])]

        def entered(number):
            settings = ClusterSettings(
                peer_address=join[number], join=join, cluster_secret_file=secret_file
            )
            return joined(settings, NodeId(str(number)), SystemClock())

        async with entered(0) as writer, entered(1) as owner:
            owner.router.register_bulk(BulkMethod[bytes, bytes]("store", 600.0), store)
            answer = await writer.others[0].exchange("store", b"", [b"1" * 9000], deadline_s=600.0)
            assert is_aligned(answer.payload)
            assert answer.payload == b"1" * 9000 + b"\1"

    with silent_address() as one, silent_address("127.0.0.2") as other:
        asyncio.run(scenario(one, other))


def test_an_unknown_name_is_no_address_of_somebody_else(monkeypatch, secret_file) -> None:
    """DNS lacks it, or it has a typo; looking at the other nodes would not help."""

    def find_nothing(*_, **__) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", find_nothing)
    with pytest.raises(StartupError, match="is not known") as refused:
        start("store3:9002", ("store3:9002",), secret_file)
    assert "by DNS or in /etc/hosts" in refused.value.next_step


def test_two_nodes_never_share_an_address(secret_file) -> None:
    """The command of one machine is copied to another, with its address."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(StartupError, match="address already in use") as refused:
            start(address, (address,), secret_file)
    assert "an address of its own machine" in refused.value.next_step
