"""A check of compression against running servers, through the command line and boto3."""

from __future__ import annotations

import json

from tests.kit.clients.processes import scatter
from tests.kit.contents import letters
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster

BUCKET = "compressed"
BODIES = {"inline": letters(5000), "extent": letters(1_200_000)}


def check_compression(store: MixedCluster) -> None:
    """Every process follows a new setting at once, and the coordinator runs the job for any node."""

    def command(*words: str) -> str:
        done = store.run(CURRENT, "compression", *words, "--url", store.url(store.nodes[-1]))
        assert done.returncode == 0, done.stderr
        return done.stdout

    s3 = scatter(store.client(0, attempts=5))
    s3.create_bucket(Bucket=BUCKET)
    for prefix in ("old", "new", "newer"):
        if prefix == "new":
            assert f"{BUCKET}: on" in command("set", "on", BUCKET)
        for key, body in BODIES.items():
            s3.put_object(Bucket=BUCKET, Key=f"{prefix}/{key}", Body=body)
    (before,) = json.loads(command("status", BUCKET, "--json"))["buckets"]
    job = json.loads(command("start", BUCKET, "--wait", "--json"))["job"]
    assert before["saved_bytes"] == 2 * job["saved_bytes"] > 1_200_000
    for node in store.nodes:
        for key, body in BODIES.items():
            found = store.client(node).get_object(
                Bucket=BUCKET, Key=f"old/{key}", Range="bytes=99-"
            )
            assert found["Body"].read() == body[99:]
