"""Overload and fairness: objstore beside MinIO, on one directory, on three nodes and on a simulated hard disk. Linux only.

    python -m benchmarks.overload_bench --minio PATH                               everything
    python -m benchmarks.overload_bench --layout directory --only latency --load listings
    python -m benchmarks.overload_bench --layout directory --only memory --tls
    python -m benchmarks.overload_bench --only shares -- --workers 2               options after -- go to `objstore-node serve`

probe     A heavy tenant runs each load alone, and beside one request a second, in alternating rounds. objstore only.
latency   A light tenant sends GETs and PUTs of 4 KiB on a schedule, alone and beside each load of a heavy tenant.
          A batch deletion names 1,000 keys that do not exist. A failed request counts with the time that it took.
          The total work counts the light requests only beside small PUTs.
shares    Two tenants saturate the store with 8 and 256 connections.
limit     A user with a limit sends most requests to one node. objstore only.
retries   600 clients upload 1 MiB, first without a timeout, then with a timeout of 2 s and an immediate retry.
memory    2,000 slow and fast uploads and downloads, with 512 MiB for each node. Another tenant sends GETs, and PUTs of 2 MiB.
streams   One client opens 300 downloads of a compressed object, with 512 MiB for each node, and then reads them in turn.
rebuild   The last node is replaced three times. In the layout `directory`, one of three directories is replaced.

One store runs at a time, and the clients use all its nodes. Clusters need root, `ip` and `etcd`.
The hard disk needs root and FUSE. `memory` and `streams` must create a cgroup.
The exit code is 1 if objstore misses a target. The default run is short: raise --seconds for a steady p99, and for the rates
of requests that take seconds.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import io
import itertools
import resource
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import uvloop

from benchmarks.hard_disk_device import hard_disk, isolate_mounts, mounted
from benchmarks.overload_load import (
    OK,
    RAMP_S,
    Crowd,
    Habits,
    Schedule,
    Timing,
    delete_batch,
    get,
    put,
    rates,
    running,
    send_all,
)
from benchmarks.overload_stores import Product, Store, started
from benchmarks.sdk_servers import Shape, isolate_network
from objstore.bench.machine import commit, machine
from objstore.bench.request import Request
from objstore.bench.results import percentile
from objstore.model.limits import KIB, MIB
from tests.kit.clients.certificates import make_certificates
from tests.kit.waiting import until

WARM_UP_S = RAMP_S + 1.0
PROBED_SHARE_MIN = 0.9
TOTAL_SHARE_MIN = 0.8
SHARE_FACTOR_MAX = 2
STREAMS = 300
LIMIT_PER_S = 100
LIMIT_ERROR_MAX = 0.2
GOODPUT_SHARE_MIN = 0.5
MEMORY_BYTES = 512 * MIB
REBUILD_SHARE_MIN = 0.8
REBUILD_START_TIMEOUT_S = 45.0
HALF_OF_MINIO = "<= MinIO / 2"
LAYOUTS = {"directory": 1, "cluster": 3, "hard-disk": 1}


class Figure(NamedTuple):
    """One cell of the table."""

    label: str
    text: str
    target: str = ""
    is_met: bool | None = None
    value: float = 0.0
    """What the target `HALF_OF_MINIO` compares."""


def batch_deletions() -> list[Request]:
    return [
        delete_batch("/heavy", [f"absent/{n}/{key}" for key in range(1000)]) for n in range(200)
    ]


LOADS: dict[str, tuple[str, Callable[[], list[Request]]]] = {
    "small": ("256 small PUTs", lambda: [put(f"/heavy/small/{n}") for n in range(256)]),
    "large": ("64 PUTs of 8 MiB", lambda: [put(f"/heavy/large/{n}", 8 * MIB) for n in range(64)]),
    "listings": ("64 listings", lambda: [get("/heavy", "list-type=2&prefix=listed%2F")] * 64),
    "deletions": ("200 batch deletions", batch_deletions),
}


def failures(outcomes: Counter[str]) -> str:
    return (
        ", ".join(f"{count} x {kind}" for kind, count in outcomes.most_common() if kind != OK)
        or "0"
    )


def readable(store: Store, user: str, count: int) -> list[Request]:
    """Write small objects, and return their GETs."""
    paths = [f"/{user}/read/{n}" for n in range(count)]
    send_all(store.tenant(user), [put(path) for path in paths])
    return [get(path) for path in paths]


def light_requests(store: Store, put_bytes: int) -> list[Request]:
    pairs = enumerate(readable(store, "light", 32))
    return [each for n, read in pairs for each in (read, put(f"/light/written/{n}", put_bytes))]


def beside(
    light: Schedule,
    crowds: Sequence[Crowd],
    seconds: float,
    sample: Callable[[], None] = lambda: None,
) -> tuple[list[Timing], list[float]]:
    """Run crowds until the light tenant has all its responses. Return its timings, and the rates of the crowds."""
    warm_up_s = WARM_UP_S if crowds else 0
    with light.started(warm_up_s, seconds) as pipe:
        wait = partial(
            until,
            lambda: sample() or pipe.poll(),
            "the light tenant",
            2 * seconds + 60,
            every_s=0.1,
        )
        found = rates(crowds, warm_up_s, wait)
        return pipe.recv(), found


def saturate(crowds: Sequence[Crowd], seconds: float, warm_up_s: float = WARM_UP_S) -> list[float]:
    return rates(crowds, warm_up_s, partial(asyncio.sleep, seconds))


def percentiles_ms(timings: list[Timing], percent: int) -> list[float]:
    """Return a percentile of all requests, of the GETs and of the PUTs."""
    groups = ((b"GET", b"PUT"), (b"GET",), (b"PUT",))
    return [
        1e3 * percentile(sorted(t.seconds for t in timings if t.method in g), percent)
        for g in groups
    ]


def triple(values: Sequence[float]) -> str:
    return " / ".join(f"{value:,.{int(value < 100)}f}" for value in values)


def light_failures(label: str, timings: list[Timing]) -> Figure:
    outcomes = Counter(timing.outcome for timing in timings)
    return Figure(
        label, f"{failures(outcomes)} of {len(timings)}", "0", outcomes[OK] == len(timings)
    )


def chosen_loads(store: Store, args: argparse.Namespace) -> Iterator[tuple[str, Crowd]]:
    heavy = store.tenant("heavy")
    if "listings" in args.load:
        send_all(heavy, [put(f"/heavy/listed/{n:04d}", 1) for n in range(1000)])
    for title, requests in map(LOADS.get, args.load):
        store.settle()
        yield title, Crowd(heavy, requests())


def probe(store: Store, args: argparse.Namespace) -> Iterator[Figure]:
    if store.product.is_minio:
        return
    tenant = store.tenant("heavy" if args.same_key else "light")
    kinds = [put("/light/probe"), get("/light", "list-type=2"), *readable(store, "light", 1)]

    async def alternate(crowd: Crowd) -> Counter[bool]:
        done, requests = Counter(), itertools.cycle(kinds)
        async with running(crowd):
            await asyncio.sleep(WARM_UP_S)
            for is_probed in (False, True, True, False) * 2:
                probes = Crowd(tenant, [next(requests)] if is_probed else [], Habits(pause_s=1))
                before = crowd.outcomes[OK]
                async with running(probes):
                    await asyncio.sleep(args.seconds / 2)
                done[is_probed] += crowd.outcomes[OK] - before
        return done

    for title, crowd in chosen_loads(store, args):
        done = uvloop.run(alternate(crowd))
        yield share_of(f"{title}: share of alone", done[True], done[False], PROBED_SHARE_MIN)


def latency(store: Store, args: argparse.Namespace) -> Iterator[Figure]:
    heavy = store.tenant("heavy")
    tenant = heavy if args.same_key else store.tenant("light")
    light = Schedule(tenant, light_requests(store, 4 * KIB), args.light_rate)
    store.settle()
    idle = percentiles_ms(beside(light, [], args.seconds)[0], 50)
    yield Figure("idle: median ms, all / GET / PUT", triple(idle))
    for title, crowd in chosen_loads(store, args):
        timings, (rate,) = beside(light, [crowd], args.seconds)
        medians, tails = percentiles_ms(timings, 50), percentiles_ms(timings, 99)
        yield Figure(f"{title}: median ms", triple(medians), HALF_OF_MINIO, value=medians[0])
        yield Figure(f"{title}: p99 ms", triple(tails), HALF_OF_MINIO, value=tails[0])
        yield light_failures(f"{title}: light failures", timings)
        yield Figure(f"{title}: heavy requests/s", f"{rate:,.1f}")
        yield Figure(f"{title}: heavy errors", failures(crowd.outcomes))
        if not store.product.is_minio:
            store.settle()
            (alone,) = saturate([crowd], args.seconds)
            total = rate + args.light_rate * (title == LOADS["small"][0])
            yield share_of(f"{title}: total work, share of alone", total, alone, TOTAL_SHARE_MIN)


def shares(store: Store, args: argparse.Namespace) -> Iterator[Figure]:
    sizes = {"light": 8, "heavy": 256}
    puts = {user: [put(f"/{user}/small/{n}") for n in range(size)] for user, size in sizes.items()}
    gets = {user: readable(store, user, size) for user, size in sizes.items()}
    for title, requests in (("PUT", puts), ("GET", gets)):
        store.settle()
        crowds = [Crowd(store.tenant(user), requests[user]) for user in sizes]
        found = saturate(crowds, args.seconds)
        factor = max(found) / min(found) if min(found) else float("inf")
        yield Figure(f"{title}/s with 8 / 256 connections", triple(found))
        yield Figure(
            f"{title} factor", f"{factor:.2f}", f"<= {SHARE_FACTOR_MAX}", factor <= SHARE_FACTOR_MAX
        )
        yield Figure(f"{title} errors", failures(crowds[0].outcomes + crowds[1].outcomes))


def limit(store: Store, args: argparse.Namespace) -> Iterator[Figure]:
    if store.product.is_minio:
        return
    label, target = f"share of {LIMIT_PER_S} requests/s", f"100% +- {LIMIT_ERROR_MAX:.0%}"
    requests, nodes = readable(store, "limited", 32), store.tenant("limited")
    store.settle()
    try:
        store.command("limit", "set", "user", "limited", "--requests", str(LIMIT_PER_S))
    except subprocess.CalledProcessError as error:
        print(error.stderr, file=sys.stderr)
        yield Figure(label, "cannot set the limit", target, is_met=False)
        return
    demands = (
        (requests, Habits()),
        (requests[:2], Habits(pause_s=0.1)),
        (requests[:1], Habits(pause_s=0.5)),
    )
    crowds = [Crowd([node], *demand) for node, demand in zip(nodes, demands, strict=False)]
    found = saturate(crowds, args.seconds, warm_up_s=2 * WARM_UP_S)
    share = sum(found) / LIMIT_PER_S
    yield Figure("GET/s of each node", triple(found))
    yield Figure(label, f"{share:.0%}", target, abs(share - 1) <= LIMIT_ERROR_MAX)
    yield Figure("errors", failures(sum((crowd.outcomes for crowd in crowds), Counter())))


def retries(store: Store, args: argparse.Namespace) -> Iterator[Figure]:
    requests, found = [put(f"/heavy/retried/{n}", MIB) for n in range(600)], []
    for title, habits in (("patient", Habits()), ("impatient", Habits(timeout_s=2, backoff_s=0))):
        store.settle()
        crowd = Crowd(store.tenant("heavy"), requests, habits)
        found += saturate([crowd], 1.5 * args.seconds, warm_up_s=RAMP_S + 2)
        yield Figure(f"{title}: uploads/s", f"{found[-1]:,.1f}")
        yield Figure(f"{title}: errors", failures(crowd.outcomes))
    yield share_of("impatient: share of patient", found[1], found[0], GOODPUT_SHARE_MIN)


def share_of(label: str, rate: float | None, base: float | None, minimum: float) -> Figure:
    if rate is None or not base:
        return Figure(label, "unknown", f">= {minimum:.0%}", is_met=False)
    return Figure(label, f"{rate / base:.0%}", f">= {minimum:.0%}", rate >= minimum * base)


def memory(store: Store, args: argparse.Namespace) -> Iterator[Figure]:
    heavy, peak_bytes = store.tenant("heavy"), 0
    send_all(heavy, [put(f"/heavy/film/{n}", 8 * MIB) for n in range(4)])
    crowds = {}
    for speed, bytes_per_s in (("slow", 32 * KIB), ("fast", 0)):
        habits = Habits(bytes_per_s, backoff_s=1, socket_bytes=64 * KIB)
        uploads = [put(f"/heavy/{speed}/{n}", 8 * MIB) for n in range(500)]
        crowds[f"500 {speed} uploads"] = Crowd(heavy, uploads, habits)
        crowds[f"500 {speed} downloads"] = Crowd(
            heavy, [get(f"/heavy/film/{n % 4}") for n in range(500)], habits
        )

    def sample() -> None:
        nonlocal peak_bytes
        peak_bytes = max(peak_bytes, *(cap.anonymous_bytes() for cap in store.caps))

    light = Schedule(store.tenant("light"), light_requests(store, 2 * MIB), 4)
    timings, _ = beside(light, list(crowds.values()), 3 * args.seconds, sample)
    kills = max(store.count_exited(), sum(cap.kills() for cap in store.caps))
    yield Figure("killed processes", str(kills), "0", not kills)
    yield Figure("peak anonymous MiB of a node", f"{peak_bytes / MIB:.0f}")
    yield Figure("clients that connected", str(sum(map(Crowd.count_connected, crowds.values()))))
    for title, crowd in crowds.items():
        yield Figure(
            f"{title}: finished; errors", f"{crowd.outcomes[OK]}; {failures(crowd.outcomes)}"
        )
    yield Figure("other tenant: median ms, all / GET / PUT", triple(percentiles_ms(timings, 50)))
    yield light_failures("other tenant: failures", timings)


def streams(store: Store, _args: argparse.Namespace) -> Iterator[Figure]:
    if store.product.is_minio:
        return
    store.command("compression", "set", "on", "heavy")
    content = b"".join(b"%012d,GET /index.html,%x\n" % (n, hash(str(n))) for n in range(200_000))
    client, started_s = store.sdk("heavy"), time.monotonic()
    client.put_object("heavy", "log", io.BytesIO(content), len(content), part_size=16 * MIB)
    bodies = [client.get_object("heavy", "log") for _ in range(STREAMS)]
    for start in range(0, len(content), MIB):
        bodies = [body for body in bodies if body.read(MIB) == content[start : start + MIB]]
    yield Figure("finished", str(len(bodies)), str(STREAMS), len(bodies) == STREAMS)
    yield Figure("seconds", f"{time.monotonic() - started_s:.0f}")


def rebuild(store: Store, args: argparse.Namespace) -> Iterator[Figure]:
    heavy, objects = store.tenant("heavy"), max(500, round(400 * args.seconds))
    send_all(heavy, [put("/heavy/film", 32 * MIB)])
    send_all(heavy, [put(f"/heavy/scans/{n}", 20 * KIB) for n in range(objects)])
    slow = Habits(100 * KIB, socket_bytes=64 * KIB)
    loads = {
        "idle": Crowd(heavy, []),
        "30 GET/s": Crowd(store.tenant("light"), readable(store, "light", 30), Habits(pause_s=1)),
        "one slow download": Crowd(heavy, [get("/heavy/film")], slow),
    }

    def count() -> int:
        return store.count_on_last_drive("heavy/scans")

    async def measure(crowd: Crowd) -> float | None:
        """Start the crowd when the rebuild runs. Return the rate from then until 90% of the objects, or the time limit."""
        try:
            await until(lambda: count() >= 0.05 * objects, "", REBUILD_START_TIMEOUT_S, every_s=0.2)
        except TimeoutError:
            print(store.log_tail(), file=sys.stderr)
            return None
        async with running(crowd):
            await asyncio.sleep(0.1 * args.seconds)
            started_s, before = time.monotonic(), count()
            while True:
                await asyncio.sleep(0.2)
                elapsed_s, now = time.monotonic() - started_s, count()
                if now >= 0.9 * objects or elapsed_s > 1.5 * args.seconds:
                    return (now - before) / elapsed_s

    found = {}
    for title, crowd in loads.items():
        store.replace_drive()
        rate = found[title] = uvloop.run(measure(crowd))
        yield Figure(f"{title}: objects/s", "did not start" if rate is None else f"{rate:,.0f}")
        if title != "idle":
            yield share_of(f"{title}: share of idle", rate, found["idle"], REBUILD_SHARE_MIN)


PARTS = {
    part.__name__: part
    for part in (probe, latency, shares, limit, retries, memory, streams, rebuild)
}
Column = dict[tuple[str, str], Figure]
"""The figures of one store, by part and label."""


def measure_store(product: Product, shape: Shape, top: Path, args: argparse.Namespace) -> Column:
    """Run the chosen parts. Those that need no special store share one."""
    groups = (
        (("probe", "latency", "shares", "limit", "retries"), shape, 0),
        (("memory",), shape, MEMORY_BYTES),
        (("streams",), shape, MEMORY_BYTES),
        (("rebuild",), shape._replace(drives=3 // shape.nodes), 0),
    )
    column: Column = {}
    for names, layout, memory_bytes in groups:
        if chosen := [name for name in names if name in args.only]:
            with started(product, layout, top, memory_bytes) as store:
                for name in chosen:
                    for figure in PARTS[name](store, args):
                        column[name, figure.label] = figure
                        print(
                            f"{product.name}, {name}, {figure.label}: {figure.text}",
                            file=sys.stderr,
                        )
    return column


def report(title: str, columns: dict[str, Column]) -> bool:
    """Print a table, and return whether objstore meets all targets that could be checked."""
    own, minio = columns.get("objstore", {}), columns.get("MinIO", {})
    rows = [["", "", *columns, "target", ""]]
    for key, figure in (own or minio).items():
        is_met = figure.is_met if own else None
        if own and figure.target == HALF_OF_MINIO and key in minio:
            is_met = figure.value <= minio[key].value / 2
        cells = [column[key].text if key in column else "-" for column in columns.values()]
        rows.append([*key, *cells, figure.target, {True: "met", False: "MISSED", None: ""}[is_met]])
    widths = [max(map(len, cells)) for cells in zip(*rows, strict=True)]
    print(f"\n{title}")
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip(), flush=True)
    return all(row[-1] != "MISSED" for row in rows)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument

    def add_list(flag: str, known: Sequence[str], default: Sequence[str] | None) -> None:
        def parse(text: str) -> list[str]:
            if unknown := set(text.split(",")) - set(known):
                raise argparse.ArgumentTypeError(
                    f"{min(unknown)!r} is not one of {', '.join(known)}"
                )
            return [name for name in known if name in text.split(",")]

        add(flag, type=parse, default=default, metavar="LIST", help=f"some of {','.join(known)}")

    add("--minio", type=Path, help="the MinIO server (conda-forge package minio-server)")
    add(
        "--objstore",
        type=Path,
        default=Path(sys.executable).with_name("objstore-node"),
        help="another objstore-node",
    )
    add_list("--servers", ["objstore", "minio"], None)
    add_list("--layout", list(LAYOUTS), list(LAYOUTS))
    add_list("--only", list(PARTS), list(PARTS))
    add_list("--load", list(LOADS), list(LOADS))
    add(
        "--seconds",
        type=float,
        default=4.0,
        help="length of a measurement; some parts take up to three times as long",
    )
    add("--light-rate", type=float, default=50.0, help="requests per second of the light tenant")
    add(
        "--same-key",
        action="store_true",
        help="in `probe` and `latency`, the light client uses the heavy tenant's key",
    )
    add("--tls", action="store_true")
    add("--directory", type=Path, default=tempfile.gettempdir(), help="where the data is stored")
    add("serve_options", nargs="*", metavar="SERVE-OPTION")
    args = parser.parse_args()
    args.servers = args.servers or ["objstore", "minio"][: 1 + bool(args.minio)]
    if not (0 < args.seconds <= 300 and args.light_rate > 0):
        parser.error("--seconds must be above 0 and at most 300, and --light-rate above 0")
    if "minio" in args.servers and not (args.minio and args.minio.is_file()):
        parser.error("--minio must be the path of the MinIO server")
    if "minio" in args.servers and args.tls and "cluster" in args.layout:
        parser.error(
            "MinIO's cluster runs without TLS: pass --layout directory or --servers objstore"
        )
    return args


def main() -> int:
    args = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stop the servers as on Ctrl-C.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if "cluster" in args.layout:
        isolate_network()
    if "hard-disk" in args.layout:
        isolate_mounts()
    products = [
        Product("MinIO", args.minio.absolute(), [])
        if name == "minio"
        else Product(name, args.objstore.absolute(), args.serve_options)
        for name in args.servers
    ]
    facts = f"{'TLS' if args.tls else 'HTTP'}, {machine()['cores']} cores, commit {commit()}, --seconds {args.seconds:g}"
    is_met = True
    with tempfile.TemporaryDirectory(prefix="overload-bench-", dir=args.directory) as folder:
        top = Path(folder).resolve()
        tls = make_certificates(top) if args.tls else None
        for layout in args.layout:
            shape = Shape(LAYOUTS[layout], 1, tls)
            (home := top / layout).mkdir()
            with contextlib.ExitStack() as stack:
                if layout == "hard-disk":
                    device = stack.enter_context(hard_disk(top / "disk.img"))
                    stack.enter_context(mounted(device, home, "ext4"))
                columns = {each.name: measure_store(each, shape, home, args) for each in products}
            is_met &= report(f"Layout: {layout} ({facts})", columns)
    return int(not is_met)


if __name__ == "__main__":
    sys.exit(main())
