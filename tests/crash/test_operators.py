"""An operator's machine: whatever is done to it, what was acknowledged is there, or the start says why it is refused.

More of it, longer, with a shorter history for each that goes wrong; and one again:

    OBJSTORE_HISTORIES=5000 OBJSTORE_STEPS=20 .venv/bin/python -m pytest -s tests/crash/test_operators.py
    OBJSTORE_SEED=17 OBJSTORE_HISTORIES=1 OBJSTORE_STEPS=20 .venv/bin/python -m pytest -s tests/crash/test_operators.py -k mounts
"""

from __future__ import annotations

import os
import random
import time

import apsw
import pytest

from objstore.model.errors import ObjstoreError
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.operator_history import History, Wrong, make_steps
from tests.kit.machines.places import filesystems, folders
from tests.kit.machines.tuning import import_product, tune
from tests.kit.s3_twin.arena import quick_directory
from tests.needs import require

HISTORIES = int(os.environ.get("OBJSTORE_HISTORIES", "10"))
STEPS = int(os.environ.get("OBJSTORE_STEPS", "5"))
SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
FAULTS = 10
"""After so many there is enough to do."""
SHORTEN_S = 120.0
DIRECTORIES = (1, 1, 2, 2, 3, 3, 4, 6)
USER = 65_534
"""Who runs the server where these tests run as root: root would not notice what belongs to others."""

pytestmark = [pytest.mark.system(long=True), pytest.mark.timeout(600 + 20 * HISTORIES)]


def directories_of(seed):
    """Return how many directories the store of a history has."""
    return random.Random(seed).choice(DIRECTORIES)


@pytest.fixture(autouse=True)
def _small(monkeypatch):
    """Let this process know stores as servers here make them: it looks into them, too."""
    import_product()  # A module that was imported during the test would keep the overrides.
    tune(SMALL, monkeypatch.setattr)


def play(places, seed, steps, user=None):
    """Play one history; return what was wrong and what had been done."""
    history = History(places, user, directories_of(seed))
    try:
        history.run(steps)
    except (Wrong, ObjstoreError, apsw.Error, OSError) as error:
        return f"{type(error).__name__}: {error}", history.told
    return "", history.told


def shortest(places, seed, steps, user):
    """Leave steps out as long as it still goes wrong, and as there is time."""
    until = time.monotonic() + SHORTEN_S
    for number in reversed(range(len(steps))):
        if time.monotonic() > until:
            break
        fewer = steps[:number] + steps[number + 1 :]
        if play(places, seed, fewer, user)[0]:
            steps = fewer
    return steps


def play_all(places, user=None):
    """Play all histories; whoever runs many wants to know of every one that went wrong, and at once."""
    faults = []
    for seed in range(SEED, SEED + HISTORIES):
        steps = make_steps(seed, STEPS, can_fail=places.can_fail)
        wrong, told = play(places, seed, steps, user)
        if wrong:
            faults.append(f"OBJSTORE_SEED={seed}: {wrong}")
            tell("\n  ".join([faults[-1], *told]))
            fewer = shortest(places, seed, steps, user)
            tell("\n  ".join(["shorter:", *play(places, seed, fewer, user)[1]]))
        if len(faults) == FAULTS:
            break
        if not (seed + 1) % 100:
            tell(f"played up to OBJSTORE_SEED={seed}")
    assert not faults, "\n".join(faults)


def tell(what):
    """Say what is found, at once with `-s`."""
    print(what, flush=True)  # noqa: T201 - see above


def test_histories_of_folders():
    """Directories that come, go, are emptied, replaced and restored, on any machine."""
    with quick_directory() as base, folders(base, max(DIRECTORIES)) as places:
        play_all(places)


@pytest.mark.extended
def test_histories_of_mounts():
    """The same on mounts, which can also be full, read-only, and of another user."""
    require("drives")
    with quick_directory() as base, filesystems(base, max(DIRECTORIES), user=USER) as places:
        base.chmod(0o755)
        play_all(places, USER)
