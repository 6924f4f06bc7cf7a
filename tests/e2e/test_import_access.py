"""The same requests go to a real MinIO and to the store that imported its policies, which must never allow more.

Each round replaces all policies, attachments and memberships at MinIO, and repeats the import. OBJSTORE_POLICY_ROUNDS sets the
number of rounds, and OBJSTORE_SEED the seed.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import subprocess
from collections import Counter
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest

from objstore.api.minio.body_encryption import derive_key, encrypt
from objstore.importer.options import ImportOptions, Location
from objstore.importer.report import Report
from objstore.importer.run import run_import
from objstore.operating_system.clock import SystemClock
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint, content_md5
from objstore.testing import S3Server
from tests.kit.clients.importing import import_environment
from tests.kit.clients.minio_policies import BUCKETS, OBJECTS, USERS, random_policy, random_probe
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.minio_server import MinioServer
from tests.needs import program, require

pytestmark = pytest.mark.system
ROUNDS = int(os.environ.get("OBJSTORE_POLICY_ROUNDS", "2"))
SEED = int(os.environ.get("OBJSTORE_SEED", "1"))
PROBES = 400
SECRET = "secret-of-everyone"
SERVICE_ACCOUNTS = {"inherits": "ann", "limited": "bob"}
CALLERS = ("", "", *USERS, *SERVICE_ACCOUNTS, "direct")
"""The user `direct` gets its policy on both servers as from `mc admin policy create`."""


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    require("minio")
    require("mc")
    directory = tmp_path_factory.mktemp("minio")
    with MinioServer(Path(program("minio")).parent, directory) as old, S3Server(syncs=False) as new:
        yield old, new


class Side:
    """One server, with a client for each caller."""

    def __init__(self, server):
        self.endpoint = S3Endpoint(server.endpoint_url, server.access_key, server.secret_key)
        self._key = derive_key(server.secret_key)
        self.clients = {}

    async def open(self, stack):
        self.root = await stack.enter_async_context(S3Client(self.endpoint, SystemClock()))
        for name in set(CALLERS):
            client = S3Client(S3Endpoint(self.endpoint.url, name, name and SECRET), SystemClock())
            self.clients[name] = await stack.enter_async_context(client)
        return self

    async def fill(self):
        for bucket in BUCKETS:
            await self.root.request("PUT", bucket)
            for key in OBJECTS:
                await self._reset(bucket, key)

    async def admin(self, route, document=None, method="PUT", **query):
        body = json.dumps(document).encode() if document else b""
        body = encrypt(self._key, body) if route.endswith(("-user", "-account")) else body
        return (
            await self.root.request(
                method, "minio", f"admin/v3/{route}".encode(), query=query, body=body
            )
        ).body

    async def attach(self, name, policies):
        is_group = str(name == "staff").lower()
        await self.admin(
            "set-user-or-group-policy", policyName=policies, userOrGroup=name, isGroup=is_group
        )

    async def allows(self, caller, probe):
        """Any answer but a denial counts, because both servers authorize a request before they carry it out."""
        target = probe.method, probe.bucket, probe.key.encode()
        # MinIO occasionally resets a connection that is reused.
        headers = probe.headers | content_md5(probe.body) | {"connection": "close"}
        try:
            response = await self.clients[caller].request(
                *target, query=probe.query, headers=headers, body=probe.body
            )
        except OutboundError as error:
            if not 400 <= error.status < 500:
                raise
            return error.status != 403
        if probe.changed:
            await self._reset(probe.bucket, probe.changed)
        return b"<Code>AccessDenied<" not in response.body

    async def _reset(self, bucket, key):
        await self.root.request(
            "PUT", bucket, key.encode(), headers={"x-amz-tagging": OBJECTS[key]}
        )


async def new_policy(rng, old, name):
    """Store the first random policy that MinIO accepts."""
    for _ in range(1000):
        policy = random_policy(rng, name if name in BUCKETS else "")
        if name != "direct" and "NotAction" in str(policy):  # This release cannot export it.
            continue
        with suppress(OutboundError):
            if name in BUCKETS:
                await old.root.request(
                    "PUT", name, query={"policy": ""}, body=json.dumps(policy).encode()
                )
            else:
                await old.admin("add-canned-policy", policy, name=name)
            return policy
    raise AssertionError("MinIO rejects every policy")


async def add_users(old):
    for name in (*USERS, "direct"):
        await old.admin("add-user", {"secretKey": SECRET, "status": "enabled"}, accessKey=name)
    await old.admin("update-group-members", {"group": "staff", "members": USERS})
    for name, user in SERVICE_ACCOUNTS.items():
        await old.admin(
            "add-service-account", {"accessKey": name, "secretKey": SECRET, "targetUser": user}
        )


async def change_everything(rng, old):
    world = {name: await new_policy(rng, old, name) for name in (*BUCKETS, *USERS, "staff")}
    for name in (*USERS, "staff"):
        world[f"policies of {name}"] = rng.choice((*[name] * 5, f"{name},readonly", ""))
        await old.attach(name, world[f"policies of {name}"])
    world["members"] = rng.sample(USERS, 2)
    await old.admin("update-group-members", {"group": "staff", "members": USERS, "isRemove": True})
    await old.admin("update-group-members", {"group": "staff", "members": world["members"]})
    world["status"] = "disabled" if rng.random() < 0.1 else "enabled"
    await old.admin("set-group-status", group="staff", status=world["status"])
    return world


async def import_policies(old, new, directory):
    """Import no objects, because the probes rewrite them on both sides."""
    export, report = directory / "iam.zip", Report(None, ["box*/none", "site/none"], print)
    export.write_bytes(await old.admin("export-iam", method="GET"))
    sides = {"source": Location(old.endpoint), "destination": Location(new.endpoint)}
    options = ImportOptions(
        **sides, iam=export, journal=directory / "journal", force_configuration=True
    )
    await run_import(options, report, SystemClock(), lambda: None)
    assert not report.progress.error


async def compare(servers, directory):
    counts, widened, world = Counter(), [], {}
    async with AsyncExitStack() as stack:
        old, new = [await Side(server).open(stack) for server in servers]
        for side in (old, new):
            await side.fill()
        await add_users(old)
        for seed in range(SEED, SEED + ROUNDS):
            rng = random.Random(seed)
            world |= await change_everything(rng, old)
            if seed == SEED or seed % 5 == 0:  # Each encrypted request takes a slow key derivation.
                world["limited"] = await new_policy(random.Random(f"limit {seed}"), old, "limited")
                change = {"newPolicy": world["limited"]}
                await old.admin("update-service-account", change, "POST", accessKey="limited")
            await import_policies(old, new, directory)
            world["direct"] = await new_policy(rng, old, "direct")
            await old.attach("direct", "direct")
            with suppress(OutboundError):  # A policy that cannot be enforced is rejected.
                await new.admin("add-canned-policy", world["direct"], name="direct")
                await new.attach("direct", "direct")
            for _ in range(PROBES):
                caller, probe = rng.choice(CALLERS), random_probe(rng)
                verdicts = await old.allows(caller, probe), await new.allows(caller, probe)
                counts[verdicts] += 1
                if verdicts == (False, True):
                    widened.append(
                        f"OBJSTORE_SEED={seed}: {caller!r} may {probe} in {json.dumps(world)}"
                    )
            for side in (old, new):
                await side.attach("direct", "")
                await side.admin("remove-canned-policy", method="DELETE", name="direct")
    return counts, widened


@pytest.mark.timeout(120 + 30 * ROUNDS)
def test_imported_policies_never_allow_what_minio_denies(servers, tmp_path):
    counts, widened = asyncio.run(compare(servers, tmp_path))
    print(*widened, f"Requests by (MinIO allows, objstore allows): {dict(counts)}", sep="\n")  # noqa: T201 - the result
    assert len(widened) == 0
    assert counts[False, False] > counts.total() / 10
    assert counts[True, True] > 2 * counts[True, False]


def test_minio_settings_are_translated_or_named(servers, tmp_path):
    old, new = servers

    def run(source):
        command = [
            command_proxy(),
            "import",
            f"{old.endpoint_url}/{source}",
            "--to",
            f"{new.endpoint_url}/renamed",
        ]
        environment = os.environ | import_environment(old, new, tmp_path)
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    s3 = old.client()
    for bucket in ("lake", "secrets"):
        s3.create_bucket(Bucket=bucket)
        s3.put_object(Bucket=bucket, Key=bucket)
    old.mc("version", "enable", "minio/lake", "--excluded-prefixes", "tmp/*", "--exclude-folders")
    old.mc(
        "ilm",
        "rule",
        "add",
        "minio/lake",
        "--prefix",
        "a/",
        "--expire-days",
        "9",
        "--expire-all-object-versions",
    )
    old.mc("encrypt", "set", "sse-kms", "test", "minio/lake")
    old.mc("anonymous", "set", "download", "minio/lake")
    result = run("lake")
    assert result.returncode == 0, result.stderr
    for name in ("tmp/*", "ExcludeFolders", "ExpiredObjectAllVersions", "no KMS key test"):
        assert name in result.stderr
    (rule,) = new.client().get_bucket_lifecycle_configuration(Bucket="renamed")["Rules"]
    assert (rule["Filter"], rule["Expiration"]) == ({"Prefix": "a/"}, {"Days": 9})
    assert new.client().put_object(Bucket="renamed", Key="new")["ServerSideEncryption"] == "AES256"
    assert "would make secrets public" in run("secrets").stderr
    assert [new.get(f"/renamed/{key}")[0] for key in ("lake", "secrets")] == [200, 404]

    old.environment["MC_HOST_new"] = new.endpoint_url.replace(
        "//", f"//{new.access_key}:{new.secret_key}@"
    )
    old.mc("anonymous", "set", "none", "new/renamed")
    assert new.get("/renamed/lake")[0] == 403
