"""objstore beside MinIO under real SDKs: request rate, server CPU time, latency and memory. Linux only.

    python -m benchmarks.sdk_bench --minio PATH                       one directory over HTTP
    python -m benchmarks.sdk_bench --minio PATH --tls --drives 4      four directories over TLS
    python -m benchmarks.sdk_bench --minio PATH --nodes 3             two clusters; needs root, `ip` and `etcd`
    python -m benchmarks.sdk_bench --baseline OLD/.venv/bin/objstore-node --sdk boto3 --case put-8KiB,get-8KiB
    python -m benchmarks.sdk_bench --sdk aws-go -- --workers 8        options after -- go to `objstore-node serve`

All servers run on loopback at the same time and take turns in each case. The output is a Markdown table for docs/performance.md,
which also describes the load. The first run downloads the SDKs, and needs `go` and `npm`.
"""

from __future__ import annotations

import argparse
import contextlib
import signal
import statistics
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

from benchmarks.sdk_load import (
    SDKS,
    Case,
    Client,
    Request,
    parse_case,
    reads,
    start_client,
    uploads,
)
from benchmarks.sdk_servers import (
    Sample,
    Server,
    Shape,
    isolate_network,
    start_minio,
    start_objstore,
)
from objstore.bench.machine import commit, file_system, machine
from objstore.bench.results import percentile
from objstore.bench.units import parse_list
from tests.kit.clients.certificates import make_certificates

WARM_UP = Case("put", 1024)
Results = dict[tuple[str, Case], dict[str, list[Sample]]]
"""The samples of all rounds, by SDK and case, then by server name."""


def requests_for(
    case: Case, client: Client, servers: list[Server], unread: dict[int, list[Request]], count: int
) -> list[Request]:
    """Return the requests of one round. No object is read twice, so a read case uses up the uploads in `unread`."""
    if case.operation == "put":
        unread[case.size] = uploads(case.size, count)
        return unread[case.size]
    if case.operation == "miss":
        return reads("miss", uploads(case.size, count))
    objects = unread.pop(case.size, None)
    if objects is None:
        objects = uploads(case.size, count)
        for server in servers:
            server.measure(client, objects, case.concurrency)
    return reads(case.operation, objects)


def run_sdk(
    client: Client, servers: list[Server], args: argparse.Namespace
) -> Iterator[tuple[Case, str, Sample]]:
    """Run all rounds of one SDK, and yield each sample with its case and server name."""
    objects = uploads(WARM_UP.size, 100)
    for server in servers:
        server.measure(client, objects, WARM_UP.concurrency)
        server.measure(client, reads("get", objects), WARM_UP.concurrency)
    for number in range(args.rounds):
        print(f"{client.sdk.title}: round {number + 1} of {args.rounds}", file=sys.stderr)
        unread: dict[int, list[Request]] = {}
        order = servers[::-1] if number % 2 else servers
        for case in args.case or parse_list(client.sdk.cases, parse_case):
            count = max(case.concurrency, round(case.count * client.sdk.scale * args.scale))
            requests = requests_for(case, client, order, unread, count)
            for server in order:
                yield case, server.name, server.measure(client, requests, case.concurrency)


def rounded(value: float) -> str:
    """Format a measurement with two significant digits, because further ones are noise."""
    return f"{float(f'{value:.2g}'):,g}"


def row(title: str, case: Case, by_server: list[list[Sample]]) -> list[str]:
    """Return a table row. The first server is the one that the ratios refer to."""

    def medians(field: str, show: Callable[[float], str] = rounded) -> str:
        values = (statistics.median(getattr(one, field) for one in each) for each in by_server)
        return " / ".join(show(value) for value in values)

    ratios = [
        statistics.median(a.rate / b.rate for a, b in zip(by_server[0], other, strict=True))
        for other in by_server[1:]
    ]
    latencies = (sorted(s for one in each for s in one.latencies_s) for each in by_server)
    return [
        title,
        case.title,
        " / ".join(f"**{r:.1f}**" if round(r, 1) < 1 else f"{r:.1f}" for r in ratios),
        medians("rate"),
        medians("cpu_us"),
        medians("busiest_share", "{:.0%}".format),
        " / ".join(rounded(percentile(each, 99) * 1000) for each in latencies),
    ]


def report(results: Results, servers: list[Server], args: argparse.Namespace) -> None:
    facts = machine()
    names = " / ".join(server.name for server in servers)
    options = f" with `{' '.join(args.serve_options)}`" if args.serve_options else ""
    print(
        f"Cells show {names}. objstore ran{options} at commit {commit()}, on {facts['cores']} cores and "
        f"{file_system(args.directory)}. Nodes: {args.nodes}. Directories: {args.drives}. "
        f"Transport: {'TLS' if args.tls else 'HTTP'}. "
        f"Rounds: {args.rounds}.\n"
    )
    print(
        "| SDK | Request | Rate ratio | Requests/s | CPU time per request, µs | Busiest thread | p99, ms |\n"
        "|---|---|---|---|---|---|---|"
    )
    for (title, case), samples in results.items():
        cells = row(title, case, [samples[server.name] for server in servers])
        print(f"| {' | '.join(cells)} |")
    memory = " / ".join(rounded(server.peak_mib) for server in servers)
    print(f"\nPeak memory under load: {memory} MiB.")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--minio", type=Path, help="the MinIO server (conda-forge package minio-server)")
    add("--baseline", type=Path, help="another objstore-node executable, run with its defaults")
    add("--sdk", default=",".join(SDKS), help="default: %(default)s")
    add(
        "--case",
        help="put, get, head, range, miss, mixed or delete, with a mean size: put-8KiB,get-1MiB",
    )
    add("--tls", action="store_true")
    add("--drives", type=int, default=1, help="data directories of each node")
    add("--nodes", type=int, default=1, help="nodes of each store; the client uses the first")
    add("--rounds", type=int, default=3)
    add("--scale", type=float, default=1.0, help="factor for the number of requests")
    add("--directory", type=Path, default=tempfile.gettempdir(), help="where the data is stored")
    add("serve_options", nargs="*", metavar="SERVE-OPTION")
    args = parser.parse_args()
    if args.nodes > 1 and args.tls:
        parser.error("--nodes cannot be combined with --tls")
    try:
        args.sdk = [SDKS[name] for name in parse_list(args.sdk, str)]
        args.case = args.case and parse_list(args.case, parse_case)
    except KeyError as error:
        parser.error(f"{error} is not an SDK; choose from {', '.join(SDKS)}")
    except ValueError as error:
        parser.error(str(error))
    return args


def main() -> None:
    args = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stop the servers as on Ctrl-C.
    commands = {sdk: sdk.install() for sdk in args.sdk}
    if args.nodes > 1:
        isolate_network()
    own = Path(sys.executable).with_name("objstore-node")
    starters = {
        "objstore": (start_objstore, own, args.serve_options),
        "MinIO": (start_minio, args.minio, []),
        "baseline": (start_objstore, args.baseline, []),
    }
    results: Results = defaultdict(lambda: defaultdict(list))
    with contextlib.ExitStack() as stack:
        temporary = tempfile.TemporaryDirectory(prefix="sdk-bench-", dir=args.directory)
        top = Path(stack.enter_context(temporary)).resolve()
        tls = make_certificates(top) if args.tls else None
        shape = Shape(args.nodes, args.drives, tls)
        servers = [
            stack.enter_context(start(program.absolute(), top / name, shape, options))
            for name, (start, program, options) in starters.items()
            if program
        ]
        for sdk, command in commands.items():
            with start_client(sdk, command, top, tls) as client:
                for case, name, sample in run_sdk(client, servers, args):
                    results[sdk.title, case][name].append(sample)
        report(results, servers, args)


if __name__ == "__main__":
    main()
