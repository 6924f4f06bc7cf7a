"""A node that is closed and opened again while it is served."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.config.settings import build_settings
from objstore.model.instant import MS_PER_DAY
from objstore.model.startup import StartupError
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.testing.process import signature_time
from objstore.testing.process.control import ControlHandler
from objstore.testing.process.controlled_clock import ControlledClock
from objstore.testing.process.controlled_node import open_controlled_node
from tests.http.conftest import Web
from tests.http.test_lifecycle_execution import set_rule


def opening(directory):
    settings = build_settings({"dirs": (directory / "data",), "dev": True})
    clock = ControlledClock(SystemClock())
    return open_controlled_node(settings, Readiness(), clock=clock, scratch=directory), clock


def test_a_node_that_cannot_open_refuses_the_start(tmp_path):
    """Its user has to read why, as with `objstore-node serve`."""
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "thesis.txt").write_text("x")

    async def story():
        async with opening(tmp_path)[0]:
            raise AssertionError("it opened")

    with pytest.raises(StartupError, match=r"thesis\.txt"):
        asyncio.run(story())


def test_a_start_that_is_given_up_is_undone(tmp_path):
    """A signal may come before the node is open: its directory must be free for the next one."""

    async def story():
        async with asyncio.timeout(0):
            async with opening(tmp_path)[0]:
                raise AssertionError("it opened")

    with pytest.raises(TimeoutError):
        asyncio.run(story())

    async def next_one():
        async with opening(tmp_path)[0] as node:
            return node.readiness.problems()

    assert asyncio.run(next_one()) == {}


def test_the_owner_gets_an_answer_to_each_question(tmp_path):
    """He waits for it, also where the question was wrong; nothing is left of what he takes back."""
    told = []

    class OwnerLink:
        def send(self, **message):
            told.append(message)

    async def story():
        context, clock = opening(tmp_path)
        async with context as node:
            handler = ControlHandler(OwnerLink(), node, clock)
            await handler.handle({"ask": "arrange", "operation": "PutObject", "error": "SlowDown"})
            await handler.handle({"ask": "time", "at": 5, "follows": False})
            assert (clock.now(), bool(node.app.faults)) == (5, True)
            await handler.handle({"ask": "calm"})
            assert (clock.now() == 5, bool(node.app.faults)) == (False, False)
            await handler.handle({"ask": "arrange", "operation": "Put"})
            await handler.handle({"ask": "snapshot", "colour": "red"})
            await asyncio.gather(
                handler.handle({"ask": "reset"}), handler.handle({"ask": "restore", "number": 7})
            )

    asyncio.run(story())
    assert told[:3] == [{"result": None}] * 3
    assert ["error" in answer for answer in told[3:]] == [True, True, True, False]


def test_an_advance_runs_the_rules_and_keeps_signatures_valid(tmp_path, monkeypatch):
    for owner, name in signature_time._CHECKS:  # Undoes the wrapping after the test.
        monkeypatch.setattr(owner, name, getattr(owner, name))
    responses = []

    async def story():
        context, clock = opening(tmp_path)
        async with context as node:
            handler = ControlHandler(
                SimpleNamespace(send=lambda **message: responses.append(message)), node, clock
            )
            keys = node.root_keys
            web = Web(
                node, SimpleNamespace(at=clock.now()), keys.access_key, keys.secret_key.reveal()
            )
            await web.ask("PUT", "/box")
            await web.ask("PUT", "/box/k")
            await set_rule(web, "<Expiration><Days>1</Days></Expiration>")
            await handler.handle(
                {"ask": "prepare_advance", "start_ms": 0, "total_ms": 2 * MS_PER_DAY}
            )
            await handler.handle({"ask": "advance", "total_ms": 2 * MS_PER_DAY})
            assert (await web.ask("GET", "/box/k")).code == "NoSuchKey"

    asyncio.run(story())
    assert responses == [{"result": None}] * 2
