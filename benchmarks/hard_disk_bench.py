"""objstore beside MinIO on simulated hard disks: the rates of PUT and uncached GET with the AWS Go SDK.

    python -m benchmarks.hard_disk_bench --minio PATH                  4 disks, 12 disks, and 4 nodes of 4 disks
    python -m benchmarks.hard_disk_bench --minio PATH --layout 1x4     one node with 4 disks
    python -m benchmarks.hard_disk_bench --probe                       only the latency and throughput of a disk

A disk takes 5 ms per seek and transfers 180 MB/s. The model is simple, so rely on ratios, not rates. The stores run one after
the other, each on new disks. Before the GETs, the store is restarted and its disks are remounted, which empties their page cache.
Needs root, Linux 5.8 with FUSE and loop devices, `mkfs.ext4`, `ip` and `go`, and `etcd` for a cluster.
"""

from __future__ import annotations

import argparse
import contextlib
import mmap
import os
import re
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks import sdk_servers
from benchmarks.hard_disk_device import BYTES_PER_S, SEEK_S, hard_disk, isolate_mounts, mounted
from benchmarks.sdk_load import SDKS, Case, Request, reads, start_client, uploads
from benchmarks.sdk_servers import Server, Shape
from objstore.bench.local_server import free_port
from objstore.bench.machine import commit, machine
from objstore.model.limits import KIB, MIB

WORKLOADS = ((8 * KIB, 400, 16), (300 * KIB, 200, 16), (8 * MIB, 32, 4), (MIB, 400, 200))
"""The mean object size, the number of objects and the number of clients."""
SDK = SDKS["aws-go"]._replace(concurrency_max=200)
STORES = {
    "objstore": (sdk_servers.objstore_commands, sdk_servers.ENVIRONMENT),
    "MinIO": (sdk_servers.minio_commands, sdk_servers.MINIO_ENVIRONMENT),
}
SETTLE_S = 10.0
STOP_TIMEOUT_S = 60.0
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
Load = dict[Case, tuple[list[Request], int]]
"""The requests of each case, and its number of clients."""


@contextlib.contextmanager
def signals_deferred() -> Iterator[None]:
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


class Resources(contextlib.ExitStack):
    """An exit stack that defers Ctrl-C while it acquires or releases something."""

    def enter_context(self, manager):
        with signals_deferred():
            return super().enter_context(manager)

    def __exit__(self, *details):
        with signals_deferred():
            return super().__exit__(*details)


def median_read_s(device: Path, size: int, stride: int) -> float:
    times_s = []
    with os.fdopen(os.open(device, os.O_DIRECT), "rb", 0) as file, mmap.mmap(-1, size) as aligned:
        for number in range(100):
            start_s = time.monotonic()
            os.preadv(file.fileno(), [aligned], number * stride)
            times_s.append(time.monotonic() - start_s)
    return statistics.median(times_s)


def probe(top: Path) -> None:
    """Print how closely a disk follows the model on this machine."""
    with Resources() as resources:
        device = resources.enter_context(hard_disk(top / "probe.img")).device
        print(
            f"A 4 KiB read takes {median_read_s(device, 4 * KIB, 64 * MIB) * 1000:.1f} ms with a seek and "
            f"{median_read_s(device, 4 * KIB, 4 * KIB) * 1000:.1f} ms without. "
            f"Sequential reads reach {MIB / median_read_s(device, MIB, MIB) / 1e6:.0f} MB/s. "
            f"The model has {SEEK_S * 1000:.0f} ms and {BYTES_PER_S / 1e6:.0f} MB/s."
        )


def plan(scale: float) -> Load:
    puts, gets = {}, {}
    for size, count, clients in WORKLOADS:
        objects = uploads(size, max(1, round(count * scale)))
        puts[Case("put", size)] = objects, min(clients, len(objects))
        gets[Case("get", size)] = reads("get", objects), min(clients, len(objects))
    return puts | gets


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def shut_down(server: Server) -> None:
    """Stop a store cleanly, so that crash recovery does not read the disks after its restart."""
    pids, deadline_s = sdk_servers.session_pids(server.pid), time.monotonic() + STOP_TIMEOUT_S
    os.killpg(server.pid, signal.SIGTERM)
    while any(map(is_running, pids)):
        if time.monotonic() > deadline_s:
            print(f"{server.name} did not stop in time and is killed", file=sys.stderr)
            return
        time.sleep(0.2)


def run_cases(server: Server, load: Load, sdk_command: list[str], top: Path) -> dict[Case, float]:
    """Return requests per second, for the cases in which no request failed."""
    rates = {}
    for case, (requests, clients) in load.items():
        print(f"{server.name}: {case.title}", file=sys.stderr)
        with start_client(SDK, sdk_command, top, None) as client:
            try:
                result = client.run(server.endpoint, requests, clients, lambda: None)
                rates[case] = len(requests) / result["seconds"]
            except SystemExit as failure:
                print(failure, file=sys.stderr)
    return rates


def measure(
    name: str, program: Path, shape: Shape, load: Load, sdk_command: list[str], top: Path
) -> dict[Case, float]:
    """Run all cases on a new store."""
    build, environment = STORES[name]
    home = top / f"{name}-{shape.nodes}x{shape.drives}"
    ports = [free_port() for _ in range(shape.nodes)]
    commands = build(program, home, shape, [], ports)
    rates = {}
    with Resources() as disks:
        devices = {
            directory: disks.enter_context(hard_disk(directory.with_suffix(".img"))).device
            for node in range(shape.nodes)
            for directory in shape.directories(home, node)
        }
        for operation in ("put", "get"):
            cases = {case: load[case] for case in load if case.operation == operation}
            with Resources() as mounts:
                for directory, device in devices.items():
                    mounts.enter_context(mounted(device, directory, "ext4"))
                with sdk_servers.running(commands, environment, home, ports[0], None) as server:
                    time.sleep(SETTLE_S)
                    rates |= run_cases(server, cases, sdk_command, top)
                    if operation == "put":
                        shut_down(server)
    return rates


def report(shape: Shape, load: Load, ours: dict[Case, float], minio: dict[Case, float]) -> None:
    print(
        f"\nCells show objstore / MinIO, at commit {commit()} on {machine()['cores']} cores. "
        f"Nodes: {shape.nodes}. Disks per node: {shape.drives}.\n\n"
        "| Request | Clients | Rate ratio | Requests/s |\n|---|---|---|---|"
    )
    for case, (_, clients) in load.items():
        pair = ours.get(case), minio.get(case)
        ratio = f"{ours[case] / minio[case]:.2f}" if all(pair) else ""
        rates = " / ".join(f"{rate:,.1f}" if rate else "failed" for rate in pair)
        print(f"| {case.title} | {clients} | {ratio} | {rates} |", flush=True)


def layouts(text: str) -> list[Shape]:
    names = dict.fromkeys(text.split(","))
    if not all(re.fullmatch(r"[1-9]\d*x[1-9]\d*", name) for name in names):
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of NODESxDISKS, such as 1x4,4x4")
    return [Shape(*map(int, name.split("x")), None) for name in names]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add, mode = parser.add_argument, parser.add_mutually_exclusive_group(required=True).add_argument
    mode("--minio", type=Path, help="the MinIO server (conda-forge package minio-server)")
    mode("--probe", action="store_true", help="measure only a simulated disk")
    add("--layout", type=layouts, default="1x4,1x12,4x4", help="NODESxDISKS; default: %(default)s")
    add("--scale", type=float, default=1.0, help="factor for the number of requests")
    add("--directory", type=Path, default=tempfile.gettempdir(), help="where the images are stored")
    args = parser.parse_args()
    if os.geteuid():
        parser.error("creating disks needs root")
    needed = ["mkfs.ext4"]
    if args.minio:
        needed += [str(args.minio.absolute()), "ip", "go"]
        needed += ["etcd"] if any(shape.nodes > 1 for shape in args.layout) else []
    if missing := [name for name in needed if not shutil.which(name, path=sdk_servers.SEARCH_PATH)]:
        parser.error(f"cannot find {', '.join(missing)}")
    return args


def main() -> None:
    args = parse_arguments()
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    isolate_mounts()
    with Resources() as resources:
        temporary = tempfile.TemporaryDirectory(prefix="hard-disk-bench-", dir=args.directory)
        top = Path(resources.enter_context(temporary)).resolve()
        probe(top)
        if args.probe:
            return
        sdk_command, load, is_complete = SDK.install(), plan(args.scale), True
        sdk_servers.isolate_network()
        own = Path(sys.executable).with_name("objstore-node")
        for shape in args.layout:
            ours = measure("objstore", own, shape, load, sdk_command, top)
            minio = measure("MinIO", args.minio.absolute(), shape, load, sdk_command, top)
            report(shape, load, ours, minio)
            is_complete &= len(ours) == len(minio) == len(load)
    if not is_complete:
        raise SystemExit("some cases failed")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
