"""The periodic health report, which keeps the metric `objstore_health` current without a request."""

from __future__ import annotations

import anyio
import pytest

from objstore.jobs.cleanup.gc import TrashPurger
from objstore.jobs.job import JobState
from objstore.model.errors import Unavailable
from objstore.server.health_monitor import HealthMonitor
from tests.http.conftest import open_web

pytestmark = pytest.mark.usefixtures("small_layout")


def states(monitor):
    (gauge,) = monitor.gauges()
    return [state for state, value in gauge.read().items() if value]


def test_the_metric_follows_a_failing_job(tmp_path, monkeypatch):
    monkeypatch.setattr(HealthMonitor, "first_delay_s", 3600.0)

    async def fail(_):
        raise Unavailable("cannot read private/key")

    async def main():
        async with open_web(tmp_path / "d") as web:
            (monitor,) = (job for job in web.node.jobs if isinstance(job, HealthMonitor))
            assert states(monitor) == ["unknown"]
            assert await monitor.work() is JobState.IDLE
            assert states(monitor) == ["healthy"]

            with monkeypatch.context() as patch:
                patch.setattr(TrashPurger, "status", fail)
                await monitor.work()
                assert states(monitor) == ["degraded"]
                brief, full = await monitor.report(is_brief=True), await monitor.report()
            assert (brief.health, brief.problems) == (full.health, full.problems)
            (problem,) = brief.problems
            assert problem.text.startswith("background jobs are failing: trash-purger.")
            assert "private/key" not in problem.text

            await monitor.work()
            assert states(monitor) == ["healthy"]

    anyio.run(main)
