"""The user and the keys of `warehouse add`.

The secret key is derived from the caller's secret key and a random access key, so a repeated command prints the same pair
without storing it. A key that was removed or deactivated never returns.
"""

from __future__ import annotations

import base64
import json
import secrets
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from objstore.cli.errors import RequestError
from objstore.cli.output import echo, with_store

if TYPE_CHECKING:
    from objstore.cli.admin import api

__all__ = ["warehouse_user", "working_keys"]

_OBJECT_ACTIONS: Final = (
    *("s3:GetObject", "s3:PutObject", "s3:DeleteObject"),
    *("s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"),
    *("s3:GetObjectAttributes", "s3:GetObjectTagging", "s3:PutObjectTagging"),
)
_BUCKET_ACTIONS: Final = ("s3:ListBucket", "s3:GetBucketLocation", "s3:ListBucketMultipartUploads")


async def working_keys(
    client: api.Client, access_key: str = "", secret_key: str = ""
) -> dict[str, str] | None:
    """Return the keys with the name of their user, or None if the store rejects them."""
    if not access_key:
        return None
    try:
        identity = await client.signed_with(access_key, secret_key)("sts", "GetCallerIdentity")
    except RequestError as error:
        if error.code not in {"InvalidClientTokenId", "SignatureDoesNotMatch"}:
            raise
        return None
    arn = identity.findtext(".//Arn", "")
    return {"name": arn.rpartition("/")[2], "access_key": access_key, "secret_key": secret_key}


async def warehouse_user(
    client: api.Client, status: api.WarehouseStatus, *, is_required: bool
) -> dict[str, str] | None:
    """Return the keys of the warehouse's user. Unless they are required, an existing user gets no new key."""
    name, arn = f"iceberg-{status.bucket}"[:64], f"arn:aws:s3:::{status.bucket}"
    identity = await client("sts", "GetCallerIdentity")
    if identity.findtext(".//Account") != status.owner_account:
        return _without_keys(
            "The bucket belongs to another account, so it gets no user.", is_required=False
        )
    try:
        await client("iam", "CreateUser", UserName=name)
    except RequestError as error:
        if error.code != "EntityAlreadyExists":
            raise
        return await _existing_user(client, name, status.bucket, is_required=is_required)
    statements = [
        {"Effect": "Allow", "Action": _BUCKET_ACTIONS, "Resource": arn},
        {"Effect": "Allow", "Action": _OBJECT_ACTIONS, "Resource": f"{arn}/*"},
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    await client("iam", "PutUserPolicy", UserName=name, PolicyName="iceberg", PolicyDocument=policy)
    return await _new_key(client, name)


async def _existing_user(
    client: api.Client, name: str, bucket: str, *, is_required: bool
) -> dict[str, str] | None:
    policy = ""
    try:
        found = await client("iam", "GetUserPolicy", UserName=name, PolicyName="iceberg")
        policy = found.findtext(".//PolicyDocument", "")
    except RequestError as error:
        if error.code != "NoSuchEntity":
            raise
    if f":::{bucket}/" not in unquote(policy):
        return _without_keys(
            f"The user {name} exists. It lacks the policy of this command, so an earlier run may have been interrupted. "
            f"If it is unused, run `objstore-node user remove {name}` and repeat this command.",
            is_required=is_required,
        )
    keys = await client.members("ListAccessKeys", "AccessKeyMetadata", UserName=name)
    for access_key in (key.findtext("AccessKeyId", "") for key in keys):
        if user := await working_keys(client, access_key, client.derived_secret(access_key)):
            return user
    if not is_required:
        advice = f"`objstore-node key add {name}` adds a key, and so does --client."
        return _without_keys(f"The user {name} exists. {advice}", is_required=False)
    try:
        return await _new_key(client, name)
    except RequestError as error:
        if error.code != "LimitExceeded":
            raise
    return _without_keys(
        f"The user {name} has two keys, whose secrets cannot be shown again. "
        f"Remove one with `objstore-node key remove {name} KEY` and repeat this command.",
        is_required=True,
    )


async def _new_key(client: api.Client, name: str) -> dict[str, str]:
    """Return the pair from the response, because an older server ignores the chosen one."""
    access_key = "AKIA" + base64.b32encode(secrets.token_bytes(10)).decode()
    chosen = {"AccessKeyId": access_key, "SecretAccessKey": client.derived_secret(access_key)}
    key = await client("iam", "CreateAccessKey", UserName=name, **chosen)
    return {
        "name": name,
        "access_key": key.findtext(".//AccessKeyId", ""),
        "secret_key": key.findtext(".//SecretAccessKey", ""),
    }


def _without_keys(cause: str, *, is_required: bool) -> dict[str, str] | None:
    if is_required:
        raise RequestError("NoKeys", f"{cause} For settings without keys, add --no-user.")
    echo(with_store(cause), err=True)
    return None
