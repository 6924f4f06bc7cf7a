"""A whole migration: from a real MinIO to objstore by import, and on to a second site by replication.

Each link returns some 500 errors, and the importer and both servers are killed on the way. Both verifications must then find no
difference, and afterwards each difference that the test plants. OBJSTORE_MIGRATION_OBJECTS sets the number of keys.
"""

from __future__ import annotations

import asyncio
import gzip
import json
import os
import subprocess
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint, content_md5
from objstore.runtime.tasks import gather
from objstore.testing import S3Server
from tests.kit.clients.bucket_replication import (
    differences,
    new_bucket,
    replicate,
    set_target,
    verify,
    wait_for_delivery,
)
from tests.kit.clients.importing import PROGRAM, import_environment
from tests.kit.clients.planted_differences import PLANTED, plant_differences, write_originals
from tests.kit.machines.faulty_proxy import FaultyProxy
from tests.kit.machines.minio_server import MinioServer
from tests.kit.waiting import TIMEOUT_S, wait_until
from tests.needs import program, require

OBJECTS = int(os.environ.get("OBJSTORE_MIGRATION_OBJECTS", "200"))
PHASE_TIMEOUT_S = TIMEOUT_S + OBJECTS / 20
pytestmark = [
    pytest.mark.system,
    pytest.mark.filterwarnings("ignore:Sending a large body"),
    pytest.mark.timeout(4 * PHASE_TIMEOUT_S),
]
VICTIMS = ("importer", "first", "second") * (1 if OBJECTS < 2000 else 2)
HEADERS = (
    {"content-type": "text/plain", "cache-control": "no-cache", "x-amz-meta-owner": "a b"},
    {"x-amz-tagging": "a=b%20c&d="},
    {"x-amz-server-side-encryption": "AES256"},
    {"x-amz-object-lock-legal-hold": "ON"},
    {
        "x-amz-object-lock-mode": "GOVERNANCE",
        "x-amz-object-lock-retain-until-date": "2090-01-01T00:00:00Z",
    },
    {"content-encoding": "gzip"},
    *[{}] * 11,
)


@contextmanager
def phase(name):
    started = time.monotonic()
    yield
    print(f"{name}: {time.monotonic() - started:.1f} s", flush=True)  # noqa: T201 - for long runs


async def write_key(client, bucket, number):
    """Write the history of one key, and return the number of its versions and markers."""
    random, headers = Random(number), HEADERS[number % len(HEADERS)]
    key = f"data/{number // 500}/{number}{' é+%2F?#' * (number % 13 == 0)}".encode()
    if number % 10_000 == 7:
        upload_id, _ = await client.create_upload(bucket, key, {})
        parts = [
            (n, await client.upload_part(bucket, key, upload_id, n, random.randbytes(size)))
            for n, size in ((1, 5 << 20), (2, 1000))
        ]
        await client.complete_upload(bucket, key, upload_id, parts)
        return 1
    size = {1: 300_000, 2: 40_000, 3: 0}.get(number % 500, random.randrange(2000))
    size = 2 << 20 if number % 5000 == 19 else size
    steps = {0: ("PUT", "PUT"), 1: ("PUT", "DELETE"), 2: ("PUT", "DELETE", "PUT")}
    methods = steps.get(number % 41, ("PUT",))
    for method in methods:
        if method == "DELETE":
            await client.request(method, bucket, key)
            continue
        body = random.randbytes(size)
        body = gzip.compress(body) if "content-encoding" in headers else body
        await client.request(method, bucket, key, headers=headers | content_md5(body), body=body)
    return len(methods)


async def seed(minio, bucket):
    numbers = iter(range(OBJECTS))
    endpoint = S3Endpoint(minio.endpoint_url, minio.access_key, minio.secret_key)
    async with S3Client(endpoint, SystemClock()) as client:

        async def work():
            return sum([await write_key(client, bucket, number) for number in numbers])

        return sum(await gather(work() for _ in range(8)))


@pytest.fixture
def stores(tmp_path):
    """MinIO and two sites, each with a proxy before it. The sites get batches, and thus fewer requests."""
    require("minio")
    with ExitStack() as stack:
        minio = stack.enter_context(MinioServer(Path(program("minio")).parent, tmp_path))
        first, second = (stack.enter_context(S3Server(syncs=False)) for _ in range(2))
        rates = (
            (minio, 40 + OBJECTS // 200),
            *((s, 11 + OBJECTS // 2000) for s in (first, second)),
        )
        proxies = [stack.enter_context(FaultyProxy(s.endpoint_url, every)) for s, every in rates]
        environment = os.environ | import_environment(minio, first, tmp_path)
        report = tmp_path / "report"

        def start_import(*options):
            source, to = (proxy.endpoint_url for proxy in proxies[:2])
            command = [PROGRAM, "import", source, "--to", to, "--report", report, *options]
            process = stack.enter_context(subprocess.Popen(command, env=environment))
            stack.callback(process.kill)
            return process

        servers = {"minio": minio, "first": first, "second": second}
        yield SimpleNamespace(**servers, proxies=proxies, start_import=start_import, report=report)


def import_with_kills(stores):
    """Kill each victim after a further share of the objects has been requested from MinIO."""
    importer = stores.start_import("--watch")
    for number, victim in enumerate(VICTIMS, 1):
        share = OBJECTS * number / (len(VICTIMS) + 1)
        wait_until(
            lambda n=share, p=importer: stores.proxies[0].requests > n or p.poll() is not None,
            f"{share:.0f} requests",
            PHASE_TIMEOUT_S,
            every_s=0.01,
        )
        assert importer.poll() is None
        if victim == "importer":
            importer.kill()
            importer.wait()
            importer = stores.start_import("--watch")
        else:
            getattr(stores, victim).kill()
            getattr(stores, victim).start()
    importer.kill()
    importer.wait()
    assert stores.start_import().wait() == 0, stores.report.read_text()


def verify_import(stores, *options):
    code = stores.start_import("--verify", *options).wait()
    return code, [json.loads(line) for line in stores.report.read_text().splitlines()]


def assert_finds_planted(code, rows):
    found = differences(rows)
    assert (code, found.keys()) == (1, PLANTED.keys())
    assert all(kind in found[key] for key, kind in PLANTED.items()), found


@pytest.mark.extended
def test_objects_reach_a_second_site_and_differences_are_found(stores):
    first, second = stores.first, stores.second
    old, one, two = stores.minio.client(), first.client(), second.client()
    bucket = new_bucket(old, one, two, ObjectLockEnabledForBucket=True)
    set_target(first, "second", second, url=stores.proxies[2].endpoint_url)
    replicate(one, bucket, "second", deletes=True)
    with phase(f"Seeding {OBJECTS:,} keys"):
        versions = asyncio.run(seed(stores.minio, bucket)) + write_originals(old, bucket)
    with phase(f"Import of {versions:,} versions with {len(VICTIMS) + 1} kills"):
        import_with_kills(stores)
    with phase("Rest of the replication"):
        wait_for_delivery(first, bucket, PHASE_TIMEOUT_S)
    faults = [proxy.faults for proxy in stores.proxies]
    print(f"Errors injected at MinIO and the two sites: {faults}")  # noqa: T201 - for long runs
    assert all(faults)
    for proxy in stores.proxies:
        proxy.every = 0
    set_target(first, "second", second)
    with phase("Verification of the import"):
        code, rows = verify_import(stores)
        assert (code, differences(rows), rows[-1]["verified"]) == (0, {}, versions)
    with phase("Verification of the replicas"):
        code, rows = verify(first, bucket, "--deep")
        assert (code, differences(rows), rows[-1]["verified"]) == (0, {}, versions)
    with phase("Planted differences in the replicas"):
        plant_differences(second, bucket)
        assert_finds_planted(*verify(first, bucket))
    with phase("Planted differences in the import"):
        one.delete_bucket_replication(Bucket=bucket)
        plant_differences(first, bucket)
        assert_finds_planted(*verify_import(stores))
