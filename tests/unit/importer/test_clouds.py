"""Imports from stores that lack parts of S3."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.kit.clients.importing import PROGRAM, import_environment
from tests.kit.fakes.cloud_store import B2, R2, CloudStore, rejection
from tests.kit.waiting import wait_until

MIB = 2**20


def only_listings(request):
    is_allowed = request.key or "list-type" in request.query
    return None if is_allowed else rejection(403, "AccessDenied")


@pytest.mark.parametrize(
    ("habits", "is_limited", "omissions"),
    [
        (R2, False, ["`metadata`", "part number", "GetObjectTagging"]),
        (R2, True, ["`metadata`", "denies access to versions"]),
        (B2, False, ["checksums"]),
    ],
    ids=["r2", "r2-object-token", "b2"],
)
def test_objects_arrive_and_omissions_are_named(
    server, run_import, target, habits, is_limited, omissions
):
    with CloudStore(habits) as cloud:
        cloud.intercept = only_listings if is_limited else cloud.intercept
        cloud.put("a b+ü", b"small")
        cloud.put("parts", os.urandom(5 * MIB), b"end")
        outcome = run_import(f"{cloud.endpoint_url}/photos")
        assert (outcome.code, outcome.failures) == (0, {})
        assert [text for text in omissions if text not in outcome.output] == []
        assert run_import(f"{cloud.endpoint_url}/photos", "--verify").code == 0
    for key, body in cloud.bodies().items():
        assert server.client().get_object(Bucket=target, Key=key)["Body"].read() == body


def test_keys_for_one_bucket_get_a_hint(server, run_import):
    with CloudStore(R2) as cloud:
        cloud.intercept = only_listings
        outcome = run_import(cloud.endpoint_url, to=server.endpoint_url)
    assert (outcome.code, "add its name to SOURCE" in outcome.output) == (1, True)


def test_a_watch_reads_an_oversized_object_once(server, target, tmp_path):
    with CloudStore(R2) as cloud:
        cloud.put("k", b"x", **{"x-amz-meta-a": "a" * 4000})
        source, to = f"{cloud.endpoint_url}/photos", f"{server.endpoint_url}/{target}"
        command = [PROGRAM, "import", source, "--to", to, "--watch", "--interval", "1s"]
        environment = os.environ | import_environment(cloud, server, tmp_path)
        with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as watch:
            try:
                wait_until(
                    lambda: sum("versioning" in one.query for one in cloud.requests) >= 3,
                    "the third pass",
                )
            finally:
                watch.terminate()
            assert "MetadataTooLarge" in watch.communicate()[1]
    assert [one.key for one in cloud.requests].count("k") == 1
