"""Commands for users, keys, policies, buckets and accounts. Slow imports are deferred, so that `--help` is fast."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec

import click

from objstore.cli.admin.access_keys import chosen_key, create_key, key_options, print_key
from objstore.cli.errors import RequestError, print_startup_error
from objstore.cli.options import PATH, config_option, hidden_alias, option_group
from objstore.cli.output import echo, echo_json
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["access", "account", "admin_command", "bucket", "key", "policy", "user"]

P = ParamSpec("P")

_SHARED: Final = """

Uses the running server, or opens the data directories itself if the server is stopped.
"""
_READING: Final = frozenset(
    {
        *("access denied", "access explain", "account list", "bucket list", "key list"),
        *("lifecycle preview", "locate", "master-keys list", "master-keys status", "pitr status"),
        *("policy list", "reports status", "scrub list", "scrub status", "search", "share list"),
        *("ldap list", "ldap test", "replication status", "replication verify"),
        *("warehouse list", "warehouse show"),
        *("schedule list", "snapshot credentials", "snapshot diff", "snapshot list"),
        *("status", "target list", "target test", "user list", "watch"),
    }
)
"""The commands that only read. On a stopped store, their changes to the control store are discarded."""
_LIMITS: Final = ("Bytes", "Objects")


def admin_command(
    group: click.Group, name: str, summary: str, examples: str
) -> Callable[[Callable[Concatenate[AdminClient, P], Awaitable[int | None]]], click.Command]:
    """Return a decorator that registers a function as a command and passes it a client for the store."""

    def make(
        function: Callable[Concatenate[AdminClient, P], Awaitable[int | None]],
    ) -> click.Command:
        @wraps(function)
        def run(
            *, data: tuple[Path, ...], url: str | None, config: Path | None, **given: Any
        ) -> int:
            command = f"{group.name} {name}" if group.name else name
            reads = command in _READING or bool(given.get("dry_run"))
            reads = reads or (command == "tolerance" and given["losses"] is None)
            return _run(lambda client: function(client, **given), data, url, config, reads=reads)  # type: ignore[call-arg]  # click knows them

        text = f"{summary}{_SHARED}\n\b\nExamples:\n{examples}"
        decorated = config_option(run)
        decorated = click.option(
            "--url", metavar="URL", help="S3 endpoint of the server.  [default: from the settings]"
        )(decorated)
        decorated = click.option(
            "--data",
            multiple=True,
            type=PATH,
            metavar="DIR",
            help="Data directory of the store (repeatable).  [default: from the settings]",
        )(decorated)
        short_help = summary.partition("\n")[0]
        return group.command(name, help=text, short_help=short_help)(decorated)

    return make


def _run(
    work: Callable[[AdminClient], Awaitable[int | None]],
    data: tuple[Path, ...],
    url: str | None,
    config: Path | None,
    *,
    reads: bool,
) -> int:
    import asyncio  # noqa: PLC0415 - see the module docstring

    from objstore.cli.admin.client import administration  # noqa: PLC0415

    async def main() -> int:
        async with administration(data, url=url, config=config, is_reading=reads) as client:
            try:
                return await work(client) or 0
            except RequestError as error:
                echo(f"{error.code}: {error}", err=True)
                return 1
            except UnicodeEncodeError:
                echo("InvalidArgument: An argument is not valid UTF-8.", err=True)
                return 1

    try:
        return asyncio.run(main())
    except StartupError as error:
        return print_startup_error(error, "objstore-node cannot reach the store:")


@click.group(short_help="Manage IAM users.")
def user() -> None:
    """Manage IAM users. A user signs requests with an access key and gets permissions from policies.

    \b
    Examples:
      objstore-node user add backup --policy readwrite
      objstore-node user list
    """  # noqa: D301 - what click reads


@click.group(short_help="Manage the access keys of users.")
def key() -> None:
    """Manage the access keys of users. To rotate a key, add a second one, switch clients to it, then remove the first.

    \b
    Examples:
      objstore-node key add backup
      objstore-node key remove backup AKIA...
    """  # noqa: D301 - what click reads


@click.group(short_help="Manage IAM policies.")
def policy() -> None:
    """Manage IAM policies. The built-in ones are readonly, readwrite, writeonly, consoleAdmin and several AWS managed policies.

    Commands accept a policy's name or ARN. Use the ARN if one of your policies has the same name as a built-in one.

    \b
    Examples:
      objstore-node policy list
      objstore-node policy attach backup readonly
    """  # noqa: D301 - what click reads


@click.group(short_help="Manage buckets, bucket policies and quotas.")
def bucket() -> None:
    """Manage buckets, bucket policies and quotas.

    \b
    Examples:
      objstore-node bucket list
      objstore-node bucket policy photos policy.json
    """  # noqa: D301 - what click reads


@click.group(short_help="Find out why requests are allowed or denied.")
def access() -> None:
    """Find out why requests are allowed or denied.

    \b
    Examples:
      objstore-node access denied
      objstore-node access explain --user ann --action s3:GetObject photos/a.jpg
    """  # noqa: D301 - what click reads


@admin_command(
    user,
    "add",
    "Create a user with an access key.\n\nA generated secret key is shown only once.",
    "  objstore-node user add backup --policy readwrite\n"
    "  objstore-node user add app --access-key app --secret-key-file secret.txt",
)
@click.argument("name")
@click.option(
    "--policy",
    "policies",
    multiple=True,
    metavar="NAME",
    help="Name or ARN of a policy to attach (repeatable).",
)
@key_options
async def add_user(
    client: AdminClient, /, name: str, policies: tuple[str, ...], **credentials: Any
) -> None:
    from objstore.cli.admin.policies import all_policies, resolve  # noqa: PLC0415

    chosen = chosen_key(**credentials)
    known = await all_policies(client) if policies else []
    arns = [resolve(one, known) for one in policies]
    await client("iam", "CreateUser", UserName=name)
    try:
        for arn in arns:
            await client("iam", "AttachUserPolicy", UserName=name, PolicyArn=arn)
        await create_key(client, name, chosen)
    except Exception:
        await _delete_user(client, name)  # all or nothing, so that the corrected command works
        raise


@admin_command(user, "list", "List users and their policies.", "  objstore-node user list")
async def list_users(client: AdminClient) -> None:
    from objstore.cli.admin import policies  # noqa: PLC0415

    for found in await client.members("ListUsers", "Users"):
        name = found.findtext("UserName", "")
        labels = list(map(policies.label, await policies.attached_policies(client, name)))
        for member in await client.members("ListUserPolicies", "PolicyNames", UserName=name):
            inline = member.text or ""
            is_ambiguous = inline in labels or policies.built_in_named(inline)
            labels.append(f"{inline} (inline)" if is_ambiguous else inline)
        echo(f"{name:<20} {', '.join(labels) or 'no policy'}")


@admin_command(
    user,
    "remove",
    "Delete a user, including the user's access keys and inline policies.",
    "  objstore-node user remove backup",
)
@click.argument("name")
async def remove_user(client: AdminClient, name: str) -> None:
    await _delete_user(client, name)


async def _delete_user(client: AdminClient, name: str) -> None:
    for listing, element, action, parameter in (
        ("ListAccessKeys", "AccessKeyMetadata", "DeleteAccessKey", "AccessKeyId"),
        ("ListAttachedUserPolicies", "AttachedPolicies", "DetachUserPolicy", "PolicyArn"),
        ("ListUserPolicies", "PolicyNames", "DeleteUserPolicy", "PolicyName"),
        ("ListGroupsForUser", "Groups", "RemoveUserFromGroup", "GroupName"),
    ):
        for member in await client.members(listing, element, UserName=name):
            value = member.findtext(parameter) or member.text or ""
            await client("iam", action, UserName=name, **{parameter: value})
    await client("iam", "DeleteUser", UserName=name)


@admin_command(
    key,
    "add",
    "Create an access key for a user.\n\nA user can have two keys. A generated secret key is shown only once.",
    "  objstore-node key add backup\n  objstore-node key add app --access-key app2 --secret-key-file secret.txt",
)
@click.argument("user_name", metavar="USER")
@key_options
async def add_key(client: AdminClient, /, user_name: str, **credentials: Any) -> None:
    await create_key(client, user_name, chosen_key(**credentials))


@admin_command(key, "list", "List a user's access keys.", "  objstore-node key list backup")
@click.argument("user_name", metavar="USER")
async def list_keys(client: AdminClient, user_name: str) -> None:
    for found in await client.members("ListAccessKeys", "AccessKeyMetadata", UserName=user_name):
        parts = [found.findtext(name, "") for name in ("AccessKeyId", "Status", "CreateDate")]
        echo("  ".join(parts))


@admin_command(
    key,
    "remove",
    "Delete an access key. It stops working immediately.",
    "  objstore-node key remove backup AKIA...",
)
@click.argument("user_name", metavar="USER")
@click.argument("access_key", metavar="KEY")
async def remove_key(client: AdminClient, user_name: str, access_key: str) -> None:
    await client("iam", "DeleteAccessKey", UserName=user_name, AccessKeyId=access_key)


@admin_command(policy, "list", "List all policies.", "  objstore-node policy list")
async def list_policies(client: AdminClient) -> None:
    for found in await client.members("ListPolicies", "Policies"):
        echo(f"{found.findtext('PolicyName', ''):<24} {found.findtext('Arn')}")


@admin_command(
    policy,
    "add",
    "Create a policy from a JSON file.",
    "  objstore-node policy add photos policy.json",
)
@click.argument("name")
@click.argument("file", type=click.File("rb"))
async def add_policy(client: AdminClient, name: str, file: Any) -> None:
    from objstore.cli.admin.policies import built_in_named, send_policy  # noqa: PLC0415

    await send_policy(
        file, lambda text: client("iam", "CreatePolicy", PolicyName=name, PolicyDocument=text)
    )
    if built_in := built_in_named(name):
        echo(f"Note: {built_in} has the same name. Attach either one by its ARN.", err=True)


@admin_command(
    policy, "attach", "Attach a policy to a user.", "  objstore-node policy attach backup readonly"
)
@click.argument("user_name", metavar="USER")
@click.argument("name", metavar="POLICY")
async def attach_policy(client: AdminClient, user_name: str, name: str) -> None:
    from objstore.cli.admin.policies import all_policies, resolve  # noqa: PLC0415

    arn = resolve(name, await all_policies(client))
    await client("iam", "AttachUserPolicy", UserName=user_name, PolicyArn=arn)


@admin_command(
    policy,
    "detach",
    "Detach a policy from a user.",
    "  objstore-node policy detach backup readonly",
)
@click.argument("user_name", metavar="USER")
@click.argument("name", metavar="POLICY")
async def detach_policy(client: AdminClient, user_name: str, name: str) -> None:
    from objstore.cli.admin.policies import attached_policies, resolve  # noqa: PLC0415

    attached = await attached_policies(client, user_name)
    arn = resolve(name, attached, missing=f"is not attached to user {user_name}")
    await client("iam", "DetachUserPolicy", UserName=user_name, PolicyArn=arn)


@admin_command(bucket, "list", "List buckets.", "  objstore-node bucket list")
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


@admin_command(
    access,
    "explain",
    "Show whether a user may perform an action, and which policy decides.\n\nExit code: 0 allowed; 1 denied.",
    "  objstore-node access explain --user backup --action s3:GetObject photos/2027/a.jpg",
)
@click.option(
    "--user",
    "user_name",
    required=True,
    metavar="NAME",
    help="User to evaluate; `ldap:NAME` for an LDAP user.",
)
@click.option("--action", required=True, metavar="ACTION", help="IAM action, such as s3:GetObject.")
@click.argument("resource", metavar="BUCKET[/KEY]")
async def explain(client: AdminClient, user_name: str, action: str, resource: str) -> int:
    identity = await client("sts", "GetCallerIdentity")
    account = identity.findtext(".//Account", "")
    response = await client(
        "iam",
        "SimulatePrincipalPolicy",
        **{
            "PolicySourceArn": f"arn:aws:iam::{account}:user/{user_name}",
            "ActionNames.member.1": action,
            "ResourceArns.member.1": f"arn:aws:s3:::{resource}",
        },
    )
    is_allowed = response.findtext(".//EvalDecision") == "allowed"
    kind = response.findtext(".//SourcePolicyType")
    reason = (
        f"{kind}, {response.findtext('.//SourcePolicyId')}"
        if kind
        else response.findtext(".//value")
    )
    if not (is_allowed or kind):
        reason = f"no policy allows it ({reason})"
    echo(f"{'yes' if is_allowed else 'no'}: {reason}")
    return 0 if is_allowed else 1


@admin_command(
    access,
    "denied",
    "List the requests denied since the server started, with the reasons.",
    "  objstore-node access denied",
)
async def denied(client: AdminClient) -> None:
    found = await client.members("ListRefusedRequests", "RefusedRequests")
    for one in found:
        echo("  ".join(one.findtext(name, "") for name in _DENIAL_FIELDS))
    if not found:
        echo("No requests have been denied since the server started.", err=True)


access.add_command(hidden_alias(denied, "refused"))

_DENIAL_FIELDS: Final = (
    *("LastRefused", "RequestId", "PrincipalArn", "ActionName", "ResourceArn"),
    "Reason",
)


# --- accounts -----------------------------------------------------------------------------------------------------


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
    account, "list", "List accounts and their access keys.", "  objstore-node account list"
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
    from objstore.config.sources import parse_bytes  # noqa: PLC0415 - `--help` does not need it

    if text.lower() == "none":
        return ""
    try:
        if name == "Bytes":
            return str(parse_bytes(text))
        return str(click.IntRange(0).convert(int(text), None, None))
    except (ValueError, click.BadParameter) as error:
        raise click.BadParameter(str(error), param_hint=f"--{name.lower()}") from error
