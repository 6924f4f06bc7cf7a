"""Helpers for tests of bucket replication, and its check on a deployment of real processes."""

from __future__ import annotations

import json
import os
import uuid
from inspect import signature
from types import SimpleNamespace
from typing import Any

from click.testing import CliRunner

from objstore.cli.admin.replication import replication
from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.waiting import TIMEOUT_S, wait_until

ON, OFF = {"Status": "Enabled"}, {"Status": "Disabled"}


def admin(server: Any, path: str, body: object = None, *, status: int = 200) -> Any:
    """Call the admin API: a POST if there is a body."""
    call = RawCall("GET", f"/_/api/v1/{path}")
    if body is not None:
        call = RawCall("POST", call.path, body=json.dumps(body).encode())
    with RawClient("127.0.0.1", server.port, server.access_key, server.secret_key) as client:
        answer = client.send(client.signed(call))
    assert answer.status == status, answer.body
    return json.loads(answer.body)


def set_target(server: S3Server, name: str, other: Any, **changes: str) -> None:
    url = changes.pop("url", other.endpoint_url)
    options = {"access_key": other.access_key, "secret_key": other.secret_key} | changes
    target = {"name": name, "kind": "s3", "url": url, "options": options, "replace": True}
    admin(server, "targets", target)


def new_bucket(*clients: Any, **options: Any) -> str:
    """Create a versioned bucket of the same name in each store."""
    name = f"r-{uuid.uuid4().hex[:12]}"
    for s3 in clients:
        s3.create_bucket(Bucket=name, **options)
        s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    return name


def rule(destination: str, **changes: Any) -> dict[str, Any]:
    """Return a rule that replicates everything except existing objects and version deletions."""
    return {
        "Status": "Enabled",
        "Priority": 1,
        "Filter": {},
        "DeleteMarkerReplication": ON,
        "SourceSelectionCriteria": {"ReplicaModifications": ON},
        "Destination": {"Bucket": f"arn:aws:s3:::{destination}"},
    } | changes


def replicate(s3: Any, bucket: str, target: str, *rules: Any, deletes: bool = False) -> None:
    """Save the rules. `deletes` adds MinIO's element, which boto3 does not know."""

    def add_element(params: dict[str, Any], **_: object) -> None:
        element = b"<DeleteReplication><Status>Enabled</Status></DeleteReplication></Rule>"
        params["body"] = params["body"].replace(b"</Rule>", element if deletes else b"</Rule>")

    event = "before-call.s3.PutBucketReplication"
    s3.meta.events.register_first(event, add_element)
    try:
        role = f"arn:aws:iam::000000000000:role/{target}"
        configuration = {"Role": role, "Rules": list(rules or [rule(bucket)])}
        s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=configuration)
    finally:
        s3.meta.events.unregister(event, add_element)


def history(s3: Any, bucket: str) -> dict[str, list[Any]]:
    """Return the versions and the markers in listing order."""
    pages = list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket))
    fields = ("Key", "VersionId", "IsLatest", "LastModified", "ETag", "Size")
    return {
        kind: [tuple(map(row.get, fields)) for page in pages for row in page.get(kind, ())]
        for kind in ("Versions", "DeleteMarkers")
    }


def status(s3: Any, bucket: str, key: str, **options: Any) -> Any:
    return s3.head_object(Bucket=bucket, Key=key, **options).get("ReplicationStatus")


def wait_for_delivery(
    server: Any, bucket: str, timeout_s: float = TIMEOUT_S, *, failed: int = 0
) -> Any:
    """Wait until the bucket's only destination has nothing left but `failed` failures. Return its status."""
    return wait_until(
        lambda: admin(server, f"buckets/{bucket}/replication")["destinations"][0],
        "delivery",
        timeout_s,
        accept=lambda one: (
            (one["backlog"], one["is_scanning"], one["failed"]) == (0, False, failed)
        ),
    )


def run_command(server: Any, *arguments: str) -> tuple[int, str]:
    """Run `objstore-node replication` in this process. Return its exit code and its standard output."""
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }
    others = {name: None for name in os.environ if name.startswith("OBJSTORE_")}
    # Before version 8.2, click mixes the two streams by default.
    apart: dict[str, Any] = dict.fromkeys(
        signature(CliRunner).parameters.keys() & {"mix_stderr"}, False
    )
    result = CliRunner(env=others | keys, **apart).invoke(
        replication,
        [*arguments, "--url", server.endpoint_url],
        standalone_mode=False,
        catch_exceptions=False,
    )
    return result.return_value, result.stdout


def verify(server: Any, bucket: str, *options: str) -> tuple[int, list[Any]]:
    code, output = run_command(server, "verify", bucket, "--json", *options)
    return code, [json.loads(line) for line in output.splitlines()]


def differences(rows: list[Any]) -> dict[str, set[str]]:
    """Return the kinds of difference of each key in the report of a verification."""
    found: dict[str, set[str]] = {}
    for row in rows:
        if row["type"] == "failure":
            found.setdefault(row["key"], set()).update(row["differences"])
    return found


def check_bucket_replication(store: MixedCluster) -> None:
    """Existing and new objects reach another bucket through the last node, and any node reports their status."""
    first, last = store.nodes[0], store.nodes[-1]
    s3, other = store.client(first), store.client(last)
    source, copy = new_bucket(s3), new_bucket(s3)
    options = dict(zip(("access_key", "secret_key"), ROOT_KEYS, strict=True))
    target = {"name": "self", "kind": "s3", "url": store.url(last), "options": options}
    store.admin(first, "targets", "POST", target)
    for number in range(10):
        if number == 5:
            replicate(s3, source, "self", rule(copy, ExistingObjectReplication=ON), deletes=True)
        s3.put_object(Bucket=source, Key=f"k{number % 7}", Body=b"x" * number * 50_000)
    s3.delete_object(Bucket=source, Key="k0")
    wait_until(lambda: history(other, copy) == history(s3, source), "the replicas")
    s3.delete_object(Bucket=source, Key="k0", VersionId=history(s3, source)["DeleteMarkers"][0][1])
    wait_until(lambda: history(other, copy) == history(s3, source), "the deletion")
    wait_until(
        lambda: {status(other, source, k) for k in ("k4", "k6")} == {"COMPLETED"}, "the status"
    )
    assert status(other, copy, "k6") == "REPLICA"
    (destination,) = store.admin(last, f"buckets/{source}/replication")["destinations"]
    assert destination["failed"] == 0
    server = SimpleNamespace(endpoint_url=store.url(first), **options)
    code, (summary,) = verify(server, source, "--deep")
    assert (code, summary["verified"]) == (0, 10), summary
    replicate(s3, source, "self")
    code, (summary,) = verify(server, source)
    assert (code, "source bucket itself" in summary["error"]) == (2, True)
    s3.delete_bucket_replication(Bucket=source)
