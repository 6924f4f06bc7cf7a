"""An incomplete sweep in an assembled node: what it reports, and how it continues after a restart."""

from __future__ import annotations

import anyio

from objstore.jobs.cleanup.sweep import Sweeper
from objstore.storage.layout import SWEEP_NAME
from tests.http.conftest import open_web
from tests.kit.clients.browser import Browser


async def sweep_once(web):
    """Return the report of a sweep, its entry in the admin API, and its notice."""
    report = await next(job for job in web.node.jobs if isinstance(job, Sweeper)).sweep()
    browser = Browser(web)
    await browser.sign_in()
    jobs = (await browser.api("GET", "activity"))[1]["jobs"]
    (entry,) = (job for job in jobs if job["name"] == "sweep")
    return report, entry, web.node.readiness.notices().get("sweep")


def test_an_unreadable_folder_is_reported_and_swept_alone_after_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr("objstore.jobs.cleanup.sweep._DUTY_PERCENT", 100)

    async def story():
        async with open_web(tmp_path) as web:
            await web.ask("PUT", "/box/k", body=bytes(200_000))
        clock = web.clock
        clock.at += 1_000
        (shard,) = tmp_path.glob("shards/*/*")
        async with open_web(tmp_path, clock=clock) as web:
            hidden = shard.parent.rename(tmp_path / "tmp/hidden")
            _, entry, notice = await sweep_once(web)
            assert (bool(entry["ended"]), "incomplete" in entry["error"]) == (False, True)
            assert "1 of 1 drives" in notice
            hidden.rename(shard.parent)
        assert (tmp_path / SWEEP_NAME).exists()
        async with open_web(tmp_path, clock=clock) as web:
            report, entry, notice = await sweep_once(web)
            assert (report.passes, report.scanned, report.trashed_shards) == (0, 1, 0)
            assert (bool(entry["ended"]), bool(entry["error"]), notice) == (True, False, None)
        assert not (tmp_path / SWEEP_NAME).exists()

    anyio.run(story)
