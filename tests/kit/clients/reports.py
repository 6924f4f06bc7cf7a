"""Readers of access logs and inventory reports, and their check for a running store."""

from __future__ import annotations

import csv
import gzip
import json
import re
from typing import Any, Final, NamedTuple

from tests.kit.waiting import wait_until

_FIELD: Final = re.compile(r'\[[^\]]* \+0000\]|"[^"]*"|[^ ]+')


class Record(NamedTuple):
    """The fields of an access log record."""

    owner: str
    bucket: str
    time: str
    peer: str
    requester: str
    request_id: str
    operation: str
    key: str
    uri: str
    status: str
    error: str
    bytes_sent: str
    size: str
    total_ms: str
    turn_around_ms: str
    referer: str
    agent: str
    version_id: str
    host_id: str
    signature: str
    cipher: str
    authentication: str
    host: str
    tls: str
    access_point: str
    acl_required: str


def parse_records(data: bytes) -> list[Record]:
    """Raises `TypeError` for a line with another number of fields."""
    return [Record(*_FIELD.findall(line)) for line in data.decode("ascii").splitlines()]


def csv_rows(data: bytes) -> list[list[str]]:
    return list(csv.reader(gzip.decompress(data).decode().splitlines()))


def read_objects(client: Any, bucket: str, prefix: str) -> dict[str, bytes]:
    listed = client.list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", ())
    keys = [entry["Key"] for entry in listed]
    return {key: client.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def logged_ids(client: Any, bucket: str) -> list[str]:
    """Return the request IDs of the logged PutObject requests."""
    records = parse_records(b"".join(read_objects(client, bucket, "log/").values()))
    return sorted(record.request_id for record in records if record.operation == "REST.PUT.OBJECT")


def inventory(target: str) -> dict[str, Any]:
    """Return a configuration with the ID `daily`, as boto3 takes it."""
    destination = {"Bucket": f"arn:aws:s3:::{target}", "Format": "CSV", "Prefix": "inventory"}
    return {
        "Id": "daily",
        "IsEnabled": True,
        "Destination": {"S3BucketDestination": destination},
        "Schedule": {"Frequency": "Daily"},
        "IncludedObjectVersions": "Current",
        "OptionalFields": ["Size", "EncryptionStatus"],
    }


def check_reports(clients: list[Any]) -> None:
    """Every process logs its requests, and one report lists their objects. The store needs a short flush interval."""
    client, source, target = clients[-1], "reports-source", "reports-target"
    for name in (source, target):
        client.create_bucket(Bucket=name)
    logging = {"LoggingEnabled": {"TargetBucket": target, "TargetPrefix": "log/"}}
    client.put_bucket_logging(Bucket=source, BucketLoggingStatus=logging)

    def is_enabled(one: Any) -> bool:
        try:
            return "LoggingEnabled" in one.get_bucket_logging(Bucket=source)
        except one.exceptions.NoSuchBucket:
            return False

    wait_until(lambda: all(map(is_enabled, clients)), "the configuration on every node")
    keys = [f"k{number:02}" for number in range(12)]
    responses = [
        clients[number % len(clients)].put_object(Bucket=source, Key=key, Body=b"abc")
        for number, key in enumerate(keys)
    ]
    ids = sorted(response["ResponseMetadata"]["RequestId"] for response in responses)
    wait_until(lambda: logged_ids(client, target) == ids, "one record of each request")
    client.put_bucket_logging(Bucket=source, BucketLoggingStatus={})

    client.put_bucket_inventory_configuration(
        Bucket=source, Id="daily", InventoryConfiguration=inventory(target)
    )
    wait_until(lambda: len(read_objects(client, target, "inventory/")) == 4, "the report")
    files = read_objects(client, target, "inventory/")
    (manifest,) = (json.loads(data) for key, data in files.items() if key.endswith(".json"))
    rows = csv_rows(files[manifest["files"][0]["key"]])
    assert [row[:3] for row in rows] == [[source, key, "3"] for key in keys]
    client.delete_bucket_inventory_configuration(Bucket=source, Id="daily")
