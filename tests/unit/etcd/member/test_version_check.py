"""Which etcd version may start beside which others, and which one the operator is told to install."""

from __future__ import annotations

from itertools import product

import pytest

from objstore.etcd.client.messages import VersionReply
from objstore.etcd.member.version_check import founding_problem, version_problem


def problem(own, cluster=0, running=(), stopped=(), *, has_learners=False):
    """All versions are minor versions, and 0 is unknown."""
    replies = [VersionReply(etcdserver=f"3.{n}.9", etcdcluster=f"3.{cluster}.0") for n in running]
    installed = [f"3.{minor}.9" if minor else "" for minor in stopped]
    stored = f"3.{cluster}.0"
    return version_problem(f"3.{own}.9", stored, replies, installed, has_learners=has_learners)


def wanted(text):
    return int(text.partition("install etcd 3.")[2][0]) if text else None


@pytest.mark.parametrize(
    ("own", "situation", "minor"),
    [
        (5, {"cluster": 4, "running": [4, 4]}, None),
        (6, {"cluster": 4, "running": [4, 5]}, 5),
        (4, {"cluster": 4, "running": [5, 4]}, None),
        (4, {"cluster": 5}, 5),
        (6, {"cluster": 4, "running": [5], "stopped": [0]}, 5),
        (7, {"cluster": 4, "stopped": [7, 4]}, 5),
        (7, {"cluster": 4, "stopped": [7, 7]}, None),
        (7, {"cluster": 4}, None),
        (7, {"cluster": 5, "has_learners": True}, 6),
        (7, {"cluster": 6, "has_learners": True}, None),
    ],
)
def test_a_version_starts_or_names_the_one_to_install(own, situation, minor):
    assert wanted(problem(own, **situation)) == minor


def test_the_named_version_starts_and_no_gap_of_two_versions_ever_runs():
    for own, cluster, *ahead in product(range(4, 8), range(4, 7), (0, 1), (0, 1)):
        running = [cluster + each for each in ahead]
        minor = wanted(problem(own, cluster, running)) or own
        assert not problem(minor, cluster, running)
        assert minor >= cluster
        assert all(abs(minor - other) <= 1 for other in running)


def test_a_majority_of_any_three_founders_can_start():
    for minors in product(range(4, 8), repeat=3):
        versions = [f"3.{minor}.9" for minor in minors]
        fit = [
            minor
            for place, minor in enumerate(minors)
            if not founding_problem(versions[place], versions[:place] + versions[place + 1 :])
        ]
        assert max(fit) - min(fit) <= 1
        assert len(fit) >= 2, minors
