"""The peer listener's RPC connections, over real sockets and TLS."""

from __future__ import annotations

import asyncio
import socket
import ssl
from contextlib import closing, suppress

import pytest

from objstore.cluster.peers.dial import RPC_BYTES_MAX, dial
from objstore.cluster.peers.handshake import ConnectionKind, preamble
from objstore.cluster.peers.local_node import HandshakeRejected
from objstore.model.errors import CorruptRecord, InvariantError, Unavailable
from tests.kit.fakes.peer_nodes import listening, node, open_door, silent_address
from tests.kit.fakes.router_client import raw_router

LONG_S = 600.0


async def echo(body):
    return body


def test_node_with_the_cluster_secret_can_connect_and_make_rpc_calls() -> None:
    """Covers the preamble, TLS, handshakes, requests and remote errors."""

    async def scenario():
        called, router = [], raw_router({"echo": echo}, {})
        door = listening(node("b", zone="cellar"), router, on_call=called.append)
        async with door as (address, _), dial(address, node("a")) as dialed:
            call = dialed.connection.call
            assert await call("echo", b"hello", deadline_s=LONG_S) == b"hello"
            assert (dialed.handshake.node_id, dialed.handshake.zone) == ("b", "cellar")
            assert [handshake.node_id for handshake in called] == ["a"]
            with pytest.raises(Unavailable, match="or not yet"):
                await call("of the next version", deadline_s=LONG_S)

    asyncio.run(scenario())


def test_oversized_message_is_rejected_and_the_connection_stays_open() -> None:
    """It would delay heartbeats, but one caller's mistake must not disconnect the others."""

    async def scenario():
        async def large(_body):
            return bytes(RPC_BYTES_MAX)

        async with (
            open_door(node("b"), {"echo": echo, "large": large}) as (address, _),
            dial(address, node("a")) as dialed,
        ):
            call = dialed.connection.call
            with pytest.raises(CorruptRecord):
                await call("echo", bytes(RPC_BYTES_MAX), deadline_s=LONG_S)
            with pytest.raises(InvariantError, match="large"):
                await call("large", deadline_s=LONG_S)
            assert await call("echo", b"!", deadline_s=LONG_S) == b"!"

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("caller", "why"),
    [
        ({"name": "a", "secrets": (2,)}, "and a:9002 have different cluster secrets"),
        ({"name": "a", "protocol_min": 2, "protocol_max": 3}, "upgrade b:9002"),
        ({"name": "b"}, "lists it twice"),
        ({"name": "a", "now_ms": 1}, "the clock of b:9002 is .* ahead of the clock of a:9002"),
    ],
)
def test_rejected_node_receives_the_reason(caller, why) -> None:

    async def scenario():
        async with open_door(node("b")) as (address, _):
            with pytest.raises(HandshakeRejected, match=why):
                async with dial(address, node(**caller)):
                    pass

    asyncio.run(scenario())


@pytest.mark.parametrize(("caller", "called"), [((1, 2), (2,)), ((1,), (2, 1)), ((2, 1), (1, 2))])
def test_nodes_with_one_secret_in_common_connect(caller, called) -> None:

    async def scenario():
        async with (
            open_door(node("b", secrets=called), {"echo": echo}) as (address, _),
            dial(address, node("a", secrets=caller)) as dialed,
        ):
            assert await dialed.connection.call("echo", b"!", deadline_s=LONG_S) == b"!"

    asyncio.run(scenario())


async def knock(address, said):
    """Say something at a door, then try TLS without any care; return what is heard."""
    lenient = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    lenient.check_hostname, lenient.verify_mode = False, ssl.CERT_NONE
    host, port = address.split(":")
    connected = socket.create_connection((host, int(port)))
    connected.setblocking(False)
    await asyncio.get_running_loop().sock_sendall(connected, said)
    heard = b""
    with suppress(OSError):
        reader, writer = await asyncio.open_connection(
            sock=connected, ssl=lenient, server_hostname="objstore"
        )
        with closing(writer):
            heard = await reader.read()
    return heard


def test_unauthenticated_client_receives_no_data() -> None:

    async def scenario():
        named = preamble(ConnectionKind.RPC, node("b").credentials[0].secret_id)
        async with open_door(node("b"), {"echo": echo}) as (address, _):
            assert await knock(address, named) == b""
            assert await knock(address, b"GET / HTTP/1.1\r\n\r\n") == b""

    asyncio.run(scenario())


def test_earlier_connection_from_a_node_is_closed_before_its_new_one_is_served() -> None:
    """A request from before a restart must not run after a request from after it."""

    async def scenario():
        steps, began = [], asyncio.Event()

        async def slow(body):
            steps.append(body)
            began.set()
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0)  # ending takes a moment, and the next one waits for it
                steps.append(b"ended")

        async def quick(body):
            steps.append(body)
            return b""

        methods = {"slow": slow, "quick": quick}
        async with (
            open_door(node("b"), methods) as (address, _),
            dial(address, node("a", session=1)) as former,
        ):
            asked = asyncio.get_running_loop().create_task(
                former.connection.call("slow", b"1", deadline_s=LONG_S)
            )
            await began.wait()
            async with dial(address, node("a", session=2)) as present:
                await present.connection.call("quick", b"2", deadline_s=LONG_S)
            assert steps == [b"1", b"ended", b"2"]
            with pytest.raises(Unavailable):
                await asked

    asyncio.run(scenario())


def test_delayed_connection_does_not_replace_a_newer_one_from_the_same_node() -> None:
    """A node that was paused accepts both in any order."""

    async def scenario():
        late, present = node("a"), node("a")
        next(present.numbers)
        async with (
            open_door(node("b"), {"echo": echo}) as (address, _),
            dial(address, present) as newer,
            dial(address, late) as older,
        ):
            await older.connection.closed.wait()
            assert await newer.connection.call("echo", b"!", deadline_s=LONG_S) == b"!"

    asyncio.run(scenario())


def test_dialing_a_closed_port_raises_connection_refused() -> None:
    """For the failure detector, this is stronger evidence than silence."""

    async def scenario():
        with silent_address() as address, pytest.raises(ConnectionRefusedError):
            async with dial(address, node("a")):
                pass

    asyncio.run(scenario())
