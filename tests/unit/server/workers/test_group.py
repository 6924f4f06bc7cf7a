"""The group of workers, where it cannot do what was asked. What it does when all is well is tested end to end."""

from __future__ import annotations

import asyncio

import pytest

from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import Secret, build_settings
from objstore.model.startup import StartupError
from objstore.observability.metrics import Metrics
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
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
    group = WorkerGroup(crew_of(tmp_path, 2), Router(), metrics, None)
    (slot,) = group._slots
    looks = iter(["objstore 9 instead of 8", ""])
    monkeypatch.setattr(workers, "replacement", lambda: next(looks))
    monkeypatch.setattr(workers, "REPLACED_S", 0.0)

    async def scenario():
        assert await group._is_replaced(slot)
        assert group.notice() == "restart the server: objstore 9 instead of 8 is installed"
        assert group.problem() == "", "clients can still be sent here"
        metrics.add(*_process_gauges(None, group))
        assert b"objstore_restart_wanted 1.0" in metrics.exposition()[0]
        with pytest.raises(StartupError, match="replaced while it started"):
            await group._wait_until_serving()
        assert not await group._is_replaced(slot)
        assert group.problem() == "only 1 of 2 processes are serving requests"

    asyncio.run(scenario())


def test_workers_that_cannot_start_refuse_the_start(tmp_path, monkeypatch) -> None:
    """A node with fewer processes than asked for must say so at once, and leave nothing behind."""
    monkeypatch.setattr(workers, "STABLE_S", 600.0)  # on a busy machine nothing ends at once
    monkeypatch.setattr(workers, "START_S", 600.0)

    async def scenario():
        # Nobody has the directory in service, so that real workers end as soon as they start.
        page = SharedPage()
        group = WorkerGroup(crew_of(tmp_path), Router(), Metrics(), page)
        assert group.problem() == "only 1 of 3 processes are serving requests"
        with pytest.raises(StartupError, match="exits immediately after starting"):
            async with group:
                raise AssertionError
        assert await group.drain(1.0) == 0
        page.close()

    asyncio.run(scenario())


def test_a_bug_in_a_supervisor_is_not_swallowed(tmp_path, monkeypatch) -> None:
    """Its worker would never be started again."""
    monkeypatch.setattr(workers, "replacement", lambda: 1 / 0)

    async def scenario():
        async with WorkerGroup(crew_of(tmp_path, 2), Router(), Metrics(), None):
            raise AssertionError

    with pytest.raises(ExceptionGroup) as raised:
        asyncio.run(scenario())
    assert raised.group_contains(ZeroDivisionError)
