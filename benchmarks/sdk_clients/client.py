"""The boto3 client of the SDK benchmark. sdk_load.py describes its input and output."""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path
from time import perf_counter

import boto3
from botocore.exceptions import ClientError


@cache
def connect(endpoint: str):
    return boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1")


@cache
def read_pool(path: str) -> bytes:
    return Path(path).read_bytes()


def is_correct(s3, bucket: str, request: dict, body: bytes) -> bool:
    """Send a request and verify the response."""
    name = {"Bucket": bucket, "Key": request["key"]}
    match request["operation"]:
        case "put":
            s3.put_object(
                **name, Body=body, ContentType=request["content_type"], Metadata=request["metadata"]
            )
            return True
        case "get":
            options = {"Range": request["range"]} if request["range"] else {}
            return s3.get_object(**name, **options)["Body"].read() == body
        case "delete":
            s3.delete_object(**name)
            return True
        case "head":
            return s3.head_object(**name)["ContentLength"] == len(body)
    try:
        s3.head_object(**name)
    except ClientError as error:
        return error.response["Error"]["Code"] == "404"
    return False


def timed(s3, bucket: str, pool: bytes, request: dict) -> float:
    body = pool[request["offset"] : request["offset"] + request["length"]]
    started = perf_counter()
    if not is_correct(s3, bucket, request, body):
        raise SystemExit(f"wrong response to {request['operation']} {request['key']}")
    return perf_counter() - started


def main() -> None:
    for job in map(json.loads, sys.stdin):
        send = partial(timed, connect(job["endpoint"]), job["bucket"], read_pool(job["pool"]))
        started = perf_counter()
        with ThreadPoolExecutor(job["concurrency"]) as threads:
            latencies = list(threads.map(send, job["requests"]))
        result = {"seconds": perf_counter() - started, "latencies_s": latencies}
        print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
