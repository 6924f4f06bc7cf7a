"""Connection balancing, with real channels and listeners in one process. Each response names the listener that sent it."""

from __future__ import annotations

import asyncio
import os
import socket
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, closing

import pytest
import uvloop

from objstore.config.addresses import Address
from objstore.config.settings import ListenSettings
from objstore.config.sockets import bind
from objstore.server.http.listener import Listener
from objstore.server.workers.balancer import Balancer
from objstore.server.workers.channel import ChannelReceiver, ChannelSender
from tests.kit.waiting import until


class Server:
    """A main listener, named `0`, to which tests add workers."""

    def __init__(self, stack, connections_max, divides_limit):
        self.stack = stack
        self.main = self.listener("0")
        self.balancer = Balancer(self.main, connections_max, divides_limit=divides_limit)
        self.main.dispatch = self.balancer.dispatch
        (self.bound,) = bind(Address("127.0.0.1", 0))

    def listener(self, name):
        async def app(_scope, _receive, send):
            headers = [(b"Content-Length", b"1")]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            await send({"type": "http.response.body", "body": name.encode()})

        listener = Listener(app, ListenSettings())
        self.stack.push_async_callback(listener.drain, 1)
        return listener

    def stopped_worker(self):
        sender = self.stack.enter_context(closing(ChannelSender()))
        self.balancer.add(sender)
        return sender

    def resume(self, sender, name):
        listener = self.listener(name)
        receiver = ChannelReceiver(*map(os.dup, sender.descriptors))
        self.stack.enter_context(closing(receiver)).start(listener)
        return sender

    def workers(self, names):
        return [self.resume(self.stopped_worker(), name) for name in names]

    async def connect(self, count):
        where = self.bound.getsockname()
        clients = [await asyncio.open_connection(*where) for _ in range(count)]
        for _, writer in clients:
            self.stack.callback(writer.close)
        return clients


@asynccontextmanager
async def serving(connections_max=100, *, divides_limit=True):
    async with AsyncExitStack() as stack, asyncio.timeout(600):
        server = Server(stack, connections_max, divides_limit)
        await server.main.start([server.bound])
        yield server


async def request(client):
    """Return the name of the listener, followed by `!` if the response closes the connection."""
    reader, writer = client
    writer.write(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n")
    head = await reader.readuntil(b"\r\n\r\n")
    return (await reader.readexactly(1)).decode() + "!" * (b"connection: close" in head.lower())


async def spread(server, count):
    """Open connections one after the other, and return them by the name of their listener."""
    found = {}
    for _ in range(count):
        (client,) = await server.connect(1)
        found.setdefault(await request(client), []).append(client)
    return found


def sizes(found):
    return {name: len(clients) for name, clients in found.items()}


def test_new_connections_go_to_the_process_with_the_fewest():
    async def scenario():
        async with serving() as server:
            first, _ = server.workers("12")
            found = await spread(server, 6)
            assert sizes(found) == {"0": 2, "1": 2, "2": 2}
            for _, writer in found["1"]:
                writer.close()
            await until(lambda: first.connections == 0)
            assert sizes(await spread(server, 2)) == {"1": 2}

    uvloop.run(scenario())


def test_the_main_process_keeps_a_connection_that_asks_for_events():
    async def scenario():
        async with serving() as server:
            server.workers("12")
            for _ in range(3):
                # Blocking calls, so that the request is there before the connection is accepted.
                connection = socket.create_connection(server.bound.getsockname())
                connection.sendall(b"GET /box?prefix=&events=s3%3A%2A HTTP/1.1\r\nHost: h\r\n\r\n")
                reader, writer = await asyncio.open_connection(sock=connection)
                server.stack.callback(writer.close)
                await reader.readuntil(b"\r\n\r\n")
                assert await reader.readexactly(1) == b"0"

    uvloop.run(scenario())


def test_the_main_process_gives_up_its_connections_as_workers_start():
    async def scenario():
        async with serving() as server:
            early = (await spread(server, 6))["0"]
            server.workers("1")
            for _ in range(2):  # A second round must not close more.
                server.balancer.rebalance()
            responses = {client: await request(client) for client in early}
            assert Counter(responses.values()) == {"0": 3, "0!": 3}
            server.workers("23")
            server.balancer.rebalance()
            assert {await request(one) for one in early if responses[one] == "0"} == {"0!"}
            assert sizes(await spread(server, 6)) == {"1": 2, "2": 2, "3": 2}

    uvloop.run(scenario())


def test_a_worker_sheds_connections_for_a_new_one():
    async def scenario():
        async with serving() as server:
            (first,) = server.workers("1")
            found = await spread(server, 6)
            server.workers("2")
            server.balancer.rebalance()
            await until(lambda: first.connections == 3)
            assert sorted([await request(one) for one in found["1"]]) == ["1", "1", "1!"]

    uvloop.run(scenario())


def test_a_stopped_or_dead_worker_strands_no_connection():
    async def scenario():
        async with serving() as server:
            stopped = server.stopped_worker()
            clients = await server.connect(4)
            await until(lambda: stopped.connections)
            for _ in range(3):
                server.balancer.rebalance()
            assert stopped.is_stalled
            assert {(await request(client))[0] for client in clients} == {"0"}
            assert sizes(await spread(server, 2)) == {"0": 2}

            server.resume(stopped, "1")
            await until(lambda: not stopped.is_stalled)
            assert sizes(await spread(server, 1)) == {"1": 1}

            dead = server.stopped_worker()
            (client,) = await server.connect(1)
            await until(lambda: dead.connections)
            server.balancer.remove(dead)
            assert await request(client) == "1"

    uvloop.run(scenario())


def test_closing_drops_the_connections_that_no_worker_has_received():
    async def scenario():
        async with serving() as server:
            await spread(server, 1)
            stopped = server.stopped_worker()
            ((reader, _),) = await server.connect(1)
            await until(lambda: stopped.connections)
            server.balancer.close()
            assert await reader.read() == b""

    uvloop.run(scenario())


@pytest.mark.parametrize(("divides_limit", "closed"), [(True, 6), (False, 2)])
def test_the_connection_limit_applies_to_all_processes_or_to_each(divides_limit, closed):
    async def scenario():
        async with serving(connections_max=4, divides_limit=divides_limit) as server:
            server.workers("1")
            clients = [one for found in (await spread(server, 10)).values() for one in found]
            await until(lambda: sum(reader.at_eof() for reader, _ in clients) == closed)

    uvloop.run(scenario())
