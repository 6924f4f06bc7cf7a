"""Connections that somebody gives up before they are open."""

from __future__ import annotations

import asyncio
import select
import socket
import struct
import threading

import pytest
import uvloop

from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.handshake import NAME_FOR_TLS
from objstore.cluster.peers.secret import new_secret
from objstore.rpc.tcp import connect, open_streams

CREDENTIALS = credentials_of(new_secret(bytes(32)))


def test_a_handshake_that_is_given_up_comes_to_its_end(tmp_path):
    """Cut off in the middle, each connection to a machine that is late leaves a traceback in the log of a node with uvloop."""
    may_answer, seen = threading.Event(), []

    def answer(listening):
        connected, _ = listening.accept()
        may_answer.wait()
        with CREDENTIALS.server_context.wrap_socket(connected, server_side=True) as secured:
            seen.append("verified")
            try:
                seen.append(secured.recv(1))
            except OSError:  # which one depends on who is quicker
                seen.append(b"")

    async def scenario(port):
        connected = await connect("127.0.0.1", port)
        opening = asyncio.create_task(  # noqa: TID251 - awaited below
            open_streams(connected, CREDENTIALS.client_context, NAME_FOR_TLS)
        )
        await asyncio.sleep(0)
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening
        may_answer.set()
        await asyncio.to_thread(server_context.join)

    with socket.create_server(("127.0.0.1", 0)) as listening:
        server_context = threading.Thread(target=answer, args=[listening])
        server_context.start()
        asyncio.run(scenario(listening.getsockname()[1]))
    assert seen == ["verified", b""]


def test_the_failure_of_an_abandoned_handshake_is_not_logged():
    reported = []

    async def scenario(listening):
        asyncio.get_running_loop().set_exception_handler(lambda _, error: reported.append(error))
        connected = await connect(*listening.getsockname())
        accepted, _ = listening.accept()
        opening = asyncio.create_task(  # noqa: TID251 - awaited below
            open_streams(connected, CREDENTIALS.client_context, NAME_FOR_TLS)
        )
        await asyncio.sleep(0)
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening
        (handshake,) = asyncio.all_tasks() - {asyncio.current_task()}
        accepted.close()
        await asyncio.wait([handshake])
        return handshake.exception()

    with socket.create_server(("127.0.0.1", 0)) as listening:
        assert isinstance(asyncio.run(scenario(listening)), OSError)
    assert reported == []


def test_a_socket_forgets_its_file_descriptor_after_a_connection_reset():
    """uvloop closes the descriptor. If the socket kept it, garbage collection would close a file that has reused the number."""
    reset = struct.pack("ii", 1, 0)  # with this SO_LINGER, `close` sends a reset

    async def scenario(listening):
        connected = await connect(*listening.getsockname())
        accepted, _ = listening.accept()
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, reset)
        accepted.close()
        # The reset must arrive before uvloop takes the socket.
        reset_arrival = select.poll()
        reset_arrival.register(connected, select.POLLERR)
        assert reset_arrival.poll(60_000)
        with pytest.raises(OSError):
            await open_streams(connected, CREDENTIALS.client_context, NAME_FOR_TLS)
        return connected.fileno()

    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
    ):
        assert runner.run(scenario(listening)) == -1
