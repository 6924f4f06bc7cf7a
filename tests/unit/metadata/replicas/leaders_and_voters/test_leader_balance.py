"""Leader balancing: gradual, even, and not toward a flapping drive."""

from __future__ import annotations

import random
from collections import Counter

from objstore.metadata.replicas.leaders_and_voters.leader_balance import (
    EVERY_S,
    FORGIVEN_S,
    GAP_MIN,
    MOVES_MAX,
    STEADY_S,
    LeaderBalance,
    balancing_moves,
)

NAMES = ("a", "b", "c")
VOTERS = dict.fromkeys(range(60), NAMES)


def settle(balance, leaders, *, well=NAMES, now=0.0, turns=100):
    """Carry moves out until none come any more; return the leaders, the time and the number of moves."""
    leaders, count, quiet = dict(leaders), 0, 0
    while quiet < turns:
        balance.observe(well, now)
        moves = balance.moves(leaders, VOTERS, now) if balance.is_due(now) else {}
        assert len(moves) <= MOVES_MAX
        leaders.update(moves)
        count += len(moves)
        quiet = 0 if moves else quiet + 1
        now += EVERY_S
    return leaders, now, count


def without(name):
    """Leaders as they are when one has been away."""
    rest = [other for other in NAMES if other != name]
    return {number: rest[number % 2] for number in VOTERS}


def test_returning_drive_gets_its_share_of_leaders_with_the_fewest_transfers():
    leaders, _, count = settle(LeaderBalance(), without("c"))
    assert Counter(leaders.values()) == {"a": 20, "b": 20, "c": 20}
    assert count == 20


def test_recently_returned_replica_receives_no_leaders():
    balance = LeaderBalance()
    balance.observe(NAMES, 0.0)
    assert balance.moves(without("c"), VOTERS, STEADY_S - 0.1) == {}
    assert balance.moves(without("c"), VOTERS, STEADY_S + EVERY_S) != {}


def test_drive_that_fails_every_minute_gets_leaders_back_at_most_five_times_in_an_hour():
    balance = LeaderBalance()
    leaders, moved, now = without("c"), 0, 0.0
    while now < 3600:
        is_away = (now % 60) < 1.0
        if is_away:
            leaders = without("c")
        balance.observe(("a", "b") if is_away else NAMES, now)
        moves = balance.moves(leaders, VOTERS, now) if balance.is_due(now) else {}
        moved += bool(moves) and leaders == without("c")
        leaders = {**leaders, **moves}
        now += EVERY_S
    assert 1 <= moved <= 5


def test_long_past_drive_failure_does_not_lengthen_the_wait_before_the_drive_gets_leaders_again():
    balance = LeaderBalance()
    for now, well in ((0.0, NAMES), (10.0, ("a", "b")), (11.0, NAMES)):
        balance.observe(well, now)
    assert "c" not in balance.fit(11.0 + 1.5 * STEADY_S)
    assert "c" in balance.fit(11.0 + 2 * STEADY_S)
    later = 11.0 + 3 * FORGIVEN_S
    balance.observe(("a", "b"), later)
    balance.observe(NAMES, later + 1)
    assert "c" in balance.fit(later + 1 + 2 * STEADY_S)


def test_small_leader_imbalance_causes_no_leadership_transfer():
    """Each transfer briefly pauses writes."""
    leaders = {number: NAMES[number % 3] for number in VOTERS}
    leaders[0] = "b"
    assert Counter(leaders.values())["b"] - Counter(leaders.values())["a"] < GAP_MIN
    assert settle(LeaderBalance(), leaders)[2] == 0


def test_leader_balancing_terminates_and_never_raises_the_highest_leader_count():
    rng = random.Random(5)
    names = [f"n{number}" for number in range(6)]
    for _ in range(100):
        voters = {number: rng.sample(names, 3) for number in range(64)}
        fit = set(rng.sample(names, rng.randrange(1, 7)))
        leaders = {number: rng.choice(voters[number]) for number in voters}
        for _turn in range(65):
            before = max(Counter(leaders.values()).values())
            moves = balancing_moves(leaders, voters, fit, gap_max=1, moves_max=8)
            if not moves:
                break
            assert all(t in voters[n] and t in fit and leaders[n] in fit for n, t in moves.items())
            leaders.update(moves)
            assert max(Counter(leaders.values()).values()) <= before
        else:
            raise AssertionError("it does not end")


def run_with_catalog_drives(voters, seconds, *, accepts):
    """Return the final leaders, and the times at which transfers were planned."""
    balance, leaders, times = LeaderBalance(), without("c"), []
    for now in (turn * EVERY_S for turn in range(int(seconds / EVERY_S))):
        balance.observe({*NAMES, *voters}, now)
        if moves := balance.moves(leaders, dict.fromkeys(VOTERS, voters), now):
            times.append(now)
            leaders |= {p: target for p, target in moves.items() if accepts(p)}
    return leaders, times


def test_catalog_drives_share_all_leaders_and_keep_them():
    leaders, times = run_with_catalog_drives(
        ("a", "b", "cat-1", "cat-2"), 100, accepts=lambda _: True
    )
    assert Counter(leaders.values()) == {"cat-1": 30, "cat-2": 30}
    assert len(times) == -(-len(VOTERS) // MOVES_MAX)


def test_promotions_that_fail_become_rare_and_do_not_hold_up_the_others():
    leaders, times = run_with_catalog_drives(("a", "b", "cat-1"), 1000, accepts=lambda p: p >= 10)
    assert Counter(leaders.values()) == {"cat-1": 50, "a": 5, "b": 5}
    assert 0 < sum(at > 500 for at in times) < 15
