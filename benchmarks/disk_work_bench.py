"""The work of hard disks for requests and jobs, in a store with hashed keys whose catalog exceeds the memory.

    python -m benchmarks.disk_work_bench                       a million objects, 4 disks, 300 MiB
    python -m benchmarks.disk_work_bench --release 776c96fe    the same for an earlier commit
    python -m benchmarks.disk_work_bench --ssds 3              with catalog drives
    python -m benchmarks.disk_work_bench --rows 100000 --memory 160 --only sweep,scrub

Nine of ten objects are inline and have 800 bytes. The others have 25 KB, in shard files. Each part starts with cold caches.
The requests run in real time. For the jobs, the disks count their time without waiting, so those results do not depend on the
machine. See hard_disk_device.py for the model. Needs root, FUSE, loop devices, `mkfs.ext4`, and a memory cgroup.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPException
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from benchmarks.disk_work_store import BUCKET, DiskStore
from benchmarks.fill import Contents, key_of
from benchmarks.hard_disk_device import Work, isolate_mounts
from objstore.model.limits import MIB
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, extract_release

INLINE_BYTES = 800
REQUEST_TIMEOUT_S = 120.0
HEADING = (
    "| Part | Reads | Writes | Flushes | Busiest disk, ms | Requests/s | Longest, s | Failed |\n"
    "|---|---|---|---|---|---|---|---|"
)


class Load(NamedTuple):
    clients: int
    call: Callable[[str], RawCall]
    """Returns the request for a key."""
    has_new_keys: bool = False


def _listing(key: str) -> RawCall:
    return RawCall("GET", f"/{BUCKET}", (("list-type", "2"), ("start-after", key)))


LOADS = {
    "head": Load(16, lambda key: RawCall("HEAD", f"/{BUCKET}/{key}")),
    "get": Load(16, lambda key: RawCall("GET", f"/{BUCKET}/{key}")),
    "list": Load(8, _listing),
    "put": Load(16, lambda key: RawCall("PUT", f"/{BUCKET}/{key}", body=bytes(INLINE_BYTES)), True),
}


def run_client(store: DiskStore, load: Load, rows: int, until_s: float) -> list[tuple[float, bool]]:
    """Return the duration of each request, and whether it failed."""
    results, first = [], rows if load.has_new_keys else 0
    port = urlsplit(store.url(0)).port or 0
    with closing(RawClient("127.0.0.1", port, *ROOT_KEYS, timeout_s=REQUEST_TIMEOUT_S)) as client:
        while (started_s := time.monotonic()) < until_s:
            key = key_of(random.randrange(first, 2**62 if first else rows)).decode()
            try:
                answer = client.send(client.signed(load.call(key), payload="UNSIGNED-PAYLOAD"))
                has_failed = answer.status != 200
            except (OSError, HTTPException):
                client.close()
                has_failed = True
            results.append((time.monotonic() - started_s, has_failed))
    return results


def print_row(name: str, work: Work, count: int, more: Sequence[str] = ("", "", "")) -> None:
    figures = (*work[:3], work.busy_s * 1000)
    print(
        "|", " | ".join([name, *(f"{one / count:.3g}" for one in figures), *more]), "|", flush=True
    )


def measure_requests(store: DiskStore, name: str, rows: int, seconds: float) -> None:
    load = LOADS[name]
    store.start_cold()
    store.set_waiting(waits=True)
    before, started_s = store.work(), time.monotonic()
    with ThreadPoolExecutor(load.clients) as pool:
        clients = [
            pool.submit(run_client, store, load, rows, started_s + seconds)
            for _ in range(load.clients)
        ]
        results = [result for client in clients for result in client.result()]
    failed = sum(has_failed for _, has_failed in results)
    rate = (len(results) - failed) / (time.monotonic() - started_s)
    more = f"{rate:.1f}", f"{max(results)[0]:.2f}", f"{failed} of {len(results)}"
    print_row(f"{name}, {load.clients} clients", store.work_since(before), len(results), more)


def sweep(store: DiskStore) -> Work:
    store.start_cold("--sweep-interval-s", "5")
    store.wait_logged("sweep_started", every_s=0.01)
    before = store.work()
    store.wait_logged("sweep_ended")
    return store.work_since(before)


def scrub(store: DiskStore) -> Work:
    store.start_cold()
    before = store.work()
    store.command("scrub", "start")
    store.wait_logged("scrub_ended")
    return store.work_since(before)


def rebuild(store: DiskStore) -> Work:
    """Replace the disk that has the largest catalog file."""
    sizes = {one: (one / "catalog.sqlite").stat().st_size for one in store.directories(0)}
    store.insert_new_disk(max(sizes, key=sizes.__getitem__))
    before = store.work()
    store.start_cold()
    store.wait_logged("rebuild_ended")
    store.wait_aligned()
    return store.work_since(before)


def back_up(store: DiskStore, name: str, rows: int) -> None:
    """Make a first backup and an unchanged one, as the manual's nightly script does."""
    for night in ("first", "unchanged"):
        started_s = time.monotonic()
        work = store.back_up_cold(name, "--verify-percent", "10", *BACKUPS[name])
        print_row(f"{name}, {night}", work, rows, ("", f"{time.monotonic() - started_s:.0f}", ""))


BACKUPS = {"backup": [], "one-copy": ["--one-copy"]}
JOBS = {"sweep": sweep, "scrub": scrub, "rebuild": rebuild}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add, parts = parser.add_argument, [*LOADS, *BACKUPS, *JOBS]
    add("--rows", type=int, default=1_000_000)
    add("--disks", type=int, default=4)
    add("--ssds", type=int, default=0, help="the number of catalog drives")
    add(
        "--memory", type=int, default=300, metavar="MIB", help="for the server, with its page cache"
    )
    add("--seconds", type=float, default=60, help="for each kind of request")
    add("--only", type=lambda text: text.split(","), default=parts, help=f"of {','.join(parts)}")
    add("--release", metavar="COMMIT", help="run this commit instead of the checkout")
    add("--directory", type=Path, default=tempfile.gettempdir(), help="where the images are stored")
    options = parser.parse_args()
    if unknown := set(options.only) - set(parts):
        parser.error(f"there is no part {', '.join(sorted(unknown))}")
    if "rebuild" in options.only and options.disks < 3:
        parser.error("the rebuild needs three disks; name the other parts in --only")
    if os.geteuid():
        parser.error("creating disks needs root")
    return options


def main() -> None:
    options = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    isolate_mounts()
    with tempfile.TemporaryDirectory(prefix="disk-work-bench-", dir=options.directory) as name:
        top = Path(name).resolve()
        code = extract_release(top / "release", options.release) if options.release else CURRENT
        drives = {"disks": options.disks, "ssds": options.ssds}
        with DiskStore(top, code, memory_bytes=options.memory * MIB, **drives) as store:
            store.create(Contents(options.rows, 10, inline_bytes=INLINE_BYTES, shard_bytes=25_000))
            print(f"Each row is for one request, or for one object of the store.\n\n{HEADING}")
            for part in options.only:
                if part in LOADS:
                    measure_requests(store, part, options.rows, options.seconds)
                elif part in BACKUPS:
                    back_up(store, part, options.rows)
                else:
                    print_row(part, JOBS[part](store), options.rows)


if __name__ == "__main__":
    main()
