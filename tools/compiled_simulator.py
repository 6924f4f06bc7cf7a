"""Makes a copy of the package in which the partition log and its simulator are compiled to machine code, for campaigns.

    python tools/compiled_simulator.py FOLDER
    cd FOLDER && python -m tests.kit.log_simulation --seed 1 --schedules 100000

mypyc compiles the modules as they are, from the types that mypy checks. A seed must be the same schedule there, or a campaign
would say nothing about the product: some are compared before this ends well. It needs a C compiler and Python's headers, so
nothing but campaigns uses it, and rules can be switched off (`--mutant`) in the interpreted simulator only: a compiled class
has no interpreted children.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from mypyc.build import mypycify
from setuptools import setup

ROOT = Path(__file__).resolve().parent.parent

MODULES = (
    *(f"objstore/consensus/{name}" for name in ("core", "following", "leading", "log", "progress")),
    *(f"objstore/consensus/{name}" for name in ("quorum", "replica", "takeover")),
    *(
        f"tests/kit/log_simulation/{name}"
        for name in ("control", "loop", "replica", "stage", "trace")
    ),
)
"""Where the time goes, without the modules that define msgspec's structs: those cannot be compiled."""

COMPARED = """
import objstore.consensus.core
from tests.kit.log_simulation.campaign import run_schedule
from tests.kit.log_simulation.trace import TraceLog
print(objstore.consensus.core.__file__.rpartition(".")[2])
for seed in range(200):
    trace = TraceLog()
    run_schedule(seed, trace=trace)
    print(trace.digest)
"""


def main(folder: Path) -> None:
    """Copy the package into this new folder, compile it there and see that it plays the same schedules.

    Raises `FileExistsError` for an old folder.
    """
    folder.mkdir(parents=True)
    for part in ("objstore", "tests/kit"):
        shutil.copytree(ROOT / part, folder / part, ignore=shutil.ignore_patterns("__pycache__"))
    os.chdir(folder)
    files = [f"{module}.py" for module in MODULES]
    setup(
        name="compiled-simulator",
        packages=[],
        ext_modules=mypycify(
            ["--ignore-missing-imports", "--explicit-package-bases", *files], opt_level="2"
        ),
        script_args=["--quiet", "build_ext", "--inplace"],
    )
    kind, *digests = schedules_in(folder)
    if kind != "so" or digests != schedules_in(ROOT)[1:]:
        sys.exit("the compiled simulator plays other schedules than the interpreted one")


def schedules_in(folder: Path) -> list[str]:
    """Return what kind of file the log's core is in a folder, and the digests of some schedules there."""
    command = [sys.executable, "-c", COMPARED]
    return subprocess.run(
        command, cwd=folder, capture_output=True, text=True, check=True
    ).stdout.split()


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute())
