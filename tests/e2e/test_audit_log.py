"""The audit log of a real server: repeated requests, workers and standard output."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from objstore.testing import S3Server
from tests.kit.clients.processes import scatter
from tests.kit.waiting import wait_until


@pytest.mark.parametrize("workers", [1, 2])
def test_every_request_is_logged_once(workers):
    arguments = ["--workers", str(workers), "--audit-log", "-"]
    with S3Server(buckets=["data"], arguments=arguments) as server:
        client = server.client() if workers == 1 else scatter(server.client())
        responses = [client.put_object(Bucket="data", Key="k", Body=b"x")]
        responses += [client.head_object(Bucket="data", Key="k") for _ in range(29)]
        wait_until(
            lambda: b"objstore_audit_written_records_total 30.0" in server.get("/_/metrics")[1],
            "the sum over all processes",
        )
        output = server.log_path.read_text().splitlines()
    lines = [json.loads(line) for line in output if line.startswith('{"time"')]
    ids = [response["ResponseMetadata"]["RequestId"] for response in responses]
    assert sorted(line["request_id"] for line in lines) == sorted(ids)
    assert {(line["source_ip"], line["decision"]) for line in lines} == {("127.0.0.1", "allow")}


def test_a_node_does_not_import_opentelemetry_unless_asked(tmp_path):
    program = f"""
import asyncio, pathlib, sys
from objstore.operating_system.clock import SystemClock
from objstore.config.settings import Settings, StorageSettings
from objstore.server.node import open_node

async def main():
    storage = StorageSettings(dirs=(pathlib.Path({str(tmp_path / "data")!r}),))
    async with open_node(Settings(storage=storage), clock=SystemClock()):
        assert not [name for name in sys.modules if name.startswith("opentelemetry")]

asyncio.run(main())
"""
    subprocess.run([sys.executable, "-c", program], check=True)
