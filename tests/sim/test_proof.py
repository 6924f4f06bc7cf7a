"""Leaders that prove themselves beside the log, asked by clients who believe anybody; and without one of the rules.

OBJSTORE_PROOFS=20000 .venv/bin/python -m pytest tests/sim/test_proof.py
"""

from __future__ import annotations

import os

import pytest

from objstore.metadata.cluster_catalog import quorum_read as proof
from tests.kit.log_simulation.campaign import first_failure, run_schedule
from tests.kit.log_simulation.proving import PROVING, ProvingReplica

SCHEDULES = int(os.environ.get("OBJSTORE_PROOFS", "400"))


def test_no_read_is_older_than_what_was_acknowledged():
    """A leader that was cut off has old data and does not know it."""
    for seed in range(SCHEDULES):
        run_schedule(seed, PROVING).close()


BROKEN = {
    "asks nobody": (proof, "is_quorum_confirmed", lambda _voters, _obeying: True, 1131),
    "one less than a majority is enough": (
        proof, "is_quorum_confirmed", lambda voters, obeying: len(obeying) >= len(voters) // 2 > 0, 1131,
    ),
    "takes any promise for one to itself": (
        proof, "confirms", lambda promises, claim: claim.partition in promises, 1131,
    ),
    "serves before it has what others acknowledged": (
        ProvingReplica, "is_serving", property(lambda replica: replica.is_leading), 57,
    ),
}  # fmt: skip
"""The last number is the first schedule that finds it."""


@pytest.mark.parametrize("broken", BROKEN)
def test_a_broken_rule_is_found(monkeypatch, broken):
    """A simulation that passes whatever leaders do proves nothing."""
    owner, name, instead, seed = BROKEN[broken]
    monkeypatch.setattr(owner, name, instead)
    failure = first_failure(range(seed, seed + 2_000), PROVING)
    assert failure is not None
    assert "fresh reads" in str(failure)
