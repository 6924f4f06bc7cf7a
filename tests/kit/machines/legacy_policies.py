"""A store with one policy of each kind that an older version accepted and this one rejects."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from msgspec import msgpack

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.iam.state.records import ENTITIES, POLICIES
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.testing import S3Server

__all__ = ["UNSUPPORTED_KEY", "legacy_server"]

UNSUPPORTED_KEY = "aws:PrincipalOrgID"
_PLACEHOLDER = "aws:PrincipalTag/x"
"""A supported key of the same length, so it can be replaced inside an encoded record."""
_CODECS: dict[str, RecordCodec[Any]] = {
    "buckets/": RecordCodec(BucketRecord, version=1),
    "/policy/": POLICIES,
    "iam/": ENTITIES,
}


@contextmanager
def legacy_server(directory: Path, **options: Any) -> Iterator[S3Server]:
    """Run the store. Its bucket, managed policy, user, group and role are each named `old`."""
    with S3Server(directory, syncs=False) as server:
        _fill(server)
    with ThreadPoolExecutor() as pool:  # a browser test's thread already runs an event loop
        pool.submit(asyncio.run, _rewrite(directory / CONTROL_FILE_NAME)).result()
    with S3Server(directory, syncs=False, **options) as server:
        yield server


def _document(**elements: str) -> str:
    condition = {"StringEquals": {_PLACEHOLDER: "o-1"}}
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Condition": condition, **elements}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def _fill(server: S3Server) -> None:
    s3, iam = server.client(), server.client("iam")
    s3.create_bucket(Bucket="old")
    s3.put_bucket_policy(
        Bucket="old", Policy=_document(Principal="*", Resource="arn:aws:s3:::old/*")
    )
    policy = {"PolicyName": "old", "PolicyDocument": _document(Resource="*")}
    managed = iam.create_policy(**policy)["Policy"]["Arn"]
    iam.create_user(UserName="old", Path="/staff/")
    iam.attach_user_policy(UserName="old", PolicyArn=managed)
    iam.create_group(GroupName="old")
    iam.put_group_policy(GroupName="old", **policy)
    trust = _document(Principal="*", Action="sts:AssumeRole")
    iam.create_role(RoleName="old", AssumeRolePolicyDocument=trust)


async def _rewrite(path: Path) -> None:
    async with SqliteControlStore.open(path) as control:
        for item in await control.list(""):
            if _PLACEHOLDER.encode() in item.value:
                codec = next(codec for part, codec in _CODECS.items() if part in item.key)
                record = codec.decode(item.value)
                data = msgpack.encode(record).replace(
                    _PLACEHOLDER.encode(), UNSUPPORTED_KEY.encode()
                )
                await control.put(item.key, codec.encode(msgpack.decode(data, type=type(record))))
