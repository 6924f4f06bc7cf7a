"""The load of sdk_bench.py: its cases, their requests, and the client programs that send them.

The programs in sdk_clients/ only translate requests into SDK calls, so every SDK sends the same load. A program reads one job per
line of standard input, as JSON: `endpoint`, `bucket`, `concurrency`, `pool` (the file that all bodies are cut from) and
`requests`. It responds with a line that has `seconds` and `latencies_s`. It exits at the first failed request or wrong byte.
"""

from __future__ import annotations

import contextlib
import json
import os
import random
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from objstore.bench.units import render_size
from objstore.config.quantities import parse_size
from objstore.model.limits import KIB, MIB
from objstore.testing.endpoint import TlsFiles
from tools import client_programs

ACCESS_KEY, SECRET_KEY, BUCKET = "sdk-bench", os.urandom(16).hex(), "sdk-bench"
SOURCES = Path(__file__).resolve().with_name("sdk_clients")
POOL_BYTES = 100 * MIB
SIZE_MAX = 64 * MIB
RANGE_BYTES = 64 * KIB
POLL_S = 0.5
TITLES = {
    "put": "PUT {}",
    "get": "GET {}",
    "head": "HEAD {}",
    "range": "Range GET in {}",
    "miss": "HEAD of a missing key",
    "delete": "DELETE",
    "mixed": "80% GET, 20% PUT, {}",
}
FILE_TYPES = (
    ("logs/region=eu-{}/part-{}.json", "application/json"),
    ("photos/album {}/IMG {} (copy).jpg", "image/jpeg"),
    ("users/{}@example.com/résumé+{}.pdf", "application/pdf"),
    ("blobs/{}/{}", "application/octet-stream"),
)
RANDOM = random.Random(0)


class Case(NamedTuple):
    operation: str
    size: int
    """The mean object size in bytes."""

    @property
    def title(self) -> str:
        size = render_size(self.size)
        number = size.rstrip("KMiB")
        return TITLES[self.operation].format(f"{number} {size.removeprefix(number)}")

    @property
    def count(self) -> int:
        """The number of requests in one round."""
        return 800 if self.size < 64 * KIB else 160 if self.size < MIB else 128 * MIB // self.size

    @property
    def concurrency(self) -> int:
        return 16 if self.size < MIB else 4


def parse_case(text: str) -> Case:
    operation, _, size = text.partition("-")
    case = Case(operation, parse_size(size or "8KiB"))
    if operation not in TITLES or not KIB <= case.size <= SIZE_MAX:
        raise ValueError(f"{text!r} is not one of {', '.join(TITLES)} with a size of 1KiB to 64MiB")
    return case


class Request(NamedTuple):
    operation: str
    key: str
    offset: int
    length: int
    """The body to send or to expect is `length` bytes of the pool, from `offset`."""
    content_type: str
    metadata: dict[str, str]
    range: str = ""


def uploads(size: int, count: int) -> list[Request]:
    """Return PUT requests for new keys, with sizes spread evenly from 50% to 150% of `size`."""
    requests = []
    for number in range(count):
        pattern, content_type = RANDOM.choice(FILE_TYPES)
        key = pattern.format(RANDOM.randrange(8), RANDOM.randbytes(8).hex())
        length = size // 2 + size * (2 * number + 1) // (2 * count)
        names = RANDOM.sample(("author", "build", "source"), RANDOM.randint(1, 3))
        metadata = {name: RANDOM.randbytes(RANDOM.randint(2, 16)).hex() for name in names}
        offset = RANDOM.randrange(POOL_BYTES - length)
        requests.append(Request("put", key, offset, length, content_type, metadata))
    return RANDOM.sample(requests, count)


def reads(operation: str, objects: list[Request]) -> list[Request]:
    """Return one request for each uploaded object, in a new order."""
    shuffled = RANDOM.sample(objects, len(objects))
    if operation == "range":
        return [range_read(upload) for upload in shuffled]
    if operation == "mixed":
        writes = uploads(
            sum(upload.length for upload in objects) // len(objects), len(objects) // 4
        )
        return RANDOM.sample(reads("get", objects) + writes, len(objects) + len(writes))
    return [upload._replace(operation=operation) for upload in shuffled]


def range_read(upload: Request) -> Request:
    length = min(RANGE_BYTES, upload.length // 2)
    start = RANDOM.randrange(upload.length - length)
    header = f"bytes={start}-{start + length - 1}"
    return upload._replace(
        operation="get", offset=upload.offset + start, length=length, range=header
    )


class Sdk(NamedTuple):
    title: str
    install: Callable[[], list[str]]
    """Builds the client program if necessary, and returns its command line."""
    cases: str
    scale: float = 1.0
    """Slow SDKs send fewer requests."""
    concurrency_max: int = 16


def install_go(sdk: str) -> list[str]:
    folder = SOURCES.parents[1] / "build" / "sdk-bench"
    client_programs.build_go(SOURCES, folder)
    return [str(folder / "client"), sdk]


def install_javascript() -> list[str]:
    client_programs.build("javascript", client_programs.build_javascript)
    return ["node", str(SOURCES / "client.cjs")]


SDKS = {
    "aws-go": Sdk(
        "AWS Go",
        lambda: install_go("aws"),
        "put-8KiB,get-8KiB,head-8KiB,mixed-8KiB,delete,put-300KiB,get-300KiB,range-300KiB,put-8MiB,get-8MiB",
    ),
    "minio-go": Sdk("MinIO Go", lambda: install_go("minio"), "put-8KiB,get-8KiB,miss,put-8MiB"),
    "boto3": Sdk(
        "boto3",
        lambda: [sys.executable, str(SOURCES / "client.py")],
        "put-8KiB,get-8KiB,miss,put-300KiB,get-300KiB",
        scale=0.4,
        concurrency_max=10,  # The default size of its connection pool.
    ),
    "javascript": Sdk(
        "JavaScript",
        install_javascript,
        "put-8KiB,get-8KiB,miss,put-300KiB,get-300KiB",
        scale=0.5,
    ),
}


class Client(NamedTuple):
    """A running client program. It keeps its connections between jobs, as an application does."""

    sdk: Sdk
    process: subprocess.Popen
    pool: Path

    def run(
        self, endpoint: str, requests: list[Request], concurrency: int, poll: Callable[[], None]
    ) -> dict:
        """Send the requests and return the program's result. Calls `poll` regularly while it waits."""
        job = {
            "endpoint": endpoint,
            "bucket": BUCKET,
            "concurrency": min(concurrency, self.sdk.concurrency_max),
            "pool": str(self.pool),
            "requests": [request._asdict() for request in requests],
        }
        print(json.dumps(job), file=self.process.stdin, flush=True)
        while not select.select([self.process.stdout], [], [], POLL_S)[0]:
            poll()
        line = self.process.stdout.readline()
        if not line:
            raise SystemExit(f"{self.sdk.title} failed with the server at {endpoint}")
        return json.loads(line)


@contextlib.contextmanager
def start_client(sdk: Sdk, command: list[str], top: Path, tls: TlsFiles | None) -> Iterator[Client]:
    """Run a client program without the user's AWS and proxy settings."""
    pool = top / "pool"
    if not pool.exists():
        with pool.open("wb") as file:
            file.write(os.urandom(POOL_BYTES))
            os.fsync(file)  # Otherwise the kernel writes it back during a measurement.
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(top),
        "NODE_PATH": str(client_programs.CACHE / "javascript" / "node_modules"),
        "NODE_NO_WARNINGS": "1",
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    if tls:
        names = ("AWS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE")
        environment |= dict.fromkeys(names, str(tls.authority))
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=environment, text=True, **pipes) as process:
        try:
            yield Client(sdk, process, pool)
        finally:
            process.kill()
