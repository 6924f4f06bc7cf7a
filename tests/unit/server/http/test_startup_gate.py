"""Requests that come before the node is open."""

from __future__ import annotations

import asyncio

from objstore.s3.routing.hosts import HostNames
from objstore.server.http.startup_gate import StartupGate


def scope_of(path, host="127.0.0.1:9000"):
    return {
        "type": "http",
        "method": "GET",
        "raw_path": path,
        "headers": [(b"host", host.encode())],
    }


def answering(status):
    async def app(_scope, _receive, send):
        await send({"type": "http.response.start", "status": status, "headers": []})
        await send({"type": "http.response.body", "body": b""})

    return app


async def ask(app, scope):
    sent = []

    async def send(message):
        sent.append(message)

    await app(scope, None, send)
    return sent[0]["status"]


def test_who_comes_early_is_answered_by_the_node():
    """An open port means a server to most scripts: their first request must not fail because it came a second early."""

    async def scenario():
        doorstep = StartupGate(answering(204), HostNames((), ("localhost",)))
        async with asyncio.TaskGroup() as group:
            early = group.create_task(ask(doorstep, scope_of(b"/photos/cat")))
            admin = group.create_task(ask(doorstep, scope_of(b"/_/api/v1/nodes")))
            of_bucket = group.create_task(
                ask(doorstep, scope_of(b"/_/health/live", "photos.localhost"))
            )
            assert await ask(doorstep, scope_of(b"/_/health/live")) == 204
            assert not early.done()
            assert not of_bucket.done(), "this is the key of an object"
            doorstep.open(answering(200))
        assert (early.result(), admin.result(), of_bucket.result()) == (200, 200, 200)
        assert await ask(doorstep, scope_of(b"/photos/cat")) == 200

    asyncio.run(scenario())


def test_nobody_waits_for_ever():
    """A recovery can take minutes; clients try again, or another server."""

    async def scenario():
        doorstep = StartupGate(answering(200), HostNames((), ()), retry_timeout_s=0)
        assert await ask(doorstep, scope_of(b"/photos/cat")) == 503

    asyncio.run(scenario())
