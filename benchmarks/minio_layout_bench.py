"""MinIO's default erasure code on each layout that the manual compares: its space, and the losses that its data survives.

    python -m benchmarks.minio_layout_bench --minio PATH [--layout 1x4,4x4]

The code and the number of nodes follow from the shard files of one object. The script then removes as many of those drives as the
code has parity shards, and tries a GET and a PUT. `objstore-node capacity` gives objstore's figures. Needs root and `ip`.
"""

from __future__ import annotations

import argparse
import os
import tempfile
from collections import Counter
from collections.abc import Callable
from itertools import accumulate
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

from benchmarks.hard_disk_bench import layouts
from benchmarks.sdk_load import ACCESS_KEY, BUCKET, SECRET_KEY
from benchmarks.sdk_servers import Shape, isolate_network, start_minio
from objstore.model.limits import MIB

LAYOUTS = "1x4,1x8,1x12,3x4,4x1,4x4,5x4"
KEY = "object"


def outcome(request: Callable[[], object]) -> str:
    try:
        return "works" if request() else "wrong result"
    except ClientError as error:
        return error.response["Error"]["Code"]


def measure(minio: Path, home: Path, shape: Shape) -> list[object]:
    """Return the cells of one row."""
    body = os.urandom(8 * MIB)
    with start_minio(minio, home, shape, []) as server:
        s3 = boto3.client(
            "s3",
            endpoint_url=server.endpoint,
            region_name="us-east-1",
            aws_access_key_id=ACCESS_KEY,
            aws_secret_access_key=SECRET_KEY,
            config=Config(retries={"total_max_attempts": 1}),
        )
        s3.put_object(Bucket=BUCKET, Key=KEY, Body=body)
        shards = [
            (node, drive, part.stat().st_size)
            for node in range(shape.nodes)
            for drive in shape.directories(home, node)
            for part in drive.glob(f"{BUCKET}/{KEY}/*/part.1")
        ]
        nodes, drives, sizes = zip(*shards, strict=True)
        data = round(len(body) / sizes[0])
        parity = len(shards) - data
        fullest_first = sorted(Counter(nodes).values(), reverse=True)
        for drive in drives[:parity]:
            drive.rename(drive.with_suffix(".lost"))
            drive.symlink_to(drive)  # Every access fails, and MinIO cannot format the drive again.
        return [
            f"{shape.nodes} x {shape.drives}",
            f"{sum(sizes) / len(body):.2f} ({data}+{parity})",
            sum(lost <= parity for lost in accumulate(fullest_first)),
            parity,
            outcome(lambda: s3.get_object(Bucket=BUCKET, Key=KEY)["Body"].read() == body),
            outcome(lambda: s3.put_object(Bucket=BUCKET, Key=KEY, Body=b"new")),
        ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--minio", type=Path, required=True, help="the MinIO server")
    add("--layout", type=layouts, default=LAYOUTS, help="NODESxDRIVES; default: %(default)s")
    args = parser.parse_args()
    isolate_network()
    print("| Layout | Bytes per byte | Nodes survived | Drives removed | GET | PUT |")
    print("|---|---|---|---|---|---|")
    for shape in args.layout:
        with tempfile.TemporaryDirectory(prefix="minio-layout-") as home:
            cells = measure(args.minio.absolute(), Path(home), shape)
        print(f"| {' | '.join(map(str, cells))} |", flush=True)


if __name__ == "__main__":
    main()
