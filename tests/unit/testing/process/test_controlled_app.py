"""The application that sees every request before the node does."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.config.settings import ListenSettings
from objstore.testing.process.controlled_app import ControlledApp, RecordedRequest
from objstore.testing.process.faults import FaultRule, RequestInfo
from objstore.testing.process.rollback import FastRollback

SCOPE = {"method": "PUT", "query_string": b"", "headers": [(b"host", b"x")], "scheme": "http"}


def ask(app, path, pieces=(b"",)):
    """Return what is sent for a request."""
    bodies = [{"body": piece, "more_body": True} for piece in pieces[:-1]]
    bodies.append({"body": pieces[-1]})
    sent = []

    async def receive():
        return bodies.pop(0)

    async def send(message):
        sent.append(message)

    async def run():
        await app(SCOPE | {"raw_path": path}, receive, send)
        return sent, bodies

    return run()


@pytest.fixture
def app():
    """The application, and a node behind it that answers everything."""

    async def node(_scope, _receive, send):
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"done"})

    async def opened():
        return SimpleNamespace(app=node)

    clock = SimpleNamespace(observe_signature=lambda _at, is_request_only: None)
    rollback = FastRollback(clock, may_have_snapshots=False)
    return lambda: ControlledApp(opened, clock, ListenSettings(), rollback)


def test_a_refused_upload_is_read_to_its_end(app):
    """A client that still sends would see a broken connection instead of the error that the test wants it to see."""

    async def story():
        wrapper = app()
        wrapper.faults.add(FaultRule(operation="PutObject", error="SlowDown"))
        sent, unread = await ask(wrapper, b"/box/k", (b"a", b"b", b"c"))
        assert (sent[0]["status"], unread) == (503, [])
        assert b"<Code>SlowDown</Code>" in sent[1]["body"]
        assert list(wrapper.recorded) == [
            RecordedRequest(RequestInfo("PutObject", "box", "k"), 503)
        ]

    asyncio.run(story())


def test_own_pages_and_nonsense_pass(app):
    """Nothing can be rules for them, and nobody counts on them."""

    async def story():
        wrapper = app()
        wrapper.faults.add(FaultRule(operation="PutObject", error="SlowDown"))
        for path in (b"/_/health/ready", b"/box/%"):
            assert (await ask(wrapper, path))[0][0]["status"] == 200
        assert list(wrapper.recorded) == [
            RecordedRequest(RequestInfo("Unknown", None, "/box/%"), 200)
        ]
        await asyncio.wait_for(wrapper.wait_until_idle(), 1)

    asyncio.run(story())


def test_delayed_requests_finish_before_the_next_test(app):
    async def story():
        wrapper = app()
        wrapper.faults.add(FaultRule(operation="PutObject", delay_s=3600))
        async with asyncio.TaskGroup() as group:
            group.create_task(ask(wrapper, b"/box/k"))
            await asyncio.sleep(0)
            await wrapper.end_delays()
            assert [one.status for one in wrapper.recorded] == [200]

    asyncio.run(story())
