"""The worker group when workers cannot start. Normal operation is tested end to end."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing

import pytest
from structlog import wrap_logger
from structlog.testing import LogCapture

from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import Secret, build_settings
from objstore.observability.metrics import Metrics
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.server.background import _process_gauges
from objstore.server.http.listener import Listener
from objstore.server.workers import supervisor
from objstore.server.workers.group import WorkerGroup
from objstore.server.workers.messages import Assignment


@asynccontextmanager
async def started_group():
    """Yield a group of one worker, once that serves or cannot start."""
    settings = build_settings({"workers": 2})
    keys = RootKeys("root", Secret("secret-key"), KeyOrigin.GIVEN)
    assignment = Assignment(settings, keys, bytes(24))
    with closing(SharedPage()) as page:
        setup = supervisor.WorkerSetup(
            assignment, "c", Router(), page, Metrics(), list, forget=lambda _name: None
        )
        async with WorkerGroup(setup) as group:
            assert group.notice() == ""
            group.start(Listener(None, settings.listen), divides_limit=True)
            await group.started()
            yield group


def exposition(group):
    metrics = Metrics()
    metrics.add(*_process_gauges(group))
    return metrics.exposition()[0]


@pytest.fixture(autouse=True)
def _failing_program(monkeypatch):
    monkeypatch.setattr(supervisor, "PROGRAM", "no_such_module")
    monkeypatch.setattr(supervisor, "PAUSE_S", 0.0)


def test_no_worker_is_started_from_a_program_that_was_replaced(monkeypatch) -> None:
    """It might not understand the main process. Once the program is restored, workers start again."""
    installed = ["objstore 9 instead of 8"]
    monkeypatch.setattr(supervisor, "replacement", lambda: installed[-1])
    monkeypatch.setattr(supervisor, "REPLACED_S", 0.01)

    async def scenario():
        async with started_group() as group, asyncio.timeout(600):
            assert group.notice() == "restart the server: objstore 9 instead of 8 is installed"
            assert b"objstore_restart_wanted 1.0" in exposition(group)
            assert not group.down()
            installed.append("")
            while not group.down():  # noqa: ASYNC110 - the group has no such event
                await asyncio.sleep(0.01)
            assert group.replaced_by() == ""

    asyncio.run(scenario())


def test_a_worker_that_cannot_start_is_reported(monkeypatch) -> None:
    """The server continues without it, so the log, a notice and a metric have to say so."""
    monkeypatch.setattr(supervisor, "replacement", str)
    logs = LogCapture()
    monkeypatch.setattr(supervisor, "_log", wrap_logger(None, [logs]))

    async def scenario():
        async with started_group() as group:
            assert group.notice() == "1 of 1 worker processes are down"
            assert b"objstore_workers_down 1.0" in exposition(group)
            assert await group.drain(1.0) == 0

    asyncio.run(scenario())
    assert [log["event"] for log in logs.entries].count("worker_cannot_start") == 1


def test_a_bug_in_a_supervisor_is_not_swallowed(monkeypatch) -> None:
    """Its worker would never be started again."""
    monkeypatch.setattr(supervisor, "replacement", lambda: 1 / 0)

    async def scenario():
        async with started_group():
            raise AssertionError

    with pytest.raises(ExceptionGroup) as raised:
        asyncio.run(scenario())
    assert raised.group_contains(ZeroDivisionError)
