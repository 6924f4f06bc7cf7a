"""`job list` shows every job that works, and the work that a stopped store has left."""

from __future__ import annotations

import json

import anyio
from click.testing import CliRunner
from structlog.testing import capture_logs

from objstore.cli.main import cli
from objstore.jobs.runner import JobRunner
from tests.http.conftest import open_web
from tests.http.test_access_logs import send
from tests.http.test_inventory import document
from tests.http.test_paused_jobs import NOTIFICATION, api
from tests.http.test_status_redaction import REPLICATION, VERSIONING
from tests.kit.waiting import until

UNTIMED = {
    "health",
    "space-meter",
    "repair",
    "rebuild",
    "move",
    "garbage",
    "lifecycle",
    "transition",
    "changes",
}
"""These count their own work, except the space meter, which never ends. A new name needs a test of its count."""


def test_every_job_is_listed_while_it_works(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("objstore.jobs.runner._BUSY_S", 0.0)
    started, run = set(), JobRunner._run_job

    async def run_without_end(runner, job):
        async def work():
            started.add(job.title or job.name)
            await anyio.sleep_forever()

        job.first_delay_s, job.work = 0.0, work
        await run(runner, job)

    monkeypatch.setattr(JobRunner, "_run_job", run_without_end)

    async def main():
        async with open_web(tmp_path / "d") as web:

            async def have_started():
                return len(started) == len(web.node.jobs)

            await until(have_started)
            activity = await api(web, "GET", "activity")
        jobs = activity["jobs"] + activity["other_jobs"]
        assert started - {one["name"] for one in jobs if one["is_running"]} == UNTIMED

    anyio.run(main)


def test_a_stopped_store_shows_its_unfinished_work(tmp_path, monkeypatch, closed_address) -> None:
    monkeypatch.setattr(JobRunner, "run", lambda _: anyio.sleep_forever())
    monkeypatch.setattr("objstore.cli.admin.client.configure_logs", lambda _settings: None)
    env = {"OBJSTORE_ADDRESS": closed_address, "OBJSTORE_ROOT_ACCESS_KEY": "root-key"}
    env["OBJSTORE_ROOT_SECRET_KEY"] = "root-secret-0123456789"

    async def leave_work():
        async with open_web(tmp_path / "d") as web:
            target = {"url": f"http://{closed_address}"}
            keys = {"access_key": "key", "secret_key": "a-long-secret"}
            await api(web, "POST", "targets", target | {"name": "hook", "kind": "webhook"})
            await api(
                web, "POST", "targets", target | {"name": "far", "kind": "s3", "options": keys}
            )
            await send(web, "versioning", VERSIONING)
            await send(web, "replication", REPLICATION.format("arn:aws:iam::000000000000:role/far"))
            headers = (("x-amz-skip-destination-validation", "true"),)
            await web.ask("PUT", "/box", (("notification", ""),), headers, NOTIFICATION.encode())
            query = (("inventory", ""), ("id", "daily"))
            await web.ask("PUT", "/box", query, body=document(target="box").encode())
            for key in "ab":
                await web.ask("PUT", f"/box/{key}", body=b"1")
            await api(web, "POST", "scrub", {"action": "start", "bucket": "box"})
            await api(web, "POST", "scrub", {"action": "pause"})
            web.clock.at += 120_000
            restore = {"bucket": "box", "at": "2025-06-15T15:08:00Z", "allow_incomplete": True}
            return (await api(web, "POST", "restores", restore))["id"]

    def listed(*options):
        words = ["job", "list", "--data", str(tmp_path / "d"), *options]
        with capture_logs():
            return CliRunner().invoke(cli, words, env=env, catch_exceptions=False).stdout

    restore = anyio.run(leave_work)
    work = json.loads(listed("--json"))["work"]
    assert [(one["name"], one["state"], one["subject"], one["left"]) for one in work] == [
        ("changes", "waiting", "notifications of box to hook", 2),
        ("changes", "waiting", "replication of box to far/copy", 2),
        ("restore", "waiting", f"restore {restore} of box", None),
        ("inventory", "waiting", "box/daily", None),
        ("scrub", "paused", "box", None),
    ]
    assert "changes            waiting  notifications of box to hook, 2 remaining\n" in listed()
