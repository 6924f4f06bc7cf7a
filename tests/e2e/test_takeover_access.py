"""The same requests before and after a takeover of a real MinIO. objstore must never allow more.

The import translates the stored policies. Session policies, and a bucket policy that an application saves again, reach `server`
as they were written. OBJSTORE_SEED selects the first seed, and OBJSTORE_POLICY_ROUNDS the number of takeovers.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
from collections import Counter
from contextlib import AsyncExitStack, suppress

import boto3
import pytest
from botocore.exceptions import ClientError

from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from tests.e2e.test_import_access import (
    CALLERS,
    SECRET,
    SEED,
    Side,
    add_users,
    change_everything,
    new_policy,
)
from tests.e2e.test_minio_takeover import new_minio, taken_over
from tests.kit.clients.minio_admin import allow, deny, policy
from tests.kit.clients.minio_policies import random_policy, random_probe

pytestmark = pytest.mark.system
SWAPS = int(os.environ.get("OBJSTORE_POLICY_ROUNDS", "1"))
VISITORS = (
    {},
    {},
    {},
    {"x-forwarded-for": "192.0.2.9"},
    {"x-real-ip": "203.0.113.9"},
    {"forwarded": "for=203.0.113.9"},
)
INTERNAL = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
SITE = policy(
    allow("s3:*", Principal="*", Resource="arn:aws:s3:::site/*", Condition=INTERNAL),
    deny("s3:DeleteObject", "s3:GetObjectTagging", Principal="*", Resource="arn:aws:s3:::site/*"),
)


def session_policies(rng):
    statements = (one for _ in range(60) for one in random_policy(rng)["Statement"])
    denials = [one for one in statements if one["Effect"] == "Deny"]
    return [json.dumps(policy(allow("s3:*", Resource="arn:aws:s3:::*"), one)) for one in denials]


async def prepare(minio, rng):
    async with AsyncExitStack() as stack:
        side = await Side(minio).open(stack)
        await side.fill()
        await add_users(side)
        await side.attach("direct", "readwrite")
        world = await change_everything(rng, side)
        await side.admin("set-group-status", group="staff", status="enabled")
        world["status"] = "enabled"
        world["limited"] = await new_policy(rng, side, "limited")
        await side.admin(
            "update-service-account", {"newPolicy": world["limited"]}, "POST", accessKey="limited"
        )
    return world


async def verdicts(server, sessions, probes):
    """Return whether each request is allowed, or None if the server rejects its session policy."""
    server.client().put_bucket_policy(Bucket="site", Policy=json.dumps(SITE))
    sts = boto3.Session("direct", SECRET).client(
        "sts", "us-east-1", endpoint_url=server.endpoint_url
    )
    async with AsyncExitStack() as stack:
        side = await Side(server).open(stack)
        for text in sessions:
            with suppress(ClientError):
                keys = sts.assume_role(
                    RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="app", Policy=text
                )["Credentials"]
                endpoint = S3Endpoint(
                    server.endpoint_url,
                    keys["AccessKeyId"],
                    keys["SecretAccessKey"],
                    session_token=keys["SessionToken"],
                )
                side.clients[text] = await stack.enter_async_context(
                    S3Client(endpoint, SystemClock())
                )
        return [
            await side.allows(caller, probe) if caller in side.clients else None
            for caller, probe in probes
        ]


@pytest.mark.parametrize("seed", range(SEED, SEED + SWAPS))
def test_a_takeover_allows_nothing_that_minio_denied(seed, tmp_path):
    rng = random.Random(seed)
    sessions = session_policies(rng)
    probes = [(rng.choice(rng.choice((CALLERS, sessions))), random_probe(rng)) for _ in range(1000)]
    # As on AWS, what the saved policy allows to everyone is allowed to users too. On MinIO, they must omit their signature.
    probes = [
        ("" if who in CALLERS and "site" in str(probe) else who, probe) for who, probe in probes
    ]
    for _, probe in probes:
        probe.headers.update(rng.choice(VISITORS))
    with new_minio(tmp_path, 1) as minio:
        world = asyncio.run(prepare(minio, rng))
        before = asyncio.run(verdicts(minio, sessions, probes))
    # Some random policies cannot be enforced. Leaving them out must grant nothing either.
    minio.environment["OBJSTORE_IMPORT_MINIO_ACCEPT_FAILURES"] = "true"
    with taken_over(minio):
        pairs = list(zip(before, asyncio.run(verdicts(minio, sessions, probes)), strict=True))
    widened = [
        (caller, probe)
        for (caller, probe), pair in zip(probes, pairs, strict=True)
        if pair == (False, True) and not probe.may_differ_under((world, caller))
    ]
    assert not widened, f"{widened} in {json.dumps(world)}"
    counts = Counter(pairs)
    assert counts[False, False] > len(pairs) / 10
    assert counts[True, True] > 2 * counts[True, False]
