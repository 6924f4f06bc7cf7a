"""The group of workers, where it cannot do what was asked. What it does when all is well is tested end to end."""

from __future__ import annotations

import asyncio

import pytest
from structlog.testing import capture_logs

from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import ListenSettings, Secret, build_settings
from objstore.observability.metrics import Metrics
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.server.http.listener import Listener
from objstore.server.node import _process_gauges
from objstore.server.workers import group as workers
from objstore.server.workers.group import WorkerGroup, WorkerSetup


def crew_of(directory, workers=3):
    settings = build_settings({"dirs": (directory,), "workers": workers})
    return WorkerSetup(
        settings, RootKeys("root", Secret("secret-key"), KeyOrigin.GIVEN), bytes(24), "c", list
    )


def test_no_worker_is_started_from_a_program_that_was_replaced(tmp_path, monkeypatch) -> None:
    """It would not understand its owner. The others go on, somebody is told, and what was put back counts."""
    metrics = Metrics()
    looks = iter(["objstore 9 instead of 8", ""])
    monkeypatch.setattr(workers, "replacement", lambda: next(looks))
    monkeypatch.setattr(workers, "REPLACED_S", 0.0)

    async def scenario():
        group = WorkerGroup(crew_of(tmp_path, 2), Router(), metrics, None)
        (slot,) = group._slots
        assert await group._is_replaced(slot)
        assert group.notice() == "restart the server: objstore 9 instead of 8 is installed"
        metrics.add(*_process_gauges(group))
        assert b"objstore_restart_wanted 1.0" in metrics.exposition()[0]
        await group.started()
        assert not await group._is_replaced(slot)
        assert group.notice() == ""

    asyncio.run(scenario())


def test_a_worker_that_cannot_start_is_reported(tmp_path, monkeypatch) -> None:
    """The server continues without it, so the log, a notice and a metric have to say so."""
    monkeypatch.setattr(workers, "PROGRAM", "no_such_module")
    monkeypatch.setattr(workers, "PAUSE_S", 0.0)
    monkeypatch.setattr(workers, "START_S", 600.0)
    monkeypatch.setattr(workers, "replacement", str)

    async def scenario():
        page = SharedPage()
        async with WorkerGroup(crew_of(tmp_path, 2), Router(), Metrics(), page) as group:
            assert group.notice() == ""
            group.start(Listener(None, ListenSettings()))
            await group.started()
            assert (group.down(), group.notice()) == (1, "1 of 1 worker processes are down")
            assert await group.drain(1.0) == 0
        page.close()

    with capture_logs() as logs:
        asyncio.run(scenario())
    assert [log["event"] for log in logs].count("worker_cannot_start") == 1


def test_a_bug_in_a_supervisor_is_not_swallowed(tmp_path, monkeypatch) -> None:
    """Its worker would never be started again."""
    monkeypatch.setattr(workers, "replacement", lambda: 1 / 0)

    async def scenario():
        async with WorkerGroup(crew_of(tmp_path, 2), Router(), Metrics(), None) as group:
            group.start(Listener(None, ListenSettings()))
            await asyncio.Event().wait()

    with pytest.raises(ExceptionGroup) as raised:
        asyncio.run(scenario())
    assert raised.group_contains(ZeroDivisionError)
