"""Healing, housekeeping and backups of large stores, at two sizes a factor of ten apart.

    python -m benchmarks.large_bench                       # all parts except the last two
    python -m benchmarks.large_bench --soak-minutes 60     # then a soak on the larger cluster
    python -m benchmarks.large_bench --only soak
    python -m benchmarks.large_bench --only sweep,expire --rows 100000,1000000

    backup          one directory    CPU time per object, and what a second backup adds
    sweep, expire   one directory    CPU time per object
    repair          3 directories    CPU time per object, with a queue of --cluster-rows
    cluster-backup  three nodes      as backup
    replace         three nodes      a node is replaced under 100 PUT/s
    sweep-extents   one directory    as sweep, in another store whose objects all refer to shards
    soak            three nodes      mixed load with a kill, a new drive and a fourth node

The results go to results/large-TIME.json. The exit code is 1 if a target is missed or a part fails, and the node logs of that
store are then kept beside the results.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.fill import OBJECT_BYTES, Contents
from benchmarks.large_costs import (
    CPU_PER_OBJECT,
    BackupCost,
    SweepCost,
    measure_expiration,
    measure_repair,
)
from benchmarks.large_healing import measure_replacement, soak
from benchmarks.large_load import Workload
from benchmarks.large_store import Figure, LargeStore, Report, Setup, say
from tests.kit.machines.mixed_cluster import CURRENT

PARTS = ("backup", "sweep", "expire", "repair", "cluster-backup", "replace")
OPTIONAL_PARTS = ("sweep-extents", "soak")
RATIO_MAX = 1.5
SHARD_EVERY = 50
CLUSTER_SHARD_EVERY = 1_000
"""Under load, the rebuild of more shard files would take longer than the copy of the catalog."""


class Run:
    """Runs the selected parts. A part that fails is reported, and the others still run."""

    def __init__(self, options: argparse.Namespace, folder: Path) -> None:
        self._options, self._parts, self._folder = options, options.only, folder
        self.report = Report()
        self.path = CURRENT / "results" / time.strftime("large-%Y%m%d-%H%M%S.json")
        self._commit = subprocess.run(
            ["git", "describe", "--always", "--dirty"],
            cwd=CURRENT,
            capture_output=True,
            text=True,
            check=False,
        ).stdout.strip()
        shutil.copytree(CURRENT / "objstore", folder / "code" / "objstore")
        timeout_s = 60 * options.timeout_minutes
        self._setup = Setup(folder / "code", options.memory_percent, timeout_s, self.report)

    def measure(self) -> None:
        self.report.note(
            f"Objects have {OBJECT_BYTES} bytes. One in {SHARD_EVERY} (in the cluster, one in {CLUSTER_SHARD_EVERY:,}) "
            "has shard files, and the others are inline. Each node runs one process, without the scrub."
        )
        if self._parts & {"backup", "sweep", "expire"}:
            for rows in self._options.rows:
                with self._store("standalone", rows) as store:
                    self._measure_standalone(store)
        if "sweep-extents" in self._parts:
            for rows in self._options.rows:
                with self._store("extents", rows) as store:
                    self._measure_extent_sweep(store)
        if "repair" in self._parts:
            for rows in self._options.cluster_rows:
                with self._store("repair", rows, drives=3) as store:
                    measure_repair(store)
        for rows in self._options.cluster_rows:
            has_soak = "soak" in self._parts and rows == self._options.cluster_rows[-1]
            if has_soak or self._parts & {"cluster-backup", "replace"}:
                with self._store("cluster", rows, is_cluster=True) as store:
                    self._measure_cluster(store, has_soak=has_soak)

    def _measure_standalone(self, store: LargeStore) -> None:
        store.create()
        kinds = {"backup": BackupCost, "sweep": SweepCost}
        costs = {part: kind(store) for part, kind in kinds.items() if part in self._parts}
        store.fill(Contents(store.rows, SHARD_EVERY))
        for part, cost in costs.items():
            with self._part(f"{part}, {store.rows:,} rows"):
                cost.measure()
            store.kill(*store.processes)
        if "expire" in self._parts:
            measure_expiration(store)

    def _measure_extent_sweep(self, store: LargeStore) -> None:
        self.report.note(
            f"Sweep of extents: no object is inline, but only one in {SHARD_EVERY} has its shard file."
        )
        store.label = "one directory, extents"
        store.create()
        cost = SweepCost(store, "sweep of extents")
        store.fill(Contents(store.rows, shard_every=1, files_below=store.rows // SHARD_EVERY))
        cost.measure()

    def _measure_cluster(self, store: LargeStore, *, has_soak: bool) -> None:
        store.create()
        backup = BackupCost(store) if "cluster-backup" in self._parts else None
        store.fill(Contents(store.rows, CLUSTER_SHARD_EVERY))
        store.launch()
        store.wait_healed()
        if backup:
            with self._part(f"cluster-backup, {store.rows:,} rows"):
                backup.measure()
        load = Workload(store)
        is_healed = "replace" not in self._parts or measure_replacement(
            store, load, is_load_kept=self._options.load_until_healed
        )
        if has_soak:
            if not is_healed:
                store.wait_healed()
            self._set_throttle(store)
            print(self.table(), flush=True)
            self.save()
            soak(store, load, 60 * self._options.soak_minutes)

    def _set_throttle(self, store: LargeStore) -> None:
        if percent := self._options.soak_throttle:
            result = store.command("cluster", "throttle", str(percent))
            if result.exit_code:
                raise RuntimeError(result.output)
            self.report.note(f"Soak: with `cluster throttle {percent}`.")

    @contextmanager
    def _part(self, name: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 - the other parts still run
            traceback.print_exc()
            self.report.errors.append(f"{name}: {str(error)[:300]!r} ({type(error).__name__})")
        finally:
            self.save()

    @contextmanager
    def _store(self, name: str, rows: int, **shape) -> Iterator[LargeStore]:
        say(f"{name} store of {rows:,} rows")
        folder, problems = self._folder / f"{name}-{rows}", self.count_problems()
        has_ended = False
        try:
            with (
                self._part(f"{name} store, {rows:,} rows"),
                LargeStore(folder, self._setup, rows, **shape) as store,
            ):
                yield store
            has_ended = True
        finally:
            if self._options.keep_logs or not has_ended or self.count_problems() > problems:
                kept = self.path.with_suffix("") / folder.name
                kept.mkdir(parents=True, exist_ok=True)
                for log in folder.glob("*.log"):
                    shutil.copy(log, kept)
                say(f"the node logs are in {kept}")
            shutil.rmtree(folder, ignore_errors=True)

    def count_problems(self) -> int:
        return len(self.report.errors) + sum(each.is_met is False for each in self.figures())

    def figures(self) -> list[Figure]:
        """Return the figures grouped by name. The ratio between the sizes follows each CPU time."""
        groups: dict[str, list[Figure]] = {}
        for figure in self.report.figures:
            groups.setdefault(figure.name, []).append(figure)
        for name, group in groups.items():
            if name.endswith(CPU_PER_OBJECT) and len(group) > 1:
                ratio = group[-1].value / group[0].value
                is_met = group[0].value > 0 and 1 / RATIO_MAX <= ratio <= RATIO_MAX
                label = name.replace(CPU_PER_OBJECT, "CPU per object, large / small")
                group.append(Figure(label, 0, ratio, f"{1 / RATIO_MAX:.2f} to {RATIO_MAX}", is_met))
        return [figure for group in groups.values() for figure in group]

    def table(self) -> str:
        lines = ["", f"{'':<60}{'rows':>12}{'value':>14}  target"]
        for name, rows, value, target, is_met in self.figures():
            verdict = {None: "", True: "met", False: "NOT MET"}[is_met]
            size = f"{rows:,}" if rows else ""
            number = f"{value:,}" if isinstance(value, int) else f"{value:,.2f}"
            lines.append(f"{name:<60}{size:>12}{number:>14}  {target:<14}{verdict}".rstrip())
        errors = (f"FAILED: {text}" for text in self.report.errors)
        return "\n".join([*lines, "", *self.report.notes, *errors, ""])

    def save(self) -> None:
        document = {
            "commit": self._commit,
            "cpus": os.cpu_count(),
            "arguments": sys.argv[1:],
            **vars(self.report),
            "figures": [figure._asdict() for figure in self.figures()],
        }
        self.path.parent.mkdir(exist_ok=True)
        self.path.write_text(json.dumps(document) + "\n")


def sizes(text: str) -> list[int]:
    counts = sorted({int(each) for each in text.split(",")})
    if counts[0] < 1_000:
        raise argparse.ArgumentTypeError("a store needs at least 1000 rows")
    return counts


def parts(text: str) -> set[str]:
    chosen = set(text.split(","))
    if not chosen <= {*PARTS, *OPTIONAL_PARTS}:
        raise argparse.ArgumentTypeError(f"choose from {','.join(PARTS + OPTIONAL_PARTS)}")
    return chosen


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--only", type=parts, default=set(PARTS), metavar="PART,...")
    add("--rows", type=sizes, default="1000000,10000000", help="default: %(default)s")
    add("--cluster-rows", type=sizes, default="400000,4000000", help="default: %(default)s")
    add("--soak-minutes", type=float, help="adds the soak; default with --only soak: 60")
    add(
        "--soak-throttle",
        type=int,
        choices=range(1, 101),
        metavar="PERCENT",
        help="run `cluster throttle` before the soak",
    )
    add(
        "--load-until-healed",
        action="store_true",
        help="replace: keep the load also during the rebuild of shards",
    )
    add("--directory", type=Path, default=CURRENT / "results", help="on a disk with 30 GB free")
    add(
        "--memory-percent",
        type=int,
        default=50,
        help="cap each node's memory and page cache at this share of its catalog; 0: no cap; default: 50",
    )
    add("--timeout-minutes", type=float, default=20, help="for each healing or job; default: 20")
    add("--keep-logs", action="store_true", help="keep the node logs even if all targets are met")
    options = parser.parse_args()
    if options.soak_minutes is None:
        options.soak_minutes = 60
    elif options.soak_minutes < 1:
        parser.error("a soak takes at least 1 minute")
    else:
        options.only.add("soak")
    if options.memory_percent < 0 or options.timeout_minutes <= 0:
        parser.error(
            "--memory-percent must not be negative, and --timeout-minutes must be positive"
        )
    return options


def main() -> int:
    options = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options.directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="stores-", dir=options.directory.resolve()) as folder:
        run = Run(options, Path(folder))
        try:
            run.measure()
        except KeyboardInterrupt:
            run.report.errors.append("the run was interrupted")
        run.save()
    print(run.table())
    say(f"targets missed and parts failed: {run.count_problems()}; the results are in {run.path}")
    return int(run.count_problems() > 0)


if __name__ == "__main__":
    sys.exit(main())
