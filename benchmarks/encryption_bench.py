"""PUT and GET of large objects with boto3, in each encryption mode and without encryption.

    python -m benchmarks.encryption_bench [--mib 64] [--rounds 9] [--directory DIR]

The modes take turns, and the table shows medians. `Ratio` is the rate relative to unencrypted objects. `CPU` is the time of the
server process for one request.
"""

from __future__ import annotations

import argparse
import os
import statistics
import tempfile
from collections import defaultdict
from pathlib import Path
from time import perf_counter
from typing import Any

from objstore.testing import S3Server

MIB = 2**20
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": os.urandom(32)}
MODES: dict[str, dict[str, Any]] = {
    "none": {},
    "SSE-S3": {"ServerSideEncryption": "AES256"},
    "SSE-KMS": {"ServerSideEncryption": "aws:kms"},
    "SSE-C": CUSTOMER,
}


def cpu_s(pid: int) -> float:
    """Return the CPU time of all threads of a process."""
    files = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9


def transfer(s3: Any, operation: str, mode: str, body: bytes) -> None:
    """Upload or download the object of a mode."""
    if operation == "PUT":
        s3.put_object(Bucket="bench", Key=mode, Body=body, **MODES[mode])
        return
    stream = s3.get_object(Bucket="bench", Key=mode, **(CUSTOMER if mode == "SSE-C" else {}))[
        "Body"
    ]
    if sum(map(len, stream.iter_chunks(MIB))) != len(body):
        raise SystemExit("a download was incomplete")


def main() -> None:
    """Measure, and print a table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=64)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--directory", help="where the store is created")
    args = parser.parse_args()
    body = os.urandom(MIB) * args.mib
    times: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)
    with (
        tempfile.TemporaryDirectory(dir=args.directory) as directory,
        S3Server(directory, buckets="bench") as server,
    ):
        s3 = server.client()
        for _ in range(args.rounds + 1):  # The first round warms up.
            for operation in ("PUT", "GET"):
                for mode in MODES:
                    started, cpu = perf_counter(), cpu_s(server.pid)
                    transfer(s3, operation, mode, body)
                    times[operation, mode].append(
                        (perf_counter() - started, cpu_s(server.pid) - cpu)
                    )
        status = Path(f"/proc/{server.pid}/status").read_text()
    medians = {
        case: [statistics.median(column) for column in zip(*rows[1:], strict=True)]
        for case, rows in times.items()
    }
    print("| Request | Encryption | MiB/s | Ratio | CPU, ms |\n|---|---|---|---|---|")
    for (operation, mode), (wall_s, used_s) in medians.items():
        ratio = medians[operation, "none"][0] / wall_s
        print(
            f"| {operation} | {mode} | {args.mib / wall_s:.0f} | {ratio:.2f} | {used_s * 1000:.0f} |"
        )
    print(f"Peak memory of the server: {int(status.partition('VmHWM:')[2].split()[0]) // 1024} MiB")


if __name__ == "__main__":
    main()
