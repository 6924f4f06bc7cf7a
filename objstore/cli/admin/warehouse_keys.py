"""The user and the keys of `warehouse add`.

The secret key is random. The server shows it again to anyone who may create keys for the user, so a repeated command prints the
same pair. Release 0.3.0 derived it from the caller's secret key. Such a key keeps working, with a warning, until it is removed.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from objstore.cli.errors import RequestError
from objstore.cli.output import echo, suggest

if TYPE_CHECKING:
    from objstore.cli.admin import api

__all__ = ["warehouse_user", "warn_of_derived_keys", "working_keys"]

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
    client: api.Client, status: api.WarehouseStatus, *, is_required: bool, adds_key: bool
) -> dict[str, str] | None:
    """Return the keys of the warehouse's user. Unless they are required, an existing user gets no new key."""
    name = _user_name(status.bucket)
    arn = f"arn:aws:s3:::{status.bucket}"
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
        return await _existing_user(
            client, name, status.bucket, is_required=is_required or adds_key, adds_key=adds_key
        )
    statements = [
        {"Effect": "Allow", "Action": _BUCKET_ACTIONS, "Resource": arn},
        {"Effect": "Allow", "Action": _OBJECT_ACTIONS, "Resource": f"{arn}/*"},
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    await client("iam", "PutUserPolicy", UserName=name, PolicyName="iceberg", PolicyDocument=policy)
    return await _new_key(client, name)


async def _existing_user(
    client: api.Client, name: str, bucket: str, *, is_required: bool, adds_key: bool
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
            f"If it is unused, run `{suggest('user remove', name)}` and repeat this command.",
            is_required=is_required,
        )
    if not adds_key and (user := await _earlier_key(client, name)):
        return user
    if not is_required:
        advice = f"`{suggest('key add', name)}` adds a key, and so does --client."
        return _without_keys(f"The user {name} exists. {advice}", is_required=False)
    try:
        return await _new_key(client, name)
    except RequestError as error:
        if error.code != "LimitExceeded":
            raise
    return _without_keys(
        f"The user {name} has two keys{'' if adds_key else ', whose secrets cannot be shown again'}. "
        f"Remove one with `{suggest('key remove', name, 'KEY')}` and repeat this command.",
        is_required=True,
    )


async def _keys(client: api.Client, name: str) -> list[tuple[str, str]]:
    """Return the origin and the ID of each active key, with repeatable ones first, and then the newer ones."""
    keys = await client.members("ListAccessKeys", "AccessKeyMetadata", UserName=name)
    keys.sort(key=lambda key: (key.findtext("Origin") == "repeatable", key.findtext("CreateDate")))
    active = (key for key in reversed(keys) if key.findtext("Status") == "Active")
    return [(key.findtext("Origin", ""), key.findtext("AccessKeyId", "")) for key in active]


async def _earlier_key(client: api.Client, name: str) -> dict[str, str] | None:
    for origin, access_key in await _keys(client, name):
        if origin == "repeatable":
            return await _new_key(client, name, AccessKeyId=access_key)
        if user := await working_keys(client, access_key, client.derived_secret(access_key)):
            return user
    return None


async def warn_of_derived_keys(client: api.Client, bucket: str) -> None:
    """A caller who may not list the keys cannot replace them either."""
    name = _user_name(bucket)
    with suppress(RequestError):
        for access_key in (key for origin, key in await _keys(client, name) if origin == "derived"):
            echo(
                f"Warning: the secret of the key {access_key} was derived from an administrator's secret key. "
                "Anyone who knows that secret key can compute it, even after a rotation. To replace the key, give the clients "
                f"the settings of `{suggest('warehouse add', bucket, new_key=True)}`, "
                f"and then run `{suggest('key remove', name, access_key)}`.",
                err=True,
            )


def _user_name(bucket: str) -> str:
    return f"iceberg-{bucket}"[:64]


async def _new_key(client: api.Client, name: str, **earlier: str) -> dict[str, str]:
    """An older server ignores `Repeatable`, and never shows that key again."""
    key = await client("iam", "CreateAccessKey", UserName=name, Repeatable="true", **earlier)
    return {
        "name": name,
        "access_key": key.findtext(".//AccessKeyId", ""),
        "secret_key": key.findtext(".//SecretAccessKey", ""),
    }


def _without_keys(cause: str, *, is_required: bool) -> dict[str, str] | None:
    if is_required:
        raise RequestError("NoKeys", f"{cause} For settings without keys, add --no-user.")
    echo(cause, err=True)
    return None
