"""Random drive and node faults on real filesystems (`tests.kit.machines.drive_sequence`).

    OBJSTORE_SEQUENCES=100 OBJSTORE_SEED=1000 .venv/bin/python -m pytest -s tests/crash/test_drive_sequences.py

The sequences are divided among the layouts, unless OBJSTORE_LAYOUT=4x4 selects one. Consecutive sequences share a store. A seed
fixes the steps as far as the store makes the same promises, but not the timing. The logs of a failure are in `results/drives/`.
"""

from __future__ import annotations

import os
import traceback

import pytest

from tests.kit.machines.drive_rig import drive_rig
from tests.kit.machines.drive_sequence import DriveSequence
from tests.kit.machines.isolation import run_isolated
from tests.needs import require
from tests.tiers import scaled

LAYOUTS = os.environ.get("OBJSTORE_LAYOUT", "3x4,4x4,1x8").split(",")
FIRST = int(os.environ.get("OBJSTORE_SEED", "0"))
COUNT = int(os.environ.get("OBJSTORE_SEQUENCES", scaled(6, 30)))


def play(folder, layout, seeds):
    """After a failure, go on with a new store, so that a long run reports all its faults."""
    failed = []
    while seeds:
        seed, base = seeds[0], folder / str(seeds[0])
        try:
            with drive_rig(base, layout, f"{layout}-from-{seed}") as rig:
                while seeds:
                    seed = seeds[0]
                    rig.tell(f"OBJSTORE_LAYOUT={layout} OBJSTORE_SEED={seed} OBJSTORE_SEQUENCES=1")
                    DriveSequence(rig, seed).play()
                    seeds.pop(0)
        except Exception:  # noqa: BLE001 - reported below
            traceback.print_exc()
            failed.append(seeds.pop(0))
        for image in base.glob("*.img"):
            image.unlink()
    assert not failed, f"the seeds {failed} failed on {layout}"


@pytest.mark.system(long=True)
@pytest.mark.timeout(1200 + 60 * COUNT)
@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_store_keeps_its_promises(layout, etcd_program):
    require("drives")
    require("machines")
    seeds = range(FIRST, FIRST + COUNT)[LAYOUTS.index(layout) :: len(LAYOUTS)]
    run_isolated(play, layout, [*seeds])
