"""Compression beside MinIO with all types enabled: space, transfer rates, and the cost for incompressible data.

    python -m benchmarks.compression_bench [--minio PROGRAM] [--sdk aws-go] [--sizes 16KiB,1MiB,8MiB] [--rounds 7]

Text is the Python source of the standard library and of this repository. JSON is botocore's service models. The access log and
the SQL dump are generated. The servers take turns, and the client verifies every byte. Ratios are medians over the rounds.
Space is the allocated blocks of files and directories, apart from bounded ones: SQLite's WAL, its reserve and `.minio.sys`.
"""

from __future__ import annotations

import argparse
import gzip
import itertools
import json
import shutil
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random
from statistics import median

import botocore

from benchmarks.sdk_load import SDKS, Client, Request, start_client
from benchmarks.sdk_servers import (
    MINIO_ENVIRONMENT,
    Sample,
    Server,
    Shape,
    minio_commands,
    running,
    start_objstore,
)
from objstore.bench.local_server import free_port
from objstore.config.quantities import parse_size
from objstore.model.limits import KIB, MIB

KIND_BYTES = 16 * MIB
ROUND_BYTES = 64 * MIB
ROUND_OBJECTS_MAX = 500
RANGES, RANGE_BYTES = 300, 4 * KIB
CONCURRENCY = 4
ALL_TYPES = {
    "MINIO_COMPRESSION_ENABLE": "on",
    "MINIO_COMPRESSION_EXTENSIONS": "*",
    "MINIO_COMPRESSION_MIME_TYPES": "*",
}
RANDOM = Random(0)
KEYS = itertools.count()


def text() -> Iterator[bytes]:
    for folder in (Path(sysconfig.get_path("stdlib")), Path(__file__).parents[1] / "objstore"):
        yield from (file.read_bytes() for file in sorted(folder.rglob("*.py")))


def models() -> Iterator[bytes]:
    for file in sorted(Path(botocore.__file__).with_name("data").rglob("service-2.json*")):
        yield gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()


def logs() -> Iterator[bytes]:
    clients = [".".join(map(str, RANDOM.randbytes(4))) for _ in range(300)]
    for number in itertools.count():
        at = f"31/Jan/2026:{number // 36_000:02}:{number // 600 % 60:02}:{number // 10 % 60:02} +0000"
        path = f"/{RANDOM.choice(['users', 'orders', 'items', 'static/img'])}/{int(RANDOM.paretovariate(0.4))}"
        result = f"{RANDOM.choice([200] * 8 + [304, 404])} {RANDOM.randrange(20_000)}"
        agent = RANDOM.choice(
            ["Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0", "curl/8.5.0"]
        )
        yield f'{RANDOM.choice(clients)} - - [{at}] "GET {path} HTTP/1.1" {result} "-" "{agent}"\n'.encode()


def dump() -> Iterator[bytes]:
    words = [word for word in json.__doc__.split() if word.isalpha()]
    for number in itertools.count():
        day = f"2026-{RANDOM.randint(1, 12):02}-{RANDOM.randint(1, 28):02}"
        state, note = (
            RANDOM.choice(["open", "paid", "shipped"]),
            " ".join(RANDOM.choices(words, k=RANDOM.randrange(8))),
        )
        row = number, RANDOM.randrange(50_000), day, state, RANDOM.randrange(10**5) / 100, note
        yield f"INSERT INTO public.orders VALUES {row};\n".encode()


def noise() -> Iterator[bytes]:
    yield RANDOM.randbytes(KIND_BYTES)


KINDS: dict[str, Callable[[], Iterator[bytes]]] = {
    "text": text,
    "logs": logs,
    "JSON": models,
    "SQL dump": dump,
    "random": noise,
}


def write_pool(path: Path) -> None:
    """Write `KIND_BYTES` of each kind."""
    with path.open("wb") as file:
        for make in KINDS.values():
            data, pieces = bytearray(), make()
            while len(data) < KIND_BYTES:
                data += next(pieces)
            file.write(data[:KIND_BYTES])


def uploads(kind: str, size: int) -> list[Request]:
    """Return one round of PUT requests, with 50% to 150% of `size`."""
    count, first = min(ROUND_BYTES // size, ROUND_OBJECTS_MAX), list(KINDS).index(kind) * KIND_BYTES
    lengths = [size // 2 + size * (2 * number + 1) // (2 * count) for number in range(count)]
    return [
        Request(
            "put",
            f"{next(KEYS)}.dat",
            first + RANDOM.randrange(KIND_BYTES - length),
            length,
            "text/plain",
            {},
        )
        for length in lengths
    ]


def range_read(upload: Request) -> Request:
    start = RANDOM.randrange(upload.length - RANGE_BYTES + 1)
    header = f"bytes={start}-{start + RANGE_BYTES - 1}"
    return upload._replace(
        operation="get", offset=upload.offset + start, length=RANGE_BYTES, range=header
    )


def space(home: Path) -> int:
    paths = (
        one
        for one in home.glob("node*/**/*")
        if not one.name.endswith(("-wal", "-room")) and ".minio.sys" not in one.parts
    )
    return sum(one.stat().st_blocks * 512 for one in paths)


def compare(
    client: Client, pair: list[Server], kind: str, size: int, rounds: int
) -> list[list[list[Sample]]]:
    """Return, for PUT, GET and ranges, the samples of both servers in each round."""
    found: list[list[list[Sample]]] = [[], [], []]
    for number in range(rounds):
        puts, order = uploads(kind, size), -1 if number % 2 else 1
        gets = [one._replace(operation="get") for one in puts]
        ranges = [range_read(one) for one in RANDOM.choices(puts, k=RANGES)]
        for samples, requests in zip(found, (puts, gets, ranges), strict=True):
            samples.append(
                [server.measure(client, requests, CONCURRENCY) for server in pair[::order]][::order]
            )
    return found


def main() -> None:
    """Measure, and print a table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "--minio", default=shutil.which("minio"), required=not shutil.which("minio")
    )
    parser.add_argument("--sdk", choices=SDKS, default="aws-go")
    parser.add_argument(
        "--sizes", default="16KiB,1MiB,8MiB", help="mean object sizes, from 8KiB to 10MiB"
    )
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=list(KINDS))
    parser.add_argument("--rounds", type=int, default=7, help="random data gets four times as many")
    parser.add_argument("--drives", type=int, default=1)
    parser.add_argument("--directory", help="where the stores are created")
    args = parser.parse_args()
    sdk, shape, program = (
        SDKS[args.sdk],
        Shape(1, args.drives, None),
        Path(sys.executable).with_name("objstore-node"),
    )
    with ExitStack() as stack:
        top, port = (
            Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.directory))),
            free_port(),
        )
        write_pool(top / "pool")
        client = stack.enter_context(start_client(sdk, sdk.install(), top, None))
        commands = minio_commands(Path(args.minio), top / "minio", shape, [], [port])
        minio = stack.enter_context(
            running(commands, MINIO_ENVIRONMENT | ALL_TYPES, top / "minio", port, None)
        )
        on, off = (
            stack.enter_context(
                start_objstore(program, top / mode, shape, [f"--compression={mode}"])
            )
            for mode in ("on", "off")
        )
        print(
            "Space and rates are ratios to MinIO. For random data, they are space and CPU time as ratios to compression off."
        )
        print(
            "| Data | Object size | Stored per byte | Space | PUT | GET | 4 KiB range |\n|---|---|---|---|---|---|---|"
        )
        totals = [0, 0]
        for size, kind in itertools.product(args.sizes.split(","), args.kinds):
            pair, figure, rounds = (
                ([on, off], "cpu_us", 4 * args.rounds)
                if kind == "random"
                else ([on, minio], "rate", args.rounds)
            )
            before = [space(top / server.name) for server in pair]
            found = compare(client, pair, kind, parse_size(size), rounds)
            ours, theirs = (
                space(top / server.name) - used for server, used in zip(pair, before, strict=True)
            )
            sent = rounds * sum(one.length for one in uploads(kind, parse_size(size)))
            ratios = [
                median(getattr(a, figure) / getattr(b, figure) for a, b in samples)
                for samples in found
            ]
            cells = [f"{ratio:.2f}" for ratio in (ours / sent, ours / theirs, *ratios)]
            print(f"| {kind} | {size} | {' | '.join(cells)} |", flush=True)
            totals = totals if kind == "random" else [totals[0] + ours, totals[1] + theirs]
        print(f"All compressible data: {totals[0] / max(1, totals[1]):.3f} of MinIO's space.")


if __name__ == "__main__":
    main()
