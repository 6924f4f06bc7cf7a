"""A restored backup starts with its lifecycle, replication and notification jobs paused."""

from __future__ import annotations

import json

import anyio
import pytest

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.restoring.restore import restore_backup
from objstore.jobs.buckets.pitr import RestoreJob
from objstore.model.instant import MS_PER_DAY
from objstore.testing.events import EventReceiver
from tests.http.conftest import Clock, open_web
from tests.http.test_access_logs import keys, send
from tests.kit.waiting import until

LIFECYCLE = (
    "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>"
    "</LifecycleConfiguration>"
)
NOTIFICATION = (
    "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:us-east-1:000000000000:hook</Queue>"
    "<Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
)


async def api(web, method, path, document=None, query=()):
    body = b"" if document is None else json.dumps(document).encode()
    response = await web.ask(method, f"/_/api/v1/{path}", query, body=body)
    assert response.status == 200, response.body
    return json.loads(response.body)


def restored_copy(directories, tmp_path):
    copies = [tmp_path / f"copy-{directory.name}" for directory in directories]
    restore_backup(
        create_backup(directories, Request(tmp_path / "backups")).folder, copies, as_new=True
    )
    return copies


@pytest.mark.parametrize("count", [1, pytest.param(3, marks=pytest.mark.system)])
def test_each_kind_waits_until_it_is_resumed(tmp_path, monkeypatch, count) -> None:
    for name in ("_IDLE_POLL_S", "_ACTIVE_POLL_S"):
        monkeypatch.setattr(f"objstore.jobs.events.change_log.{name}", 0.05)
    monkeypatch.setattr("objstore.jobs.runner._RESUME_POLL_S", 0.05)
    directories, clock = [tmp_path / f"d{number}" for number in range(count)], Clock()

    async def main(receiver):
        async with open_web(*directories, clock=clock) as web:
            await web.ask("PUT", "/box/needed", body=b"1")
            await api(
                web, "POST", "targets", {"name": "hook", "kind": "webhook", "url": receiver.url}
            )
            assert (await send(web, "lifecycle", LIFECYCLE)).status == 200
            assert (await send(web, "notification", NOTIFICATION)).status == 200
            assert "paused" not in (await api(web, "GET", "cluster"))["problems"]
        copies = await anyio.to_thread.run_sync(restored_copy, directories, tmp_path)
        async with open_web(*copies, clock=clock) as web:
            assert "resume lifecycle replication notifications" in " ".join(web.node.notices)
            await web.ask("PUT", "/box/new", body=b"2")
        clock.at += (
            30 * MS_PER_DAY
        )  # The rule is due, and the event is older than the log's age limit.
        async with open_web(*copies, clock=clock) as web:
            assert (
                "lifecycle, replication" in (await api(web, "GET", "cluster"))["problems"]["paused"]
            )
            await anyio.sleep(0.3)

            async def lifecycle_job():
                jobs = (await api(web, "GET", "activity"))["other_jobs"]
                return next(one for one in jobs if one["name"] == "lifecycle")

            job = await until(lifecycle_job, accept=lambda job: job["left"] > 0)
            assert (job["is_running"], receiver.records) == (False, [])
            jobs = (await api(web, "GET", "activity"))["other_jobs"]
            (changes,) = (one for one in jobs if one["name"] == "changes")
            assert job["is_paused"]
            assert [(one["name"], one["is_paused"], one["left"]) for one in changes["parts"]] == [
                ("notifications", True, None),
                ("notifications of box to hook", True, 1),
                ("replication", True, None),
            ]
            left = await api(web, "POST", "resume", {"kinds": ["notifications"]})
            assert left == {"paused": ["lifecycle", "replication"]}
            (record,) = await anyio.to_thread.run_sync(receiver.wait)
            assert record["s3"]["object"]["key"] == "new"
            assert await keys(web, "box") == ["needed", "new"]
            await api(web, "POST", "resume", {"kinds": ["lifecycle", "replication"]})

            async def has_expired():
                return not await keys(web, "box")

            await until(has_expired)
        async with open_web(*copies, clock=clock) as web:
            assert "paused" not in (await api(web, "GET", "cluster"))["problems"]

    with EventReceiver() as receiver:
        anyio.run(main, receiver)


def test_an_unfinished_point_in_time_restore_is_cancelled(tmp_path, monkeypatch) -> None:
    clock, query = Clock(), (("bucket", "box"),)

    async def main():
        with monkeypatch.context() as stalled:
            stalled.setattr(RestoreJob, "first_delay_s", 3600.0)
            async with open_web(tmp_path / "d", clock=clock) as web:
                await api(web, "PUT", "restore-window", {"bucket": "box", "seconds": 3600})
                clock.at += 120_000
                await web.ask("PUT", "/box/later", body=b"1")
                clock.at += 120_000
                await api(web, "POST", "restores", {"bucket": "box", "at": "2025-06-15T15:08:00Z"})
        async with open_web(*restored_copy([tmp_path / "d"], tmp_path), clock=clock) as web:

            async def state():
                return (await api(web, "GET", "restores", query=query))["restores"][0]["state"]

            async def has_ended():
                return await state() != "running"

            await until(has_ended)
            assert (await state(), await keys(web, "box")) == ("cancelled", ["later"])

    anyio.run(main)
