"""The identities and bucket configurations on a real MinIO's drive, against what that MinIO served."""

from __future__ import annotations

import asyncio
import io
import json
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import boto3
import pytest

from objstore.api.minio.body_encryption import derive_key, encrypt
from objstore.importer.iam_export import read_export
from objstore.importer.iam_policies import grants, is_stock
from objstore.importer.minio.configuration import bucket_documents
from objstore.importer.minio.identities import read_identities
from objstore.importer.minio.installation import open_installation
from objstore.importer.minio.settings import server_warnings
from objstore.importer.options import MinioDrives, Secrets
from objstore.operating_system.clock import SystemClock
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.testing import S3Server
from tests.kit.clients.importing import drive_import_environment
from tests.kit.clients.minio_admin import allow, deny, policy
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.minio_server import MinioServer
from tests.needs import EARLIER_MINIOS, program, require
from tests.tiers import extended

pytestmark = pytest.mark.system
SECRET = "secret-of-everyone"
EXPIRY = (
    f"{datetime.fromtimestamp(SystemClock().now() // 1000, UTC) + timedelta(days=9):%F}T00:00:00Z"
)
DOCUMENTS = ("versioning", "object-lock", "policy", "lifecycle", "encryption", "tagging")
ACCESS = {"ann": "GET PUT", "bob": "GET", "off": "", "edited": "PUT", "of-root": "GET PUT"}


def connect(server, *keys):
    keys = keys or (server.access_key, server.secret_key)
    return S3Client(S3Endpoint(server.endpoint_url, *keys), SystemClock())


async def configure(minio):
    """Return MinIO's IAM export, and the documents of the bucket `locked`."""
    key = derive_key(minio.secret_key)

    async def admin(route, document=None, method="PUT", **query):
        body = json.dumps(document).encode() if document else b""
        body = encrypt(key, body) if route.endswith(("-user", "-account")) else body
        path = f"admin/v3/{route}".encode()
        return (await root.request(method, "minio", path, query=query, body=body)).body

    async with connect(minio) as root:
        attach, objects = "set-user-or-group-policy", ["arn:aws:s3:::box/*"]
        for name in ("ann", "bob", "off"):
            await admin("add-user", {"secretKey": SECRET, "status": "enabled"}, accessKey=name)
            await admin(attach, policyName="readwrite", userOrGroup=name, isGroup="false")
        await admin("set-user-status", accessKey="off", status="disabled")
        await admin("add-canned-policy", policy(deny("s3:PutObject", Resource=objects)), name="no")
        await admin("update-group-members", {"group": "staff", "members": ["bob"]})
        await admin(attach, policyName="no", userOrGroup="staff", isGroup="true")
        for name, more in {
            "edited": {"targetUser": "ann"},
            "of-root": {"expiration": EXPIRY},
        }.items():
            await admin("add-service-account", {"accessKey": name, "secretKey": SECRET, **more})
        change = {"newPolicy": policy(allow("s3:PutObject", Resource=objects))}
        await admin("update-service-account", change, "POST", accessKey="edited")
        for command in (
            "mb minio/box",
            "quota clear minio/box",
            "mb --with-lock minio/locked",
            "quota set minio/locked --size 1GiB",
            "ilm rule add minio/locked --expire-days 3",
            "anonymous set download minio/locked",
            "tag set minio/locked a=b",
            "encrypt set sse-s3 minio/locked",
            "retention set --default governance 1d minio/locked",
        ):
            minio.mc(*command.split())
        await root.request("PUT", "box", b"key")
        served = {n: (await root.request("GET", "locked", query={n: ""})).body for n in DOCUMENTS}
        return read_export(io.BytesIO(await admin("export-iam", method="GET"))), served


async def access(server):
    async def allows(name, method):
        async with connect(server, name, SECRET) as client:
            try:
                await client.request(method, "box", b"key")
            except OutboundError as error:
                if error.status != 403:
                    raise
                return False
        return True

    return {name: " ".join([m for m in ("GET", "PUT") if await allows(name, m)]) for name in ACCESS}


def effect(export):
    return (
        (
            export.users,
            export.groups,
            export.user_mappings,
            export.group_mappings,
            export.obstacles,
        ),
        {name: is_stock(name, one) or grants(one) for name, one in export.policies.items()},
        {n: (a.parent, a.secret_key, a.status, a.limit) for n, a in export.svcaccts.items()},
    )


@pytest.mark.parametrize("release", ["current", *map(extended, EARLIER_MINIOS)])
def test_the_drive_gives_what_minio_served(release, tmp_path):
    require("minio" if release == "current" else "earlier-minios")
    require("mc")
    programs = Path(program("minio")).parent
    with MinioServer(programs, tmp_path, binary=EARLIER_MINIOS.get(release)) as minio:
        exported, served = asyncio.run(configure(minio))
        session = boto3.Session("ann", SECRET, region_name="us-east-1")
        sts = session.client("sts", endpoint_url=minio.endpoint_url)
        sts.assume_role(RoleArn="arn:aws:iam::1:role/unused", RoleSessionName="not-imported")
        assert asyncio.run(access(minio)) == ACCESS

    secrets = Secrets(kms_key=minio.environment["MINIO_KMS_SECRET_KEY"])
    files = open_installation(MinioDrives(tuple(minio.drives), secrets))
    found, documents = read_identities(files), bucket_documents(files, "locked")
    assert effect(found) == effect(exported)
    assert found.svcaccts["of-root"].expiration == EXPIRY
    assert documents.pop("quota")
    assert grants(json.loads(documents.pop("policy"))) == grants(json.loads(served.pop("policy")))
    assert documents == served
    assert (bucket_documents(files, "box"), server_warnings(files)) == ({}, [])

    with S3Server(syncs=False) as server:
        command = [command_proxy(), "import", *minio.drives, "--to", server.endpoint_url]
        environment = drive_import_environment(minio, server, tmp_path / "state")
        subprocess.run(command, env=environment, check=True)
        assert asyncio.run(access(server)) == ACCESS
