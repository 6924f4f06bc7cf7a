"""Line coverage of the product, as a pytest plugin: `-p tests.line_coverage --coverage-to DIRECTORY`.

Each process that runs tests writes one file, which `make test-fast` merges. The plugin uses SlipCover, because a tracer makes the
tests half as fast on Python 3.11. SlipCover's own command cannot pass `PROBE_HITS_MAX` to the workers.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest
import slipcover

ROOT = Path(__file__).resolve().parents[1]
SOURCE = str(ROOT / "objstore")
PROBE_HITS_MAX = 100_000
"""After so many hits of one line, SlipCover removes all probes that were hit. Its default is 50 hits."""

# Measuring starts before other plugins and conftest.py import the product.
if sys.version_info >= (3, 12):
    _METER = slipcover.Slipcover(source=[SOURCE])
else:
    from tests.coverage_meter import CachingMeter

    _METER = CachingMeter(
        ROOT / "build/instrumented", source=[SOURCE], d_miss_threshold=PROBE_HITS_MAX
    )
_FILES = slipcover.FileMatcher(sources=[SOURCE])
slipcover.wrap_pytest(_METER, _FILES)
slipcover.ImportManager(_METER, _FILES).__enter__()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--coverage-to", type=Path, metavar="DIRECTORY", help="for the coverage files")


def pytest_sessionfinish(session: pytest.Session) -> None:
    if not (
        session.config.pluginmanager.has_plugin("dsession") or session.config.option.collectonly
    ):
        directory = session.config.getoption("coverage_to")
        directory.mkdir(parents=True, exist_ok=True)
        (directory / f"{os.getpid()}.json").write_text(json.dumps(_METER.get_coverage()))
