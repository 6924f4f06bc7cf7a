"""Commands for buckets, for the accounts that own them, and for the quotas of both."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.access_keys import print_key
from objstore.cli.admin.command import admin_command
from objstore.cli.admin.policies import send_policy
from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.options import Parsed, command_group, option_group
from objstore.cli.output import echo_json, echo_response
from objstore.config.quantities import parse_size

__all__ = ["account", "bucket"]

_LIMITS: Final = ("Bytes", "Objects")


bucket: Final = command_group(
    "bucket",
    "Manage buckets, bucket policies and quotas.",
    "bucket list",
    "bucket policy photos policy.json",
)


@admin_command(bucket, "list", "List buckets.", "bucket list", reads=True)
async def list_buckets(client: api.Client, *, is_json: bool) -> None:
    names = await client.bucket_names()
    echo_response({"buckets": [{"name": name} for name in names]}, names, is_json=is_json)


@admin_command(bucket, "add", "Create a bucket.", "bucket add photos")
@click.argument("name")
async def add_bucket(client: api.Client, name: str) -> None:
    await client.bucket("PUT", name)


@admin_command(bucket, "remove", "Delete an empty bucket.", "bucket remove photos")
@click.argument("name")
@yes_option
async def remove_bucket(client: api.Client, name: str) -> None:
    confirm(f"This deletes the bucket {name} with its policy, settings and unfinished uploads.")
    await client.bucket("DELETE", name)


@admin_command(
    bucket,
    "policy",
    "Show, set or delete a bucket policy.\n\nWith FILE, replace the policy with the JSON document in that file.",
    "bucket policy photos",
    "bucket policy photos policy.json",
    "bucket policy photos --remove",
    reads=lambda given: not (given["file"] or given["removes"]),
)
@click.argument("name")
@click.argument("file", required=False, type=click.File("rb"))
@click.option("--remove", "removes", is_flag=True, help="Delete the bucket policy.")
async def bucket_policy(
    client: api.Client, name: str, file: Any, *, removes: bool, is_json: bool
) -> None:
    if file is not None and removes:
        raise click.UsageError("Use either FILE or --remove, not both.")
    if file is not None:
        await send_policy(file, lambda text: client.bucket("PUT", name, "policy", text.encode()))
    elif removes:
        await client.bucket("DELETE", name, "policy")
    else:
        echo_json((await client.bucket("GET", name, "policy")).decode())
        return
    lines = [f"Removed the policy of the bucket {name}."] if removes else []
    echo_response({"ok": True}, lines, is_json=is_json)


def _limit(text: str, parse: Callable[[str], int]) -> int | str:
    return "" if text.lower() == "none" else parse(text)


def _count(text: str) -> int:
    if re.fullmatch(r"\s*\+?\d[\d_]{0,30}\s*", text) is None:
        raise ValueError("is not a number of objects, or 'none'")
    return int(text)


def _only_shows(given: Mapping[str, Any]) -> bool:
    return given["bytes_max"] is None and given["objects_max"] is None and not given["removes"]


_quota_options: Final = option_group(
    click.option(
        "--bytes",
        "bytes_max",
        type=Parsed("SIZE", lambda text: _limit(text, parse_size)),
        help="Maximum total size, counting all versions and incomplete multipart uploads, or 'none'. "
        "Does not change the object limit.",
    ),
    click.option(
        "--objects",
        "objects_max",
        type=Parsed("COUNT", lambda text: _limit(text, _count)),
        help="Maximum number of objects, counting all versions, or 'none'. Does not change the size limit.",
    ),
    click.option("--remove", "removes", is_flag=True, help="Remove both limits."),
)
"""The options that bucket quotas and account quotas share."""


@admin_command(
    bucket,
    "quota",
    "Show a bucket's usage and quota, or set the quota.",
    "bucket quota photos",
    "bucket quota photos --bytes 10GiB --objects 100000",
    "bucket quota photos --objects none",
    "bucket quota photos --remove",
    reads=_only_shows,
)
@click.argument("name")
@_quota_options
async def bucket_quota(client: api.Client, /, name: str, *, is_json: bool, **given: Any) -> None:

    async def read() -> dict[str, str]:
        return dict(
            re.findall(r"<(\w+)>(\d+)<", (await client.bucket("GET", name, "quota")).decode())
        )

    async def write(limits: dict[str, str]) -> None:
        elements = "".join(f"<{one}>{limit}</{one}>" for one, limit in limits.items())
        document = f"<QuotaConfiguration>{elements}</QuotaConfiguration>"
        await client.bucket("PUT", name, "quota", document.encode())

    await update_quota(read, write, is_json=is_json, **given)


account: Final = command_group(
    "account",
    "Manage accounts. Each account has its own buckets, users and policies.\n\nMost deployments need only the root "
    "account, with policies that give its users access to buckets.",
    "account add newspaper",
    "account list",
)


@admin_command(
    account,
    "add",
    "Create an account with a root access key.\n\nThe key has full access to the account. Its secret key is shown only once.",
    "account add newspaper",
)
@click.argument("name")
async def add_account(client: api.Client, name: str, *, is_json: bool) -> None:
    print_key(
        await client("iam", "CreateAccount", AccountName=name), {"account": name}, is_json=is_json
    )


@admin_command(account, "list", "List accounts and their access keys.", "account list", reads=True)
async def list_accounts(client: api.Client, *, is_json: bool) -> None:
    accounts = []
    lines = []
    for found in await client.members("ListAccounts", "Accounts"):
        name = found.findtext("Name", "")
        account_id = found.findtext("Id")
        keys = [item.text or "" for item in found.iterfind("AccessKeyIds/member")]
        accounts.append({"name": name, "id": account_id, "access_keys": keys})
        lines.append(f"{name:<20} {account_id}  {' '.join(keys)}")
    echo_response({"accounts": accounts}, lines, is_json=is_json)


@admin_command(account, "remove", "Delete an empty account.", "account remove newspaper")
@click.argument("name")
@yes_option
async def remove_account(client: api.Client, name: str) -> None:
    confirm(f"This deletes the account {name} and its root access keys.")
    await client("iam", "DeleteAccount", AccountName=name)


@admin_command(
    account,
    "add-key",
    "Create a second root access key for an account, for key rotation.",
    "account add-key newspaper",
)
@click.argument("name")
async def add_account_key(client: api.Client, name: str, *, is_json: bool) -> None:
    print_key(
        await client("iam", "CreateAccountKey", AccountName=name),
        {"account": name},
        is_json=is_json,
    )


@admin_command(
    account,
    "remove-key",
    "Delete a root access key of an account. It stops working immediately.",
    "account remove-key newspaper AKIA...",
)
@click.argument("name")
@click.argument("access_key", metavar="KEY")
@yes_option
async def remove_account_key(client: api.Client, name: str, access_key: str) -> None:
    confirm(f"This deletes the access key {access_key}. Clients that use it stop working.")
    await client("iam", "DeleteAccountKey", AccountName=name, AccessKeyId=access_key)


@admin_command(
    account,
    "quota",
    "Show an account's usage and quota, or set the quota.\n\nThe quota applies to the total of all its buckets.",
    "account quota newspaper --bytes 1TiB",
    "account quota newspaper --remove",
    reads=_only_shows,
)
@click.argument("name")
@_quota_options
async def account_quota(client: api.Client, /, name: str, *, is_json: bool, **given: Any) -> None:

    async def read() -> dict[str, str]:
        response = await client("iam", "GetAccountQuota", AccountName=name)
        return {one.tag: one.text or "" for one in response.iterfind("GetAccountQuotaResult/*")}

    async def write(limits: dict[str, str]) -> None:
        await client("iam", "PutAccountQuota", AccountName=name, **limits)

    await update_quota(read, write, is_json=is_json, **given)


async def update_quota(
    read: Callable[[], Awaitable[dict[str, str]]],
    write: Callable[[dict[str, str]], Awaitable[None]],
    *,
    bytes_max: int | str | None,
    objects_max: int | str | None,
    removes: bool,
    is_json: bool,
) -> None:
    """Change the given limits and print the usage. The server replaces both at once, so the other is resent unless `removes`."""
    given = zip(_LIMITS, (bytes_max, objects_max), strict=True)
    changes = {name: str(limit) for name, limit in given if limit is not None}
    if changes or removes:
        limits = ({} if removes else await read()) | changes
        await write({name: limits[name] for name in _LIMITS if limits.get(name)})
    shown = await read()
    lines = [
        f"{name:<8} {shown[f'Used{name}']} of {shown.get(name, 'no limit')}" for name in _LIMITS
    ]
    if size := shown.get("SnapshotBytes"):
        lines.append(f"Snapshots retain {size} bytes of deleted and overwritten objects.")
    if size := shown.get("SharedBytes"):
        lines.append(f"Renamed and restored objects add nothing: their {size} bytes count once.")
    numbers = {
        f"{name.lower()}_max": int(shown[name]) if name in shown else None for name in _LIMITS
    }
    for name in ("UsedBytes", "UsedObjects", "SnapshotBytes", "SharedBytes"):
        numbers[re.sub(r"\B(?=[A-Z])", "_", name).lower()] = int(shown.get(name, 0))
    echo_response(numbers, lines, is_json=is_json)
