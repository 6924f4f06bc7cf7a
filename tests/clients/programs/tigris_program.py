"""Bucket snapshots with Tigris's extension of boto3. Argument: the name of a new bucket."""

from __future__ import annotations

import os
import sys

import boto3
import tigris_boto3_ext as tigris
from botocore.exceptions import ClientError


def error_of(function, *arguments, **options) -> str:
    try:
        function(*arguments, **options)
    except ClientError as error:
        return error.response["Error"]["Code"]
    raise AssertionError(f"{function.__name__} succeeded")


def main(bucket: str) -> None:
    s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
    tigris.create_snapshot_bucket(s3, bucket)
    assert tigris.has_snapshot_enabled(s3, bucket)
    s3.put_object(Bucket=bucket, Key="a", Body=b"old")
    version = tigris.get_snapshot_version(tigris.create_snapshot(s3, bucket, snapshot_name="v1"))
    for key in ("a", "b"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"newer")

    listed = tigris.list_snapshots(s3, bucket)["Buckets"]
    assert [one["Name"] for one in listed] == [f"{version}; name=v1"]
    assert tigris.get_object_from_snapshot(s3, bucket, "a", version)["Body"].read() == b"old"
    assert tigris.head_object_from_snapshot(s3, bucket, "a", version)["ContentLength"] == 3
    rows = tigris.list_objects_from_snapshot(s3, bucket, version)["Contents"]
    assert [row["Key"] for row in rows] == ["a"]
    with tigris.TigrisSnapshot(s3, bucket, version):
        assert error_of(s3.get_object, Bucket=bucket, Key="b") == "NoSuchKey"
    assert error_of(tigris.create_fork, s3, f"{bucket}-fork", bucket) == "NotImplemented"

    tigris.delete_snapshot(s3, bucket, version)
    assert error_of(tigris.get_object_from_snapshot, s3, bucket, "a", version) == "NoSuchSnapshot"
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == b"newer"


if __name__ == "__main__":
    main(sys.argv[1])
