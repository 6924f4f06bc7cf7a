"""Loads a store with boto3 and its default retries. The keys come from the environment.

    python sdk_load.py URL

Writes and reads objects and creates buckets until its standard input ends, and then reads everything again. It prints one line
for each round. The first failed request or wrong body ends it with an exception.
"""

from __future__ import annotations

import random
import select
import sys

import boto3

SIZES = (100, 20_000, 1_500_000)
ROUNDS_PER_BUCKET = 6
PAUSE_S = 0.1


def place(number: int) -> dict[str, str]:
    return {"Bucket": f"bucket-{number // ROUNDS_PER_BUCKET}", "Key": f"object-{number}"}


def body(number: int) -> bytes:
    return random.Random(number).randbytes(SIZES[number % len(SIZES)])


def main(url: str) -> None:
    s3, choices = boto3.client("s3", endpoint_url=url, region_name="us-east-1"), random.Random(0)

    def verify(number: int) -> None:
        assert s3.get_object(**place(number))["Body"].read() == body(number), place(number)

    count = 0
    while not select.select([sys.stdin], [], [], PAUSE_S)[0]:
        if count % ROUNDS_PER_BUCKET == 0:
            s3.create_bucket(Bucket=place(count)["Bucket"])
        s3.put_object(**place(count), Body=body(count))
        verify(count)
        count += 1
        verify(choices.randrange(count))
        sys.stdout.write(f"round {count}\n")
        sys.stdout.flush()
    for number in range(count):
        verify(number)
    buckets = {bucket["Name"] for bucket in s3.list_buckets()["Buckets"]}
    assert buckets == {place(number)["Bucket"] for number in range(count)}


if __name__ == "__main__":
    main(sys.argv[1])
