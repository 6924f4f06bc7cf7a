"""The choice of the number of processes, and its banner line."""

from __future__ import annotations

import pytest

from objstore.config.settings import build_settings
from objstore.model.limits import MIB
from objstore.server.process.resource_limits import ResourceLimits
from objstore.server.workers.count import choose_process_count

PLENTY = ResourceLimits(cpus=8, memory_bytes=65_536 * MIB, tasks=None)


@pytest.mark.parametrize(
    ("limits", "processes", "line"),
    [
        ({}, 8, "7 processes serve S3 and 1 commits (8 CPUs available; see --workers)"),
        ({"cpus": 1}, 1, "1 process serves S3 (1 CPU available"),
        ({"cpus": 0.25}, 1, "0.25 CPUs"),
        ({"cpus": 2.5}, 3, "3 processes serve S3 (2.5 CPUs"),
        ({"cpus": 128}, 16, "the default maximum"),
        ({"memory_bytes": 1024 * MIB}, 2, "limited by 1024 MiB of memory"),
        ({"memory_bytes": 256 * MIB}, 1, "limited by 256 MiB of memory"),
        ({"tasks": 200}, 3, "limited to 200 threads"),
    ],
)
def test_the_tightest_limit_decides(limits, processes, line):
    count = choose_process_count(build_settings({}), lambda: PLENTY._replace(**limits))
    assert (count.processes, count.is_explicit) == (processes, False)
    assert line in count.notices()[0]


@pytest.mark.parametrize(
    ("values", "processes", "lines"),
    [
        ({"workers": 32}, 32, 1),
        ({"workers": 1}, 1, 0),
        ({"dev": True}, 1, 0),
        ({"dev": True, "workers": 2}, 2, 1),
        ({"witness": True}, 1, 1),
    ],
)
def test_settings_override_the_limits(values, processes, lines):
    count = choose_process_count(build_settings(values), lambda: PLENTY)
    assert (count.processes, len(count.notices())) == (processes, lines)
