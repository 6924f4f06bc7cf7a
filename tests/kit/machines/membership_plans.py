"""Seeded plans of membership changes. Pure. `membership_sequence` chooses the nodes and runs the steps."""

from __future__ import annotations

from random import Random
from typing import Final, NamedTuple

__all__ = ["CAUSES", "ENDINGS", "KINDS", "NEWEST", "NODES_MAX", "OLDEST", "Plan", "plan_of"]

OLDEST, NEWEST = 4, 7
"""Minor versions of etcd."""
NODES_MAX: Final = 5
CAUSES: Final = ("busy port", "unfit version", "etcd exits", "node killed")
ENDINGS: Final = ("repaired", "abandoned", "removed")
KINDS: Final = {
    "join": 4,
    "failed_join": 5,
    "drain": 2,
    "remove_dead": 2,
    "kill_node": 3,
    "kill_etcd": 2,
    "restart": 3,
    "upgrade": 2,
    "upgrade_all": 1,
    "skip_version": 2,
    "roll_back": 2,
}
"""The kinds of steps, with their weights."""


class Plan(NamedTuple):
    nodes: int
    minor: int
    steps: tuple[tuple[str, ...], ...]
    """Each step is a kind and its arguments."""


def plan_of(seed: int) -> Plan:
    rng = Random(seed)
    first_nodes, first_minor = rng.choice((1, 3)), rng.choice((4, 4, 5, 5, 6, 7))
    nodes, minor = first_nodes, first_minor
    steps: list[tuple[str, ...]] = []
    for _ in range(rng.randint(4, 6)):
        kinds = _possible(nodes, minor, [step[0] for step in steps])
        [kind] = rng.choices(kinds, [KINDS[each] for each in kinds])
        step = (kind, rng.choice(CAUSES), rng.choice(ENDINGS)) if kind == "failed_join" else (kind,)
        steps.append(step)
        nodes += (kind == "join" or "repaired" in step) - (kind in {"drain", "remove_dead"})
        if kind == "upgrade_all" or nodes == 1:
            minor += {"upgrade": 1, "upgrade_all": 1, "skip_version": 2}.get(kind, 0)
    return Plan(first_nodes, first_minor, tuple(steps))


def _possible(nodes: int, minor: int, earlier: list[str]) -> list[str]:
    conditions = {
        "join": nodes < NODES_MAX,
        "failed_join": nodes in {1, 2, 4},  # A fourth node runs no member, so nothing can fail.
        "drain": nodes >= 3,
        "remove_dead": nodes >= 3,
        "restart": nodes >= 3 and "kill_node" in earlier[-2:] and earlier[-1] != "restart",
        "upgrade": minor < NEWEST,
        "upgrade_all": minor < NEWEST and nodes > 1,
        "skip_version": minor + 1 < NEWEST,
        "roll_back": minor > OLDEST or "upgrade" in earlier,
    }
    return [kind for kind in KINDS if conditions.get(kind, True)]
