"""The longest pause of a client while one directory fails and recovers, for docs/limits.md. Needs root.

    PYTHONPATH=. python benchmarks/drive_fault_bench.py [--directories 3] [--fault hanging]

It exits with 1 if a request takes 2 s or more. Run it on an idle machine: the server waits longer for a drive under load.
"""

from __future__ import annotations

import argparse
import sys

from tests.e2e.test_drive_faults import BUCKET, FAULTS, fail_and_return, load_during, serving
from tests.kit.catalogues.replica_directories import roles_of
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.s3_twin.arena import quick_directory

PAUSE_MAX_S = 2.0


def measure(count: int, fault: str, role: str) -> dict[str, float]:
    """Return the seconds of the slowest write and read."""
    with (
        quick_directory() as base,
        LoopDrives(base, count=count) as drives,
        serving(drives, tuned={}) as server,
    ):
        roles = roles_of(drives.directories, BUCKET)
        numbers = {"leader": [roles.leader], "follower": roles.followers, "other": roles.others}
        load = load_during(
            server, lambda load: fail_and_return(server, drives, load, fault, numbers[role][0])
        )
    return dict(load.slowest_s)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--directories", type=int, choices=(3, 6), default=6)
    parser.add_argument("--fault", action="append", choices=FAULTS)
    options = parser.parse_args()
    longest_s = 0.0
    for fault in options.fault or FAULTS:
        for role in ("leader", "follower", "other")[: 2 if options.directories == 3 else 3]:
            slowest_s = measure(options.directories, fault, role)
            print(
                f"{fault}, {role}: write {slowest_s['write']:.1f} s, read {slowest_s['read']:.1f} s"
            )
            longest_s = max(longest_s, *slowest_s.values())
    return int(longest_s >= PAUSE_MAX_S)


if __name__ == "__main__":
    sys.exit(main())
