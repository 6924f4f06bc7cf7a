"""The progress line of `objstore-node import`, which a timer updates once a second."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from objstore.cli import importing
from objstore.importer.run import _Importer
from objstore.model.reports.import_progress import ImportProgress
from tests.kit.waiting import until


@pytest.fixture
def display():
    display = importing._Display(SimpleNamespace(verify=False))
    display.report = SimpleNamespace(state="copying", progress=ImportProgress())
    return display


def test_a_log_gets_every_tenth_line(display, capsys):
    for number in range(1, 30):
        display.report.progress.versions_copied = number
        display.tick()
    assert capsys.readouterr().err.splitlines() == [
        "copying: 10 versions, listing, 0 B/s",
        "copying: 20 versions, listing, 0 B/s",
    ]


def test_a_terminal_gets_one_line_with_failures_and_retries(display, capsys, monkeypatch):
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "200")
    display.report.progress = ImportProgress(
        is_listed=True, versions_left=1200, bytes_left=900, failed=3, error="SlowDown"
    )
    for _ in range(10):
        display.tick()
    line = "copying: 0 versions, 1,200 left (900 B), 0 B/s, 3 failed, retrying: SlowDown"
    assert capsys.readouterr().err == f"\r\x1b[K{line}" * 10


def test_a_running_import_shows_its_rate_and_lag(server, s3, bucket, run_import, monkeypatch):
    s3.put_object(Bucket=bucket, Key="key", Body=bytes(1_000_000))
    passes = _Importer._passes

    async def outlast_a_tick(run):
        await passes(run)
        await until(lambda: run._report.progress.lag_seconds is not None)

    monkeypatch.setattr(_Importer, "_passes", outlast_a_tick)
    monkeypatch.setattr(importing, "_LOG_EVERY_TICKS", 1)
    outcome = run_import(f"{server.endpoint_url}/{bucket}")
    assert outcome.code == 0, outcome.output
    line = r"^copying: 1 version, 0 left \(0 B\), [1-9][\d.,]* \w+/s, \d+ s behind$"
    assert re.search(line, outcome.output, re.MULTILINE), outcome.output
    assert "Copied 1 version (" in outcome.output
