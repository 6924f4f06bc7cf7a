"""Resource limits from cgroup files."""

from __future__ import annotations

import os
import resource

import pytest

from objstore.model.limits import MIB
from objstore.server.process.resource_limits import memory_limit, resource_limits


def cgroups(top, own, files):
    """Write a cgroup tree, and return the arguments that name it."""
    for name, text in (files | {"own": own}).items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text, encoding="ascii")
    return top, top / "own"


@pytest.mark.parametrize(
    ("own", "files", "limit"),
    [
        ("0::/\n", {"memory.max": "268435456\n"}, 256 * MIB),
        ("0::/a/b\n", {"a/b/memory.max": "max\n", "a/memory.max": "1048576\n"}, MIB),
        ("0::/\n", {"memory.max": "max\n"}, None),
        ("4:memory:/docker/1\n0::/\n", {"memory/memory.limit_in_bytes": "2097152\n"}, 2 * MIB),
        ("4:memory:/\n", {"memory/memory.limit_in_bytes": "9223372036854771712\n"}, None),
    ],
)
def test_the_memory_limit_of_both_cgroup_versions(tmp_path, own, files, limit):
    """A container sees its own cgroup as the top one, while a systemd service is some levels below."""
    where = cgroups(tmp_path, own, files)
    assert memory_limit(*where) == limit
    assert memory_limit(tmp_path, tmp_path / "none") is None
    physical = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    assert resource_limits(*where).memory_bytes == (limit or physical)


def quota_v1(quota):
    return {"cpu/cpu.cfs_quota_us": f"{quota}\n", "cpu/cpu.cfs_period_us": "100000\n"}


@pytest.mark.parametrize(
    ("own", "files", "cpus"),
    [
        ("0::/\n", {"cpu.max": "150000 100000\n"}, 1.5),
        ("0::/a/b\n", {"a/b/cpu.max": "max 100000\n", "a/cpu.max": "200000 50000\n"}, 4),
        ("0::/\n", {"cpu.max": "1600000 100000\n"}, 8),
        ("0::/\n", {"cpu.max": "1 0\n"}, 8),
        ("0::/\n", {"cpu.max": ""}, 8),
        ("3:cpu,cpuacct:/docker/1\n2:cpuset:/\n", quota_v1(50000), 0.5),
        ("3:cpu:/\n", quota_v1(-1), 8),
        ("", {}, 8),
    ],
)
def test_cpus_are_the_lower_of_affinity_and_quota(tmp_path, monkeypatch, own, files, cpus):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)))
    assert resource_limits(*cgroups(tmp_path, own, files)).cpus == cpus


@pytest.mark.parametrize(
    ("of_cgroup", "of_user", "tasks"),
    [("100", 500, 100), ("max", 500, 500), ("max", resource.RLIM_INFINITY, None)],
)
def test_tasks_are_the_lower_of_cgroup_and_user_limit(
    tmp_path, monkeypatch, of_cgroup, of_user, tasks
):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (of_user, of_user))
    assert resource_limits(*cgroups(tmp_path, "0::/\n", {"pids.max": of_cgroup})).tasks == tasks


@pytest.mark.parametrize(
    ("own", "files"),
    [
        ("0::/\n", {"memory.max": "max", "memory.high": "536870912"}),
        ("0::/\n", {"meminfo": "MemTotal:   524288 kB\nMemFree:   1 kB\n"}),
        ("4:memory:/\n", {"memory/memory.stat": "rss 1\nhierarchical_memory_limit 536870912\n"}),
    ],
)
def test_throttling_and_the_limits_of_invisible_cgroups_count(tmp_path, own, files):
    assert memory_limit(*cgroups(tmp_path, own, files), tmp_path / "meminfo") == 512 * MIB
