"""Runs seeds of the control-plane simulation. Exits with 1 at the first that fails, and prints its trace.

A seed replays exactly with the same minor version of Python, because versions of asyncio order their callbacks differently.

python -m tests.kit.control_simulation --seed 1000 --count 500
python -m tests.kit.control_simulation --seed 1234 --trace
"""

from __future__ import annotations

import argparse
import gc
import os
import platform
import random
import sys
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from tests.kit.control_simulation.caches import install_caches
from tests.kit.control_simulation.cluster import Cluster, Violation
from tests.kit.control_simulation.etcd import EtcdModel
from tests.kit.control_simulation.loop import SimulatedLoop
from tests.kit.control_simulation.mutants import MUTANTS, mutate
from tests.kit.control_simulation.network import Network
from tests.kit.control_simulation.scenario import Scenario
from tests.kit.control_simulation.seams import Seams
from tests.needs import TMPFS

_BATCH = 40


class Playable(Protocol):
    """A scenario of one seed."""

    @property
    def cluster(self) -> Cluster: ...

    async def play(self) -> None:
        """Raises `Violation`."""


MakeScenario = Callable[[Path, EtcdModel, random.Random], Playable]


def play(seams: Seams, seed: int, folder: str, options: argparse.Namespace) -> bool:
    loop, chance, failure = SimulatedLoop(), random.Random(seed), ""
    etcd = EtcdModel(Network(loop, chance), chance, healthy_after_s=chance.choice([0, 0, 0, 5]))
    seams.install(etcd, chance)
    tempfile.tempdir = folder
    scenario, started_s = options.make_scenario(Path(folder), etcd, chance), loop.now_s
    try:
        loop.run(scenario.play())
    except Violation as violation:
        failure = str(violation)
    except Exception:  # noqa: BLE001 - reported with the trace
        failure = f"crash: {traceback.format_exc()}"
    cluster = scenario.cluster
    lines = cluster.trace if options.trace or (failure and not options.keep_going) else []
    counts = f"{loop.now_s - started_s:.0f} s, {loop.steps} steps, {cluster.events['control_store_begins_anew']} rebuilds"
    if failure:
        counts += f", Python {platform.python_version()}"
    lines.append(f"seed {seed} ({counts}): {f'FAILED: {failure}' if failure else 'passed'}")
    sys.stdout.write("\n".join([*lines, ""]).replace(f"{folder}/", ""))
    sys.stdout.flush()
    cluster.close()
    return not failure


def play_batch(seams: Seams, seeds: range, options: argparse.Namespace) -> bool:
    """Return whether a seed has failed.

    Killed nodes leave suspended coroutines behind, whose cleanup must never run. So nothing is freed until this process ends.
    """
    gc.disable()
    parent, has_failed = TMPFS if TMPFS.is_dir() else tempfile.gettempdir(), False
    for seed in seeds:
        with tempfile.TemporaryDirectory(dir=parent) as folder:
            has_failed |= not play(seams, seed, folder, options)
        os.closerange(3, 1024)
        if has_failed and not options.keep_going:
            break
    return has_failed


def main(make_scenario: MakeScenario = Scenario) -> int:
    if (
        os.environ.get("PYTHONHASHSEED") != "0"
    ):  # The order of a set of strings must be the same in every run.
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=1)
    parser.add_argument("--mutant", choices=MUTANTS, help="remove a safety rule")
    parser.add_argument(
        "--trace", action="store_true", help="also print the traces of seeds that pass"
    )
    parser.add_argument(
        "--keep-going", action="store_true", help="list all seeds that fail, without traces"
    )
    parser.add_argument("--no-caches", action="store_true", help="repeat every query")
    parser.set_defaults(make_scenario=make_scenario)
    options = parser.parse_args()
    if options.mutant:
        mutate(options.mutant)
    seams, seeds, has_failed = Seams(), range(options.seed, options.seed + options.count), False
    if not options.no_caches:
        install_caches(seams)
    for start in range(0, len(seeds), _BATCH):
        if not (pid := os.fork()):
            os._exit(play_batch(seams, seeds[start : start + _BATCH], options))
        has_failed |= bool(os.waitpid(pid, 0)[1])
        if has_failed and not options.keep_going:
            break
    return has_failed


if __name__ == "__main__":
    sys.exit(main())
