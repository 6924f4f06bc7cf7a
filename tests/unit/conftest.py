"""Fixtures for all unit tests."""

from __future__ import annotations

import pytest
import structlog


@pytest.fixture(autouse=True)
def reset_logging():
    """A command that runs in this process configures logging. The next test must not inherit that."""
    yield
    structlog.reset_defaults()
