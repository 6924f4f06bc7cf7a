"""Drive faults in a node with one or two directories, whose catalog is not replicated."""

from __future__ import annotations

import errno
import os
from contextlib import contextmanager
from pathlib import Path

import anyio
import pytest

from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.monitoring import failure_monitor, unreplicated_monitor
from objstore.drive_management.monitoring.sleep import DriveSleep
from objstore.health.summary import in_english
from objstore.model.startup import StartupError
from objstore.server.health_monitor import HealthMonitor
from objstore.storage.layout import IDENTITY_NAME
from objstore.storage.naming import Naming
from tests.http.conftest import open_web
from tests.kit.machines.failing_reads import failing_reads
from tests.kit.waiting import until

LARGE = bytes(300_000)


@pytest.fixture(autouse=True)
def _quick_checks(monkeypatch, set_timeouts):
    monkeypatch.setattr(unreplicated_monitor, "POLL_INTERVAL_S", 0.02)
    monkeypatch.setattr("objstore.drive_management.remount_retries.NEEDED_BACKOFF_S", 0.0)
    set_timeouts(drive_probe_s=0.05)


@contextmanager
def failing_writes(directory):
    """Fail the shard writes and the test writes of a directory. Its files stay readable."""

    def fail_within(real, position):
        def call(*arguments):
            if Path(arguments[position]).is_relative_to(directory):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real(*arguments)

        return call

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Naming, "publish", fail_within(Naming.publish, 2))
        patch.setattr(failure_monitor, "replace_file", fail_within(failure_monitor.replace_file, 0))
        yield


@contextmanager
def unmounted(directory):
    aside = directory.rename(directory.with_name("aside"))
    directory.mkdir()
    yield
    assert not [*directory.iterdir()]
    directory.rmdir()
    aside.rename(directory)


@contextmanager
def wiped(directory):
    identity = (directory / IDENTITY_NAME).rename(directory.with_name("aside"))
    yield
    identity.rename(directory / IDENTITY_NAME)


def job_of(web, kind):
    return next(job for job in web.node.jobs if isinstance(job, kind))


async def until_report(web, accept):
    return await until(job_of(web, HealthMonitor).report, timeout_s=20, accept=accept)


async def upload(web, key):
    return (await web.ask("PUT", f"/box/{key}", body=LARGE)).status


async def drives_up(web):
    return sorted(not one.cause for one in job_of(web, DriveInventory).all())


@pytest.mark.parametrize("fault", [failing_writes, failing_reads, unmounted, wiped])
def test_the_second_drive_is_offline_until_it_works_again(run, tmp_path, fault):
    async def story(web):
        await web.ask("PUT", "/box")
        assert await upload(web, "before") == 200
        with fault(tmp_path / "d1"):
            if fault is failing_writes:
                assert await upload(web, "during") == 503
            await until(lambda: drives_up(web), timeout_s=20, accept=[False, True].__eq__)
            report = await job_of(web, HealthMonitor).report()
            assert report.health not in {"healthy", "healing"}
            assert "1 of 2 directories offline" in report.problem("directories").text
            assert in_english(report.summary.requests) == "Reads work, but some or all writes fail."
            assert (await web.ask("GET", "/box/before")).body == LARGE
        await until_report(web, lambda report: report.health == "healthy")
        assert await upload(web, "after") == 200

    run(story, directories=2)


@pytest.mark.parametrize("directories", [1, 2])
def test_failed_writes_beside_the_catalog_are_reported_until_they_work(run, tmp_path, directories):
    async def story(web):
        await web.ask("PUT", "/box")
        assert await upload(web, "before") == 200
        with failing_writes(tmp_path / "d0"):
            assert await upload(web, "during") == 503
            report = await until_report(web, lambda report: report.health != "healthy")
            assert "Input/output error" in report.problem("directories").text
            assert in_english(report.summary.requests) != "Reads and writes work."
            assert (await web.ask("GET", "/box/before")).body == LARGE
        await until_report(web, lambda report: report.health == "healthy")
        assert await upload(web, "after") == 200

    run(story, directories=directories)


def test_sleeping_drives_are_neither_read_nor_written(run, monkeypatch):
    checked = []
    monkeypatch.setattr(DriveSleep, "is_asleep", lambda _self: True)
    monkeypatch.setattr(unreplicated_monitor, "check_directory", checked.append)
    monkeypatch.setattr(unreplicated_monitor, "verify_writable", checked.append)
    run(
        lambda web: job_of(web, unreplicated_monitor.UnreplicatedDriveMonitor).work(), directories=2
    )
    assert checked == []


def test_a_start_does_not_advise_replacing_the_failed_catalog_with_an_empty_directory(tmp_path):
    async def start():
        async with open_web(tmp_path / "a", tmp_path / "b"):
            pass

    anyio.run(start)
    with failing_reads(tmp_path / "a"), pytest.raises(StartupError) as raised:
        anyio.run(start)
    assert "repair its filesystem" in raised.value.next_step
    assert "restore the store from a backup" in raised.value.next_step
