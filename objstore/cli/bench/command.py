"""The command `objstore-node bench`. Slow imports are deferred, so that `--help` is fast."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from objstore.bench.units import parse_list
from objstore.cli.options import Parsed, RespondingPath, WatchedDirectory, duration, hidden_flag
from objstore.cli.output import show_progress
from objstore.config.quantities import parse_size
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.bench.results import Figures
    from objstore.bench.session import Plan

__all__ = ["bench"]

_CASES: Final = ("sdk", "put", "get", "range", "head", "list", "mixed", "delete", "multipart")
_CASES_DEFAULT: Final = "put,get,head,list,delete"
_CLIENTS_MAX: Final = 4_096
_PROCESSES_MAX: Final = 256
_DURATION_S_MAX: Final = 600.0
_EXIT_ERRORS: Final = 1

_HELP: Final = """Benchmark objstore or any other S3 endpoint.

Without --url, the command starts a temporary server with default settings. With --url, it uses a temporary
bucket, or a unique prefix in --bucket. It deletes its data afterwards, and verifies the body of every GET response.

\b
Cases (each client sends one request at a time on a keep-alive connection):
  sdk        a mix like an application's traffic    objects up to each size
  put        write new objects                      each size
  get        read whole objects                     each size
  range      read 64 KiB from inside an object      each size
  head       read object metadata                   smallest size
  list       list 1,000 of 10,000 keys              (see --keys)
  mixed      GET, HEAD, PUT, DELETE at 5:3:1:1      each size
  delete     delete objects                         smallest size
  multipart  complete uploads in 8 MiB parts        sizes of 5 MiB and more

Start with the sdk case. It sends GET, range GET, HEAD, HEAD of a missing key, PUT and DELETE at 4:1:2:1:1:1, with mixed
sizes, user metadata, escaped keys, the headers of the AWS SDKs, and CRC32 checksums in headers and trailers. The other
cases send minimal requests of one size, so their rates are an upper bound.

\b
Examples:
  objstore-node bench --case sdk --size 16KiB,1MiB
  objstore-node bench
  objstore-node bench --data /mnt/disk --case put,get --size 4KiB
  objstore-node bench --url https://s3.example.com --ca-file ca.pem

Reading the results: p50 with one client is the latency of an operation, and requests/s with many clients is the
server's throughput. MB/s counts only object data, in units of 1,000,000 bytes. Compare only runs with the same machine,
disk and load. The benchmark itself uses some CPU time, too; if it saturates a core, use --processes.

Exit code: 0 success; 1 some operations failed; 2 the benchmark could not run.
"""


def _case(text: str) -> str:
    if text not in _CASES:
        raise ValueError(f"is not a benchmark case; choose from {', '.join(_CASES)}")
    return text


def _size(text: str) -> int:
    from objstore.bench.bodies import BODY_BYTES_MAX  # noqa: PLC0415 - see the module docstring

    size = parse_size(text)
    if size > BODY_BYTES_MAX:
        raise ValueError("exceeds the maximum size of 1GiB, because bodies are held in memory")
    return size


def _clients(text: str) -> int:
    if not text.isdigit() or not 1 <= int(text) <= _CLIENTS_MAX:
        raise ValueError(f"is not a number of clients from 1 to {_CLIENTS_MAX:,}")
    return int(text)


_OPTIONS: Final = (
    click.Option(
        ["--url", "endpoint"],
        metavar="URL",
        help="S3 endpoint to benchmark, such as http://127.0.0.1:9000.  [default: a temporary server]",
    ),
    click.Option(
        ["--access-key"],
        envvar=["OBJSTORE_ROOT_ACCESS_KEY", "AWS_ACCESS_KEY_ID"],
        show_envvar=True,
        help="Access key for --url.",
    ),
    click.Option(
        ["--secret-key"],
        envvar=["OBJSTORE_ROOT_SECRET_KEY", "AWS_SECRET_ACCESS_KEY"],
        show_envvar=True,
        help="Secret key for --url. Prefer the environment variable, which other local users cannot read.",
    ),
    click.Option(
        ["--region"],
        envvar=["OBJSTORE_REGION", "AWS_REGION", "AWS_DEFAULT_REGION"],
        default="us-east-1",
        show_default=True,
        show_envvar=True,
        help="Region for request signatures.",
    ),
    click.Option(
        ["--bucket"],
        metavar="NAME",
        help="Bucket to use. If it does not exist, it is created and deleted afterwards.  [default: a temporary bucket]",
    ),
    click.Option(
        ["--case", "cases"],
        type=Parsed("NAME,...", lambda text: parse_list(text, _case)),
        default=_CASES_DEFAULT,
        show_default=True,
        help="Benchmark cases to run.",
    ),
    click.Option(
        ["--size", "sizes"],
        type=Parsed("SIZE,...", lambda text: parse_list(text, _size)),
        default="4KiB,1MiB,64MiB",
        show_default=True,
        help="Object sizes.",
    ),
    click.Option(
        ["--concurrency", "concurrencies"],
        type=Parsed("COUNT,...", lambda text: parse_list(text, _clients)),
        default="1,16,64",
        show_default=True,
        help="Numbers of concurrent clients.",
    ),
    click.Option(
        ["--duration", "duration_s"],
        type=duration(0.001, _DURATION_S_MAX),
        default="5s",
        show_default=True,
        help="Duration of each measurement. A write measurement also stops after 4 GiB.",
    ),
    click.Option(
        ["--requests", "requests_max"],
        type=click.IntRange(min=1),
        metavar="COUNT",
        help="Stop each measurement early after this many operations.",
    ),
    click.Option(
        ["--keys", "keys_count"],
        type=click.IntRange(min=1),
        metavar="COUNT",
        help="Number of objects to read or list.  [default: 4 to 1,000 by size; 10,000 for list]",
    ),
    click.Option(
        ["--json", "json_file"],
        type=click.File("w", lazy=True),
        is_flag=False,
        flag_value="-",
        metavar="[FILE]",
        help="Write one JSON line per measurement, with machine details, to standard output or to FILE.",
    ),
    click.Option(
        ["--processes"],
        type=click.IntRange(1, _PROCESSES_MAX),
        default=1,
        show_default=True,
        metavar="COUNT",
        help="Number of load generator processes.",
    ),
    click.Option(
        ["--data"],
        type=WatchedDirectory(path_type=Path, exists=True, file_okay=False),
        metavar="DIR",
        help="Parent directory for the temporary server's data.  [default: the system's temporary directory]",
    ),
    click.Option(
        ["--ca-file"],
        type=RespondingPath(path_type=Path, exists=True, dir_okay=False),
        envvar="AWS_CA_BUNDLE",
        show_envvar=True,
        metavar="FILE",
        help="CA certificate for verifying an HTTPS endpoint.",
    ),
    click.Option(
        ["--unsigned-payload"],
        is_flag=True,
        help="Do not sign request bodies (UNSIGNED-PAYLOAD), as SDKs do over HTTPS.",
    ),
    click.Option(
        ["--keep-objects", "keep"],
        is_flag=True,
        help="Keep the objects and the temporary server's data.",
    ),
)


def _bench(**options: Any) -> int:
    try:
        return _run(options)
    except StartupError as error:
        step = f"\nNext step: {error.next_step}" if error.next_step else ""
        click.echo(f"objstore-node bench: {error.causes[0]}{step}", err=True)
        return 2


def _run(options: dict[str, Any]) -> int:
    from objstore.bench.local_server import own_server  # noqa: PLC0415

    if options["endpoint"]:
        return _measure(options, None)
    with own_server(options["data"], keep=options["keep"]) as server:
        own = {
            "endpoint": server.endpoint,
            "access_key": server.access_key,
            "secret_key": server.secret_key,
            "region": "us-east-1",
            "ca_file": None,
        }
        return _measure(options | own, server.data)


def _measure(options: dict[str, Any], data: Path | None) -> int:
    from objstore.bench.session import run_plan  # noqa: PLC0415
    from objstore.cli.bench.screen import Terminal, heading  # noqa: PLC0415
    from objstore.server.process.event_loop import new_event_loop  # noqa: PLC0415

    plan = _plan(options)
    out = sys.stderr if _is_standard_output(options["json_file"]) else sys.stdout
    screen = Terminal(options["json_file"], plan, data=data)
    click.echo(heading(plan, data=data), file=out)
    try:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(run_plan(plan, screen))
    finally:
        show_progress()
        _show(screen.rows, out)
    if plan.keeps:
        kept = data or f"{plan.bucket or 'the bucket'}, prefix objstore-bench/{plan.run_id}/"
        click.echo(f"Kept: {kept}", file=out)
    return _EXIT_ERRORS if any(row.errors for row in screen.rows) else 0


def _show(rows: list[Figures], out: Any) -> None:
    from objstore.cli.bench.report import error_lines, table  # noqa: PLC0415

    if not rows:
        return
    click.echo(table(rows), file=out)
    if errors := error_lines(rows):
        click.echo("\nErrors:\n" + "\n".join(errors), file=out)


def _plan(options: dict[str, Any]) -> Plan:
    import secrets  # noqa: PLC0415

    from objstore.bench.session import Plan, measurements  # noqa: PLC0415

    plan = Plan(
        target=_target(options),
        cases=options["cases"],
        sizes=options["sizes"],
        concurrencies=options["concurrencies"],
        duration_s=options["duration_s"],
        run_id=secrets.token_hex(4),
        requests_max=options["requests_max"],
        bucket=options["bucket"],
        processes=options["processes"],
        keys_count=options["keys_count"],
        keeps=options["keep"],
        is_signed=not options["unsigned_payload"],
    )
    if next(measurements(plan), None) is None:
        raise click.UsageError("nothing to measure: multipart needs a --size of 5MiB or more")
    return plan


def _target(options: dict[str, Any]) -> Any:
    from objstore.bench.signer import Credentials  # noqa: PLC0415
    from objstore.bench.target import Target, parse_endpoint  # noqa: PLC0415
    from objstore.config.settings import Secret  # noqa: PLC0415

    access_key = options["access_key"]
    secret_key = options["secret_key"]
    if not access_key or not secret_key:
        raise StartupError(
            f"{options['endpoint']} requires credentials, but none were given",
            next_step="set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass --access-key and --secret-key",
        )
    host, port, is_tls = parse_endpoint(options["endpoint"])
    is_from_aws = os.environ.get("AWS_ACCESS_KEY_ID") == access_key
    token = os.environ.get("AWS_SESSION_TOKEN", "") if is_from_aws else ""
    credentials = Credentials(access_key, Secret(secret_key), options["region"], token)
    return Target(host, port, is_tls, credentials, options["ca_file"])


def _is_standard_output(file: Any) -> bool:
    return file is not None and file.name in {"-", "<stdout>"}


bench: Final = click.Command(
    "bench",
    callback=_bench,
    params=list(_OPTIONS),
    help=_HELP,
    short_help="Benchmark objstore or any other S3 endpoint.",
)
hidden_flag(bench, "--url", "--endpoint")
hidden_flag(bench, "--keep-objects", "--keep")
