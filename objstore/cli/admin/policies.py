"""Policies on the command line: their names, and their files in the encodings that common editors produce.

An account's own policy may have the same name as a built-in one.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import BinaryIO, Final

from objstore.cli.admin import api
from objstore.cli.errors import RequestError
from objstore.config.text import decode, name_odd_character, plain
from objstore.iam.bucket_permissions import bucket_permissions
from objstore.iam.state.builtin_policies import READY_MADE

__all__ = [
    "all_policies",
    "attached_policies",
    "bucket_access",
    "built_in_named",
    "delete_policy",
    "find_arn",
    "label",
    "resolve",
    "send_policy",
]

_FILE_BYTES_MAX: Final = 1024 * 1024
_BUCKET_NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]+[a-z0-9]")
_USE_COUNTS: Final = ("AttachmentCount", "PermissionsBoundaryUsageCount")
_POSITION: Final = re.compile(r"line (\d+), column (\d+)")


async def all_policies(client: api.Client) -> list[str]:
    """Return the ARNs of the built-in policies and of the account's own."""
    return [one.findtext("Arn", "") for one in await client.members("ListPolicies", "Policies")]


async def find_arn(client: api.Client, text: str) -> str:
    """Return the ARN of the policy that a name means. An ARN needs no permission to list policies."""
    return text if text.startswith("arn:") else resolve(text, await all_policies(client))


async def delete_policy(client: api.Client, arn: str) -> None:
    """Delete a policy. Its other versions are deleted only if they are the last obstacle."""
    if arn in READY_MADE:
        raise RequestError(
            "InvalidInput", f"{_name(arn)} is a built-in policy, which cannot be deleted."
        )
    try:
        await client("iam", "DeletePolicy", PolicyArn=arn)
    except RequestError as error:
        if error.code != "DeleteConflict":
            raise
        # A policy that is in use has the same error code, and must keep its versions.
        found = await client("iam", "GetPolicy", PolicyArn=arn)
        if any(found.findtext(f".//{count}") != "0" for count in _USE_COUNTS):
            raise
        for one in await client.members("ListPolicyVersions", "Versions", PolicyArn=arn):
            if one.findtext("IsDefaultVersion") != "true":
                version = one.findtext("VersionId", "")
                await client("iam", "DeletePolicyVersion", PolicyArn=arn, VersionId=version)
        await client("iam", "DeletePolicy", PolicyArn=arn)


def bucket_access(buckets: Sequence[str], *, may_write: bool) -> str:
    """Return the policy of `user add --bucket`."""
    for name in buckets:
        if _BUCKET_NAME.fullmatch(name) is None:
            raise RequestError("InvalidBucketName", f"'{name}' is not a valid bucket name.")
    return bucket_permissions(buckets, may_write=may_write)


async def attached_policies(client: api.Client, user: str) -> list[str]:
    """Return the ARNs of the policies attached to a user."""
    found = await client.members("ListAttachedUserPolicies", "AttachedPolicies", UserName=user)
    return [one.findtext("PolicyArn", "") for one in found]


def _name(arn: str) -> str:
    return arn.rpartition("/")[2]


def built_in_named(name: str) -> str | None:
    """Return the ARN of the built-in policy with this name, ignoring case."""
    return next((arn for arn in READY_MADE if _name(arn).lower() == name.lower()), None)


def label(arn: str) -> str:
    """Return a policy's name, or its ARN if the name could be mistaken for a built-in policy."""
    return arn if arn not in READY_MADE and built_in_named(_name(arn)) else _name(arn)


def resolve(text: str, arns: Sequence[str], *, missing: str = "does not exist") -> str:
    """Return the one ARN that a name or an ARN means. Raises `RequestError` if there is none, or more than one."""
    if text in arns:
        return text
    similar = [arn for arn in arns if _name(arn).lower() == text.lower()]
    exact = [arn for arn in similar if _name(arn) == text]
    if not exact:
        hint = f" Did you mean {_name(similar[0])}?" if similar else ""
        raise RequestError("NoSuchEntity", f"Policy {text} {missing}.{hint}")
    # Typing `readwrite` for an own `ReadWrite` must not select the built-in policy, which allows far more.
    if len(similar) > 1 and any(arn in READY_MADE for arn in exact):
        choices = " or ".join(similar)
        raise RequestError(
            "AmbiguousPolicyName", f"More than one policy is named {text}. Use {choices}"
        )
    return exact[0]


async def send_policy(file: BinaryIO, send: Callable[[str], Awaitable[object]]) -> None:
    """Send the text of a policy file. Raises `RequestError` with the file's name and with positions in the file."""
    name = getattr(file, "name", "<stdin>")
    try:
        text = _read(file)
    except ValueError as error:
        raise RequestError("MalformedPolicy", f"{name}: {error}") from error
    document = plain(text)  # S3 requires `{` as the first byte
    try:
        await send(document)
    except RequestError as error:
        if not error.code.startswith("MalformedPolicy"):
            raise
        message = _relocated(str(error), text, text.index(document))
        raise RequestError(error.code, f"{name}: {message}") from error


def _read(file: BinaryIO) -> str:
    data = file.read(_FILE_BYTES_MAX + 1)
    if len(data) > _FILE_BYTES_MAX:
        raise ValueError("larger than 1 MiB, which is too large for a policy")
    text = decode(data)
    if not plain(text):
        raise ValueError("the file is empty")
    return text


def _relocated(message: str, text: str, start: int) -> str:
    """Translate the server's position, which counts from `start`, into a position in the whole text."""
    found = _POSITION.search(message)
    if found is None:
        return message
    skipped = text[:start].split("\n")
    line = int(found[1])
    column = int(found[2])
    if line == 1:
        column += len(skipped[-1])
    line += len(skipped) - 1
    moved = _POSITION.sub(f"line {line}, column {column}", message, count=1)
    return moved + name_odd_character(text, line)
