"""Memory of a server with four directories under steady churn, over a long run.

Clients overwrite, read, list and delete a fixed set of hashed keys at a fixed rate, so the store stops growing after a few
minutes. Memory that still rises after that is a leak, or a cache without a limit.

    python -m benchmarks.churn_bench --minutes 90
"""

from __future__ import annotations

import argparse
import hashlib
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from random import Random
from statistics import linear_regression
from typing import Any, Final

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from objstore.bench.local_server import free_port
from objstore.model.limits import KIB, MIB
from tests.kit.waiting import wait_until

BUCKET: Final = "churn"
KEYS: Final = ("churnroot", "a-secret-for-the-churn")
SIZES: Final = {4 * KIB: 50, 64 * KIB: 25, 300 * KIB: 15, MIB: 8, 9 * MIB: 2}
"""The share of the uploads that has each size, in percent: inline objects, copies, and one or several coded blocks."""
OPERATIONS: Final = {"put": 45, "get": 35, "delete": 18, "list": 2}
PERIOD_MINUTES: Final = 10


def anonymous_mib(pid: int) -> float:
    """Return the memory of a process and its descendants that is not backed by a file."""
    status = dict(line.split(":") for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    lists = [file.read_text() for file in Path(f"/proc/{pid}/task").glob("*/children")]
    children = map(int, " ".join(lists).split())
    return int(status["RssAnon"].split()[0]) / KIB + sum(map(anonymous_mib, children))


def send(s3: Any, random: Random, keys_count: int, body: bytes) -> None:
    key = hashlib.sha1(b"%d" % random.randrange(keys_count), usedforsecurity=False).hexdigest()
    (operation,) = random.choices([*OPERATIONS], [*OPERATIONS.values()])
    if operation == "put":
        (size,) = random.choices([*SIZES], [*SIZES.values()])
        s3.put_object(Bucket=BUCKET, Key=key, Body=body[: random.randint(size // 2, size)])
    elif operation == "get":
        with suppress(s3.exceptions.NoSuchKey):
            s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()
    elif operation == "delete":
        s3.delete_object(Bucket=BUCKET, Key=key)
    else:
        s3.list_objects_v2(Bucket=BUCKET, StartAfter=key, MaxKeys=100)


def churn(s3: Any, seed: int, options: argparse.Namespace, counts: Counter[str]) -> None:
    """Send one client's share of the requests, at random intervals, until the process ends."""
    random, body, due_s = Random(seed), os.urandom(max(SIZES)), time.monotonic()
    while True:
        due_s += random.expovariate(options.rate / options.clients)
        time.sleep(max(0.0, due_s - time.monotonic()))
        try:
            send(s3, random, options.keys, body)
            counts["requests"] += 1
        except (BotoCoreError, ClientError):
            counts["failed"] += 1


def measure(server: subprocess.Popen[bytes], url: str, options: argparse.Namespace) -> None:
    config = Config(retries={"total_max_attempts": 1}, max_pool_connections=options.clients)
    s3 = boto3.Session(*KEYS, region_name="us-east-1").client("s3", endpoint_url=url, config=config)

    def has_bucket() -> bool:
        with suppress(BotoCoreError, ClientError):
            return bool(s3.create_bucket(Bucket=BUCKET))
        return False

    wait_until(has_bucket, "the server")
    counts: Counter[str] = Counter()
    for seed in range(options.clients):
        threading.Thread(target=churn, args=(s3, seed, options, counts), daemon=True).start()
    print("minute  requests  failed  memory, MiB  MiB per minute", flush=True)
    for minute in range(PERIOD_MINUTES, options.minutes + 1, PERIOD_MINUTES):
        samples = []
        for _ in range(PERIOD_MINUTES):
            time.sleep(60)
            samples.append(anonymous_mib(server.pid))
        slope = linear_regression(range(PERIOD_MINUTES), samples).slope
        totals = f"{minute:6}  {counts['requests']:8}  {counts['failed']:6}"
        print(f"{totals}  {samples[-1]:11.0f}  {slope:14.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=90)
    parser.add_argument("--rate", type=float, default=40, help="requests per second")
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--keys", type=int, default=3000)
    options = parser.parse_args()
    address = f"127.0.0.1:{free_port()}"
    keys = {"OBJSTORE_ROOT_ACCESS_KEY": KEYS[0], "OBJSTORE_ROOT_SECRET_KEY": KEYS[1]}
    with tempfile.TemporaryDirectory() as folder:
        command = [str(Path(sys.executable).with_name("objstore-node")), "serve"]
        command += [f"{folder}/{number}" for number in range(4)]
        # With the default of one day, the trash would fill the disk.
        command += ["--address", address, "--console-address", "", "--trash-retention-s", "60"]
        with subprocess.Popen(command, env=os.environ | keys, stdout=subprocess.DEVNULL) as server:
            try:
                measure(server, f"http://{address}", options)
            finally:
                server.terminate()


if __name__ == "__main__":
    main()
