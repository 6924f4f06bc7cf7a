"""The rules that call a drive slow or hung."""

from __future__ import annotations

import random

import pytest

from objstore.runtime.timeouts import Timeouts
from objstore.storage.slow_drive_rules import (
    Costs,
    DriveReport,
    Retest,
    comparable,
    is_hanging,
    judge_speed,
)

FAST = Costs(0.004, 0.008, 0.005, 0.01)


def after(rounds, local=(FAST,) * 3, remote=(), lag_s=0.0, slow=""):
    report, groups = DriveReport(slow), [[DriveReport(costs=c) for c in g] for g in (local, remote)]
    for costs in rounds:
        report = judge_speed(DriveReport(report.slow, report.rounds, costs), costs, *groups, lag_s)
    return report.slow


@pytest.mark.parametrize("kind", Costs._fields)
def test_only_a_lasting_difference_is_slow_and_only_probes_clear_it(kind):
    bad = FAST._replace(**{kind: 0.5})
    assert after([bad] * 5) == kind
    assert after(([bad] * 4 + [FAST]) * 9) == ""
    assert after([Costs()] * 99, slow=kind) == kind
    assert after([FAST] * 3, slow=kind) == ""


@pytest.mark.parametrize(
    ("slow", "retest", "peers", "stays"),
    [
        ("read", Retest(read=0.12, write=0.01), Retest(0.01, 0.06), True),
        ("read", Retest(read=0.01, write=0.5), Retest(0.01, 0.06), False),
        ("write", Retest(read=0.01, write=0.2), Retest(0.01, 0.02), True),
        ("write", Retest(read=0.01, write=0.2), Retest(0.01, 0.15), False),
        ("probe", Retest(read=0.24, write=0.01), Retest(0.01, 0.02), True),
        ("read", Retest(read=0.12, write=0.01), Retest(), True),  # The others run an older release.
        ("link", Retest(read=0.12, write=0.2), Retest(0.01, 0.02), False),
    ],
)
def test_drive_is_cleared_by_the_operation_that_was_slow(slow, retest, peers, stays):
    """The general probe passes in every case."""
    probed = FAST._replace(read=0.0, write=0.0, probe=0.04)
    report = DriveReport(slow, costs=probed, retest=retest)
    for _ in range(9):
        report = judge_speed(report, probed, [DriveReport(costs=FAST, retest=peers)] * 3, [], 0.0)
    assert report.slow == (slow if stays else "")


def test_hard_disk_among_ssds_is_not_slow():
    assert after([Costs(0.03, 0.08, 0.03)] * 9, local=[Costs(0.001, 0.001, 0.001)] * 5) == ""


def test_only_drive_with_work_is_not_slow():
    assert after([Costs(write=5.0)] * 9, local=[FAST, Costs(), Costs()]) == ""


def test_lag_excuses_a_drive_unless_another_in_its_process_is_fast():
    bad = Costs(probe=0.5)
    assert after([bad] * 9, local=[bad] * 3, remote=[FAST] * 8, lag_s=1.0) == ""
    assert after([bad] * 9, local=[bad] * 3, remote=[FAST] * 8) == "probe"
    assert after([bad] * 9, remote=[FAST] * 8, lag_s=1.0) == "probe"


@pytest.mark.parametrize("seed", range(20))
def test_uniformly_slow_store_has_no_slow_drive(seed):
    rng = random.Random(seed)
    scale = 10 ** rng.uniform(-2, 2)
    costs = [
        Costs(*(scale * rng.uniform(1, 9) for _ in range(4))) for _ in range(rng.randint(1, 16))
    ]
    assert after([costs[0]] * 9, local=costs[1:]) == ""


@pytest.mark.parametrize(
    ("stalled_s", "local", "remote", "hangs"),
    [
        (2, [0] * 5, [], True),
        (0.9, [0] * 5, [], False),
        (99, [], [], False),
        (99, [90] * 5, [], False),
        (99, [], [90, 90], False),
        (2, [2, 0, 0], [0] * 8, False),  # The other nodes may have yet to report theirs.
        (6, [6, 0, 0], [0] * 8, True),
        (6, [6, 6, 6], [0] * 8, True),
        (6, [6, 0, 0], [], False),
        (31, [31, 0, 0], [], True),
    ],
)
def test_stall_is_compared_with_the_whole_store(stalled_s, local, remote, hangs):
    groups = [[DriveReport(stalled_s=one) for one in group] for group in (local, remote)]
    assert is_hanging(DriveReport(stalled_s=stalled_s), *groups, Timeouts()) is hangs


def test_stall_like_the_recent_ones_of_the_others_is_no_hang():
    assert not is_hanging(DriveReport(stalled_s=9), [DriveReport(pause_s=4)] * 5, [], Timeouts())


def test_a_drive_is_compared_with_its_own_role_but_a_lone_catalog_drive_with_the_others():
    disk, ssd = DriveReport(costs=Costs(read=0.15)), DriveReport(costs=FAST)
    ssds = {f"cat-{number}": ssd for number in range(3)}
    assert comparable("a", ssds | {"b": disk}, {"c": disk}) == ([disk], [disk])
    assert comparable("a", ssds, {}) == ([], [])
    assert comparable("cat-a", {"b": disk}, ssds) == ([], [ssd] * 3)
    assert comparable("cat-a", {"b": disk}, {}) == ([disk], [])
