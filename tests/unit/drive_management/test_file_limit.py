"""The file descriptor budget, which keeps connections from using the descriptors that drives need."""

from __future__ import annotations

import resource
import sys
from pathlib import Path

import pytest

from objstore.config.settings import build_settings
from objstore.drive_management.file_limit import (
    connections_that_fit,
    drive_settings,
    raise_file_limit,
)
from objstore.model.startup import StartupError


@pytest.fixture
def machine(monkeypatch):
    """Set fake open file limits, and return the list of `setrlimit` calls."""
    asked = []

    def grants(soft, hard):
        monkeypatch.setattr(resource, "getrlimit", lambda _: (soft, hard))
        monkeypatch.setattr(resource, "setrlimit", lambda _, pair: asked.append(pair))
        return asked

    return grants


def test_soft_open_file_limit_is_raised_to_the_hard_limit(machine):
    """The usual soft limit of 1,024 exists for programs that use `select`."""
    assert machine(1_024, 524_288) == []
    raise_file_limit(4_096, 6)
    assert machine(1_024, resource.RLIM_INFINITY) == [(524_288, 524_288)]
    raise_file_limit(4_096, 6)
    assert machine(0, 0)[1:] == [(1 << 20, resource.RLIM_INFINITY)]


def test_soft_open_file_limit_on_macos_is_raised_only_to_10240(machine, monkeypatch):
    """macOS reports no hard limit, but rejects a soft limit of a million."""
    monkeypatch.setattr(sys, "platform", "darwin")
    asked = machine(256, resource.RLIM_INFINITY)
    raise_file_limit(4_096, 5)
    assert asked == [(10_240, resource.RLIM_INFINITY)]


def test_limit_too_low_for_max_connections_fails_startup(machine):
    """The error says what to change."""
    machine(256, 256)
    with pytest.raises(StartupError, match="only 256 files") as refusal:
        raise_file_limit(200, 6)
    assert "256 files before its first connection" in refusal.value.next_step
    with pytest.raises(StartupError) as refusal:
        raise_file_limit(200, 2)
    assert "--max-connections" in refusal.value.next_step
    raise_file_limit(100, 2)


def test_open_shard_file_cache_is_smaller_under_a_low_file_descriptor_limit(machine):
    """A busy store would otherwise run out of descriptors within seconds."""
    settings = build_settings({"dirs": (Path("a"), Path("b")), "connections_max": 100})
    machine(300, 300)
    kept = drive_settings(settings).cache_size
    assert 1 < kept < 256
    machine(524_288, 524_288)
    assert drive_settings(settings).cache_size == 256


def test_startup_accepts_as_many_connections_as_fit_the_open_file_limit_and_rejects_one_more(
    machine,
):
    """The test kit uses this to choose its connection limit."""
    machine(1_024, 1_024)
    fit = connections_that_fit(3)
    raise_file_limit(fit, 3)
    with pytest.raises(StartupError):
        raise_file_limit(fit + 1, 3)
