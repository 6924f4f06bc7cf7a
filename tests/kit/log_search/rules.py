"""Safety invariants over three replicas, checked in every state of the exhaustive search.

committed      all replicas that applied an index applied the same entry there
durable        every applied entry is durable on a majority
next leader    in any majority that could promise the next epoch, the best log holds every applied entry
log matching   the same epoch at the same index means the same entry and the same preceding entries
one leader     an epoch has at most one leader
"""

from __future__ import annotations

from itertools import combinations

from tests.kit.log_search.steps import Local
from tests.kit.log_simulation.checkers import Violation

__all__ = ["check_together"]


def check_together(replicas: tuple[Local, Local, Local]) -> None:
    """Raise `Violation` if these three states must not be at the same time."""
    for left, right in combinations(replicas, 2):
        _check_pair(left, right)
    ahead = max(replicas, key=lambda replica: replica.applied)
    applied = ahead.entries[: ahead.applied]
    holders = sum(replica.entries[: len(applied)] == applied for replica in replicas)
    if holders * 2 <= len(replicas):
        raise Violation("durable", f"applied is {applied}, durable on {holders}")
    for pair in combinations(replicas, 2):
        best = max(pair, key=_rank)
        if best.entries[: len(applied)] != applied:
            raise Violation("next leader", f"{best.core.replica} would lead without {applied}")


def _rank(replica: Local) -> tuple[int, int]:
    last_epoch = replica.entries[-1].epoch if replica.entries else 0
    return last_epoch, len(replica.entries)


def _check_pair(left: Local, right: Local) -> None:
    both = min(left.applied, right.applied)
    if left.entries[:both] != right.entries[:both]:
        raise Violation(
            "committed", f"applied are {left.entries[:both]} and {right.entries[:both]}"
        )
    if left.leads and right.leads and left.epoch == right.epoch:
        names = f"{left.core.replica} and {right.core.replica}"
        raise Violation("one leader", f"epoch {left.epoch} is led by {names}")
    for count in range(min(len(left.entries), len(right.entries)), 0, -1):
        if left.entries[count - 1].epoch == right.entries[count - 1].epoch:
            if left.entries[:count] != right.entries[:count]:
                raise Violation("log matching", f"two logs differ before entry {count}")
            return
