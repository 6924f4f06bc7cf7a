"""The survey of a standalone server whose catalog replicas are on full drives."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.health import voter_survey
from objstore.health.fault_tolerance import ToleranceHandler
from tests.unit.health.test_node_loss_verdict import Room


async def no_progress(*_arguments):
    return {}


async def no_repairs(limit):
    return []


@pytest.mark.parametrize(
    ("drives", "can_read", "can_write"),
    [("f", True, False), ("ff+", True, False), ("f++", True, True), ("fxx", False, False)],
)
def test_full_replicas_serve_reads_but_no_writes(play, monkeypatch, drives, can_read, can_write):
    """`f` is a full drive, `x` a failed one, and `+` one that works."""
    monkeypatch.setattr(voter_survey, "led_holders", no_progress)
    stores = [
        SimpleNamespace(
            replica=f"cat-{number}",
            is_usable=kind == "+",
            is_full=kind == "f",
            failure=OSError() if kind == "x" else None,
        )
        for number, kind in enumerate(drives)
    ]
    names = [store.replica for store in stores]
    host = SimpleNamespace(stores=stores, is_serving=lambda _: True, voters_of=lambda _: names)
    catalog = SimpleNamespace(repairs=no_repairs)

    async def scenario(control):
        report = await ToleranceHandler(
            control=control,
            drives={f"d{number}": Room(100) for number in range(3)},
            survey=lambda: voter_survey.survey_drives(control, catalog, host, names),
            domain="directories",
            is_reduced=False,
        ).report()
        assert (report.no_data_loss.drives.count >= 0) == can_read
        assert report.reads.drives.count == (0 if can_read else -1)
        assert report.writes.drives.count == (0 if can_write else -1)

    play(scenario, 3)
