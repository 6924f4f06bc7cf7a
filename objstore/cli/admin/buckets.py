"""Commands for buckets, for the accounts that own them, and for the quotas of both."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from objstore.cli.admin.access_keys import print_key
from objstore.cli.admin.command import admin_command
from objstore.cli.options import option_group
from objstore.cli.output import echo, echo_json
from objstore.config.quantities import parse_size

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["account", "bucket"]

_LIMITS: Final = ("Bytes", "Objects")


@click.group(short_help="Manage buckets, bucket policies and quotas.")
def bucket() -> None:
    """Manage buckets, bucket policies and quotas.

    \b
    Examples:
      objstore-node bucket list
      objstore-node bucket policy photos policy.json
    """  # noqa: D301 - what click reads


@admin_command(bucket, "list", "List buckets.", "  objstore-node bucket list", reads=True)
async def list_buckets(client: AdminClient) -> None:
    for name in await client.bucket_names():
        echo(name)


@admin_command(bucket, "add", "Create a bucket.", "  objstore-node bucket add photos")
@click.argument("name")
async def add_bucket(client: AdminClient, name: str) -> None:
    await client.bucket("PUT", name)


@admin_command(bucket, "remove", "Delete an empty bucket.", "  objstore-node bucket remove photos")
@click.argument("name")
async def remove_bucket(client: AdminClient, name: str) -> None:
    await client.bucket("DELETE", name)


@admin_command(
    bucket,
    "policy",
    "Show, set or delete a bucket policy.\n\nWith FILE, replace the policy with the JSON document in that file.",
    "  objstore-node bucket policy photos\n  objstore-node bucket policy photos policy.json\n"
    "  objstore-node bucket policy photos --remove",
    reads=lambda given: not (given["file"] or given["removes"]),
)
@click.argument("name")
@click.argument("file", required=False, type=click.File("rb"))
@click.option("--remove", "removes", is_flag=True, help="Delete the bucket policy.")
async def bucket_policy(client: AdminClient, name: str, file: Any, *, removes: bool) -> None:
    from objstore.cli.admin.policies import send_policy  # noqa: PLC0415

    if file is not None and removes:
        raise click.UsageError("Use either FILE or --remove, not both.")
    if file is not None:
        await send_policy(file, lambda text: client.bucket("PUT", name, "policy", text.encode()))
    elif removes:
        await client.bucket("DELETE", name, "policy")
    else:
        echo_json((await client.bucket("GET", name, "policy")).decode())


def _only_shows(given: Mapping[str, Any]) -> bool:
    return given["bytes_max"] is None and given["objects_max"] is None and not given["removes"]


_quota_options: Final = option_group(
    click.option(
        "--bytes",
        "bytes_max",
        metavar="SIZE",
        help="Maximum total size, counting all versions and incomplete multipart uploads, or 'none'. "
        "Does not change the object limit.",
    ),
    click.option(
        "--objects",
        "objects_max",
        metavar="COUNT",
        help="Maximum number of objects, counting all versions, or 'none'. Does not change the size limit.",
    ),
    click.option("--remove", "removes", is_flag=True, help="Remove both limits."),
)
"""The options that bucket quotas and account quotas share."""


@admin_command(
    bucket,
    "quota",
    "Show a bucket's usage and quota, or set the quota.",
    "  objstore-node bucket quota photos\n  objstore-node bucket quota photos --bytes 10GiB --objects 100000\n"
    "  objstore-node bucket quota photos --objects none\n  objstore-node bucket quota photos --remove",
    reads=_only_shows,
)
@click.argument("name")
@_quota_options
async def bucket_quota(
    client: AdminClient, name: str, bytes_max: str | None, objects_max: str | None, *, removes: bool
) -> None:

    async def read() -> dict[str, str]:
        return dict(
            re.findall(r"<(\w+)>(\d+)<", (await client.bucket("GET", name, "quota")).decode())
        )

    async def write(limits: dict[str, str]) -> None:
        elements = "".join(f"<{one}>{limit}</{one}>" for one, limit in limits.items())
        document = f"<QuotaConfiguration>{elements}</QuotaConfiguration>"
        await client.bucket("PUT", name, "quota", document.encode())

    await update_quota(read, write, bytes_max, objects_max, removes=removes)


@click.group(short_help="Manage accounts (tenants).")
def account() -> None:
    """Manage accounts (tenants). Each account has its own buckets, users and policies.

    Most deployments need only the root account, with policies that give its users access to buckets.

    \b
    Examples:
      objstore-node account add newspaper
      objstore-node account list
    """  # noqa: D301 - what click reads


@admin_command(
    account,
    "add",
    "Create an account with a root access key.\n\nThe key has full access to the account. Its secret key is shown only once.",
    "  objstore-node account add newspaper",
)
@click.argument("name")
async def add_account(client: AdminClient, name: str) -> None:
    print_key(await client("iam", "CreateAccount", AccountName=name))


@admin_command(
    account,
    "list",
    "List accounts and their access keys.",
    "  objstore-node account list",
    reads=True,
)
async def list_accounts(client: AdminClient) -> None:
    for found in await client.members("ListAccounts", "Accounts"):
        keys = " ".join(item.text or "" for item in found.iterfind("AccessKeyIds/member"))
        echo(f"{found.findtext('Name', ''):<20} {found.findtext('Id')}  {keys}")


@admin_command(
    account, "remove", "Delete an empty account.", "  objstore-node account remove newspaper"
)
@click.argument("name")
async def remove_account(client: AdminClient, name: str) -> None:
    await client("iam", "DeleteAccount", AccountName=name)


@admin_command(
    account,
    "add-key",
    "Create a second root access key for an account, for key rotation.",
    "  objstore-node account add-key newspaper",
)
@click.argument("name")
async def add_account_key(client: AdminClient, name: str) -> None:
    print_key(await client("iam", "CreateAccountKey", AccountName=name))


@admin_command(
    account,
    "remove-key",
    "Delete a root access key of an account. It stops working immediately.",
    "  objstore-node account remove-key newspaper AKIA...",
)
@click.argument("name")
@click.argument("access_key", metavar="KEY")
async def remove_account_key(client: AdminClient, name: str, access_key: str) -> None:
    await client("iam", "DeleteAccountKey", AccountName=name, AccessKeyId=access_key)


@admin_command(
    account,
    "quota",
    "Show an account's usage and quota, or set the quota.\n\nThe quota applies to the total of all its buckets.",
    "  objstore-node account quota newspaper --bytes 1TiB\n  objstore-node account quota newspaper --remove",
    reads=_only_shows,
)
@click.argument("name")
@_quota_options
async def account_quota(
    client: AdminClient, name: str, bytes_max: str | None, objects_max: str | None, *, removes: bool
) -> None:

    async def read() -> dict[str, str]:
        response = await client("iam", "GetAccountQuota", AccountName=name)
        return {one.tag: one.text or "" for one in response.iterfind("GetAccountQuotaResult/*")}

    async def write(limits: dict[str, str]) -> None:
        await client("iam", "PutAccountQuota", AccountName=name, **limits)

    await update_quota(read, write, bytes_max, objects_max, removes=removes)


async def update_quota(
    read: Callable[[], Awaitable[dict[str, str]]],
    write: Callable[[dict[str, str]], Awaitable[None]],
    size: str | None,
    count: str | None,
    *,
    removes: bool,
) -> None:
    """Change the given limits and print the usage. The server replaces both at once, so the other is resent unless `removes`."""
    given = zip(_LIMITS, (size, count), strict=True)
    changes = {name: _parse_limit(name, text) for name, text in given if text is not None}
    if changes or removes:
        limits = ({} if removes else await read()) | changes
        await write({name: limits[name] for name in _LIMITS if limits.get(name)})
    shown = await read()
    for name in _LIMITS:
        echo(f"{name:<8} {shown[f'Used{name}']} of {shown.get(name, 'no limit')}")
    if size := shown.get("SnapshotBytes"):
        echo(f"Snapshots retain {size} bytes of deleted and overwritten objects.")
    if size := shown.get("SharedBytes"):
        echo(f"Renamed and restored objects add nothing: their {size} bytes count once.")


def _parse_limit(name: str, text: str) -> str:
    """Return a limit in decimal digits, or an empty string for `none`."""
    if text.lower() == "none":
        return ""
    try:
        if name == "Bytes":
            return str(parse_size(text))
        return str(click.IntRange(0).convert(int(text), None, None))
    except (ValueError, click.BadParameter) as error:
        raise click.BadParameter(str(error), param_hint=f"--{name.lower()}") from error
