"""A connection that remembers heads: when it asks the short way, and what it does while a write is on its way."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest
from uvicorn.config import Config

from objstore.api.fast_path import Taken
from objstore.api.pipeline import REPEATABLE
from objstore.server.http.fast_protocol import FastHttpProtocol

GET = b"GET /bucket/key HTTP/1.1\r\nHost: h\r\n\r\n"


MEANING = SimpleNamespace(request=SimpleNamespace(method="PUT"))


class Short:
    """A short way that takes what the test wants, and counts what it is asked."""

    def __init__(self, outcome=None):
        self.outcome = outcome
        self.takes = outcome is not None
        self.otherwise = Taken.NO
        self.lessons = self.asked = 0
        self.exchange = None
        self.is_repeatable = True

    def learn(self, _head, _body_bytes, _transport):
        self.lessons += 1
        return object()

    def take(self, _data, _heads, begin):
        self.asked += 1
        if self.takes:
            self.exchange = begin(MEANING, self.outcome)
        return Taken.YES if self.takes else self.otherwise


@pytest.fixture
def connect_fast(connect, state):
    """Open a wire whose protocol has a short way."""

    def open_wire(short):
        async def app(scope, _receive, send):
            scope[REPEATABLE] = short.is_repeatable
            head = [(b"Content-Length", b"2")]
            await send({"type": "http.response.start", "status": 200, "headers": head})
            await send({"type": "http.response.body", "body": b"ok"})

        wire = connect(app)
        config = Config(app, interface="asgi3", ws="none", lifespan="off", log_config=None)
        config.load()
        wire.protocol = FastHttpProtocol(config, state, {}, limits=wire.limits, fast_path=short)
        wire.protocol.connection_made(wire.transport)
        return wire

    return open_wire


async def write_in_flight(connect_fast):
    """Return a short way and a connection whose third request it has taken, and not answered yet."""
    short = Short(asyncio.get_running_loop().create_future())
    wire = connect_fast(short)
    await wire.send(GET)
    await wire.send(GET)
    await wire.send(GET)
    return short, wire


def test_only_who_stays_is_learnt(connect_fast):
    """A connection for one request must not pay for remembering it, nor one that never repeats itself for ever."""

    async def scenario():
        short = Short()
        wire = connect_fast(short)
        await wire.send(GET)
        await wire.send(GET)
        assert short.lessons == 0
        await wire.send(GET)
        assert short.lessons == 1
        for _ in range(1_000):
            await wire.send(GET)
        assert 10 < short.lessons < 40
        assert wire.statuses == [200] * 1_003

    asyncio.run(scenario())


def test_only_what_went_through_is_learnt(connect_fast):
    """A refusal must be found anew each time: whoever added it need not know of the short way."""

    async def scenario():
        short = Short()
        short.is_repeatable = False
        wire = connect_fast(short)
        for _ in range(100):
            await wire.send(GET)
        assert (short.lessons, short.asked) == (0, 0)

    asyncio.run(scenario())


def test_who_asks_in_vain_is_shown_rarely(connect_fast):
    """Large and missing objects are recognised and then read all over: that must stay the exception."""

    async def scenario():
        short = Short()
        wire = connect_fast(short)
        short.otherwise = Taken.IN_VAIN
        for _ in range(1_000):
            await wire.send(GET)
        assert short.lessons == 1
        assert 10 < short.asked < 40

    asyncio.run(scenario())


def test_half_a_request_is_never_shown(connect_fast):
    """Only the first bytes of a request are looked at, so that nothing inside a body can be taken for a head."""

    async def scenario():
        short = Short()
        wire = connect_fast(short)
        await wire.send(GET)
        await wire.send(GET)
        asked = short.asked
        await wire.send(
            b"PUT /b/k HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n" % len(GET), GET
        )
        assert short.asked == asked + 1
        assert wire.statuses == [200] * 3

    asyncio.run(scenario())


def test_next_request_waits_for_a_write(connect_fast, state):
    """A write in flight counts as such for the end of the server, and what follows it is answered after it."""

    async def scenario():
        short, wire = await write_in_flight(connect_fast)
        assert short.outcome in state.tasks
        await wire.send(GET)
        assert len(wire.statuses) == 2
        short.exchange.answer(201, [(b"Content-Length", b"0")], b"")
        short.outcome.set_result(None)
        await wire.settle()
        assert wire.statuses == [200, 200, 201, 200]
        assert short.outcome not in state.tasks

    asyncio.run(scenario())


def test_write_in_flight_is_the_last_when_the_server_ends(connect_fast):
    """The answer tells the client to leave, as any other does."""

    async def scenario():
        short, wire = await write_in_flight(connect_fast)
        wire.protocol.shutdown()
        assert not wire.transport.is_closed
        short.exchange.answer(200, [(b"Content-Length", b"0")], b"")
        assert b"Connection: close" in wire.output
        assert wire.transport.is_closed

    asyncio.run(scenario())


def test_write_in_flight_is_not_idle(connect_fast):
    """A client that wrote just before its idle time was over must not be cut off while its write is committed."""

    async def scenario():
        short, wire = await write_in_flight(connect_fast)
        wire.pass_time(wire.limits.idle_s + 1)
        assert not wire.transport.is_closing()
        short.exchange.answer(200, [(b"Content-Length", b"0")], b"")
        wire.pass_time(wire.limits.idle_s - 1)
        assert not wire.transport.is_closing()
        wire.pass_time(2)
        assert wire.transport.is_closing()

    asyncio.run(scenario())
