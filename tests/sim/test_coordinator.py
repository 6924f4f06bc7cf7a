"""The steward under faults, and without one of his rules: the simulation has to find that.

OBJSTORE_STEWARDS=1000 .venv/bin/python -m pytest tests/sim/test_coordinator.py
"""

from __future__ import annotations

import inspect
import os
import random
import textwrap

import pytest

from objstore.metadata.coordinator import core
from objstore.metadata.coordinator import election as office
from tests.kit.coordinator_simulation import StewardWorld, Violation
from tests.kit.fakes.virtual_time import run_in_virtual_time

pytestmark = pytest.mark.system

SEEDS = int(os.environ.get("OBJSTORE_STEWARDS", "20"))


def play(seed):
    """Play one schedule; raise the first violation."""

    async def scenario():
        await StewardWorld(random.Random(seed)).play()

    try:
        run_in_virtual_time(scenario())
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from errors


def play_all(seeds):
    """Play schedules; a violation says which one it was."""
    for seed in seeds:
        try:
            play(seed)
        except Violation as violation:
            violation.add_note(f"seed {seed}")
            raise


def test_faults_do_not_mislead_the_steward():
    """Nobody who is well loses partitions, nobody out of office writes, and everything is served when the faults are over."""
    play_all(range(SEEDS))


BROKEN = {
    "writes are not bound to the office": (
        office, office.TermStore, "put", "while_held=self._held", "while_held=None", 13,
    ),
    "the office is taken on one's own opinion": (
        office, office.Election, "_is_given_up", "2 * len(against) >= len(nodes)", "True", 8,
    ),
    "one node's verdict is enough": (
        core, core.Coordinator, "_is_down", "2 * against > len(self._nodes) - 1", "against > 0", 6,
    ),
    "only those who are heard count": (
        core, core.Coordinator, "_is_down", "len(self._nodes) - 1", "len(fresh.keys() - {node})", 141,
    ),
    "silence is a fault": (
        core, core.Coordinator, "_is_serving", "report is None or", "report is not None and", 1,
    ),
}  # fmt: skip


@pytest.mark.parametrize("broken", BROKEN)
def test_a_broken_rule_is_found(monkeypatch, broken):
    """A simulation that passes whatever the steward does proves nothing."""
    module, owner, name, rule, instead, seed = BROKEN[broken]
    source = textwrap.dedent(inspect.getsource(getattr(owner, name)))
    assert rule in source
    namespace = dict(vars(module))
    exec(f"from __future__ import annotations\n{source.replace(rule, instead)}", namespace)
    monkeypatch.setattr(owner, name, namespace[name])
    with pytest.raises(Violation):
        play_all(range(seed, seed + 60))
