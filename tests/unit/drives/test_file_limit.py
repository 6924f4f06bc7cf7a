"""Connections must never take the files that drives need: a drive without one looks broken."""

from __future__ import annotations

import resource
import sys
from pathlib import Path

import pytest

from objstore.config.settings import build_settings
from objstore.drives import file_limit
from objstore.drives.file_limit import (
    connections_that_fit,
    drive_settings,
    raise_file_limit,
)
from objstore.model.startup import StartupError


@pytest.fixture
def machine(monkeypatch):
    """A machine that grants so many files; what was asked of it."""
    asked = []

    def grants(soft, hard):
        monkeypatch.setattr(file_limit.resource, "getrlimit", lambda _: (soft, hard))
        monkeypatch.setattr(file_limit.resource, "setrlimit", lambda _, pair: asked.append(pair))
        return asked

    return grants


def test_the_limit_is_raised_as_far_as_the_machine_lets_it(machine):
    """The usual soft limit of 1,024 is for programs that use select."""
    assert machine(1_024, 524_288) == []
    raise_file_limit(4_096, 6)
    assert machine(1_024, resource.RLIM_INFINITY) == [(524_288, 524_288)]
    raise_file_limit(4_096, 6)
    assert machine(0, 0)[1:] == [(1 << 20, resource.RLIM_INFINITY)]


def test_a_mac_is_asked_for_what_it_grants(machine, monkeypatch):
    """It names no limit and refuses a million: no server would start there."""
    monkeypatch.setattr(sys, "platform", "darwin")
    asked = machine(256, resource.RLIM_INFINITY)
    raise_file_limit(4_096, 5)
    assert asked == [(10_240, resource.RLIM_INFINITY)]


def test_numbers_that_cannot_hold_together_are_refused(machine):
    """At the start, with what to change; not when the last file is gone."""
    machine(256, 256)
    with pytest.raises(StartupError, match="only 256 files") as refusal:
        raise_file_limit(200, 6)
    assert "--max-connections" in refusal.value.next_step
    raise_file_limit(100, 2)


def test_shards_stay_open_only_with_what_is_left_over(machine):
    """A busy store would take the last file otherwise, a few seconds after the start."""
    settings = build_settings({"dirs": (Path("a"), Path("b")), "connections_max": 100})
    machine(300, 300)
    kept = drive_settings(settings).cache_size
    assert 1 < kept < 256
    machine(524_288, 524_288)
    assert drive_settings(settings).cache_size == 256


def test_what_fits_is_what_a_start_accepts(machine):
    """The test kit takes fewer connections where few files may be open, and must neither be refused nor waste any."""
    machine(1_024, 1_024)
    fit = connections_that_fit(3)
    raise_file_limit(fit, 3)
    with pytest.raises(StartupError):
        raise_file_limit(fit + 1, 3)
