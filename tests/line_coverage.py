"""Line coverage of the product, as a pytest plugin: `-p tests.line_coverage --coverage-to DIRECTORY`.

Each process that runs tests writes one file, which `make test-fast` merges. The plugin uses SlipCover, which stops watching a
line once it has run.
"""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
import slipcover

ROOT = Path(__file__).resolve().parents[1]
SOURCE = str(ROOT / "objstore")

# Measuring starts before other plugins and conftest.py import the product.
_METER = slipcover.Slipcover(source=[SOURCE])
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
