"""The commands that manage users, keys, policies, buckets and accounts. Only what their help needs is imported here."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec

import click

from objstore.cli.admin.quota import update_quota
from objstore.cli.errors import print_startup_error
from objstore.cli.output import echo, echo_json
from objstore.model.startup import StartupError

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element

    from objstore.cli.admin.client import Ask

__all__ = ["access", "account", "asking_command", "bucket", "key", "policy", "user"]

P = ParamSpec("P")

_SHARED: Final = """

Works beside the running server and without it. The store is the one that the server's settings name; --data names another.
"""


def asking_command(
    group: click.Group, name: str, short_help: str, examples: str
) -> Callable[[Callable[Concatenate[Ask, P], Awaitable[int | None]]], click.Command]:
    """Make a command of a function that asks the store."""

    def make(function: Callable[Concatenate[Ask, P], Awaitable[int | None]]) -> click.Command:
        @wraps(function)
        def run(
            *, data: tuple[Path, ...], url: str | None, config: Path | None, **given: Any
        ) -> int:
            return _run(lambda ask: function(ask, **given), data, url, config)  # type: ignore[call-arg]  # click knows them

        text = f"{short_help}{_SHARED}\n\b\nExamples:\n{examples}"
        decorated = click.option(
            "--config",
            type=click.Path(path_type=Path, readable=False),
            metavar="FILE",
            help="The settings file of the server.  [env OBJSTORE_CONFIG]",
        )(run)
        decorated = click.option(
            "--url", metavar="URL", help="Where the server answers.  [default: from the settings]"
        )(decorated)
        decorated = click.option(
            "--data",
            multiple=True,
            type=click.Path(path_type=Path, readable=False),
            metavar="DIR",
            help="A directory of the store; repeat it for each.",
        )(decorated)
        return group.command(name, help=text, short_help=short_help)(decorated)

    return make


def _run(
    work: Callable[[Ask], Awaitable[int | None]],
    data: tuple[Path, ...],
    url: str | None,
    config: Path | None,
) -> int:
    import anyio  # noqa: PLC0415 - see the module docstring

    from objstore.cli.admin.client import Refused, administration  # noqa: PLC0415

    async def main() -> int:
        async with administration(data, url=url, config=config) as ask:
            try:
                return await work(ask) or 0
            except Refused as refusal:
                echo(f"{refusal.code}: {refusal}", err=True)
                return 1
            except UnicodeEncodeError:
                echo("InvalidArgument: An argument is not valid UTF-8.", err=True)
                return 1

    try:
        return anyio.run(main)
    except StartupError as refusal:
        return print_startup_error(refusal, "objstore-node cannot reach the store:")


@click.group(short_help="Users with keys and policies of their own.")
def user() -> None:
    """Manage users: each has keys, and may what his policies say.

    \b
    Examples:
      objstore-node user add backup --policy readwrite
      objstore-node user list
    """  # noqa: D301 - what click reads


@click.group(short_help="Access keys of users.")
def key() -> None:
    """Manage access keys. To change one make a second, use it, then remove the first.

    \b
    Examples:
      objstore-node key add backup
      objstore-node key remove backup AKIA...
    """  # noqa: D301 - what click reads


@click.group(short_help="Policies, and who has them.")
def policy() -> None:
    """Manage policies, in the language of IAM. Built in: readonly, readwrite, writeonly, consoleAdmin, and those of AWS.

    Commands take a policy's name or its ARN. A name that both a built-in policy and one of yours have needs the ARN.

    \b
    Examples:
      objstore-node policy list
      objstore-node policy attach backup readonly
    """  # noqa: D301 - what click reads


@click.group(short_help="Buckets, and who else may use them.")
def bucket() -> None:
    """Manage buckets and their policies.

    \b
    Examples:
      objstore-node bucket list
      objstore-node bucket policy photos policy.json
    """  # noqa: D301 - what click reads


@click.group(short_help="Why something is allowed or refused.")
def access() -> None:
    """Explain decisions.

    \b
    Examples:
      objstore-node access refused
      objstore-node access explain --user ann --action s3:GetObject box/k
    """  # noqa: D301 - what click reads


@asking_command(
    user,
    "add",
    "Make a user with a key pair; shows the secret this once.",
    "  objstore-node user add backup --policy readwrite\n  objstore-node user add ann --data ./data",
)
@click.argument("name")
@click.option(
    "--policy",
    "policies",
    multiple=True,
    metavar="NAME",
    help="Name or ARN of a policy; repeatable.",
)
async def add_user(ask: Ask, name: str, policies: tuple[str, ...]) -> None:
    """See the help."""
    from objstore.cli.admin.policy_names import all_policies, resolve  # noqa: PLC0415

    known = await all_policies(ask) if policies else []
    arns = [resolve(one, known) for one in policies]
    await ask("iam", "CreateUser", UserName=name)
    try:
        for arn in arns:
            await ask("iam", "AttachUserPolicy", UserName=name, PolicyArn=arn)
        made = await ask("iam", "CreateAccessKey", UserName=name)
    except Exception:
        await _delete_user(ask, name)  # all or nothing, so that the corrected command works
        raise
    _show_key(made)


@asking_command(user, "list", "List users and what they may.", "  objstore-node user list")
async def list_users(ask: Ask) -> None:
    """See the help."""
    from objstore.cli.admin import policy_names  # noqa: PLC0415

    for found in await ask.members("ListUsers", "Users"):
        name = found.findtext("UserName", "")
        policies = list(map(policy_names.label, await policy_names.attached_policies(ask, name)))
        for member in await ask.members("ListUserPolicies", "PolicyNames", UserName=name):
            inline = member.text or ""
            is_ambiguous = inline in policies or policy_names.built_in_named(inline)
            policies.append(f"{inline} (inline)" if is_ambiguous else inline)
        echo(f"{name:<20} {', '.join(policies) or 'no policy'}")


@asking_command(
    user,
    "remove",
    "Remove a user with his keys and his own policies.",
    "  objstore-node user remove backup",
)
@click.argument("name")
async def remove_user(ask: Ask, name: str) -> None:
    """See the help."""
    await _delete_user(ask, name)


async def _delete_user(ask: Ask, name: str) -> None:
    for listing, element, action, parameter in (
        ("ListAccessKeys", "AccessKeyMetadata", "DeleteAccessKey", "AccessKeyId"),
        ("ListAttachedUserPolicies", "AttachedPolicies", "DetachUserPolicy", "PolicyArn"),
        ("ListUserPolicies", "PolicyNames", "DeleteUserPolicy", "PolicyName"),
        ("ListGroupsForUser", "Groups", "RemoveUserFromGroup", "GroupName"),
    ):
        for member in await ask.members(listing, element, UserName=name):
            value = member.findtext(parameter) or member.text or ""
            await ask("iam", action, UserName=name, **{parameter: value})
    await ask("iam", "DeleteUser", UserName=name)


@asking_command(
    key,
    "add",
    "Make another key pair; shows the secret this once.",
    "  objstore-node key add backup",
)
@click.argument("user_name", metavar="USER")
async def add_key(ask: Ask, user_name: str) -> None:
    """See the help."""
    _show_key(await ask("iam", "CreateAccessKey", UserName=user_name))


@asking_command(key, "list", "List the keys of a user.", "  objstore-node key list backup")
@click.argument("user_name", metavar="USER")
async def list_keys(ask: Ask, user_name: str) -> None:
    """See the help."""
    for found in await ask.members("ListAccessKeys", "AccessKeyMetadata", UserName=user_name):
        parts = [found.findtext(name, "") for name in ("AccessKeyId", "Status", "CreateDate")]
        echo("  ".join(parts))


@asking_command(
    key,
    "remove",
    "Take a key away; it is refused at once.",
    "  objstore-node key remove backup AKIA...",
)
@click.argument("user_name", metavar="USER")
@click.argument("access_key", metavar="KEY")
async def remove_key(ask: Ask, user_name: str, access_key: str) -> None:
    """See the help."""
    await ask("iam", "DeleteAccessKey", UserName=user_name, AccessKeyId=access_key)


@asking_command(policy, "list", "List all policies.", "  objstore-node policy list")
async def list_policies(ask: Ask) -> None:
    """See the help."""
    for found in await ask.members("ListPolicies", "Policies"):
        echo(f"{found.findtext('PolicyName', ''):<24} {found.findtext('Arn')}")


@asking_command(
    policy,
    "add",
    "Make a policy from a file with its JSON.",
    "  objstore-node policy add photos policy.json",
)
@click.argument("name")
@click.argument("file", type=click.File("rb"))
async def add_policy(ask: Ask, name: str, file: Any) -> None:
    """See the help."""
    from objstore.cli.admin.policy_file import send_policy  # noqa: PLC0415
    from objstore.cli.admin.policy_names import built_in_named  # noqa: PLC0415

    await send_policy(
        file, lambda text: ask("iam", "CreatePolicy", PolicyName=name, PolicyDocument=text)
    )
    if built_in := built_in_named(name):
        echo(f"Note: {built_in} has the same name. Attach either one by its ARN.", err=True)


@asking_command(
    policy, "attach", "Give a policy to a user.", "  objstore-node policy attach backup readonly"
)
@click.argument("user_name", metavar="USER")
@click.argument("name", metavar="POLICY")
async def attach_policy(ask: Ask, user_name: str, name: str) -> None:
    """See the help."""
    from objstore.cli.admin.policy_names import all_policies, resolve  # noqa: PLC0415

    arn = resolve(name, await all_policies(ask))
    await ask("iam", "AttachUserPolicy", UserName=user_name, PolicyArn=arn)


@asking_command(
    policy,
    "detach",
    "Take a policy away from a user.",
    "  objstore-node policy detach backup readonly",
)
@click.argument("user_name", metavar="USER")
@click.argument("name", metavar="POLICY")
async def detach_policy(ask: Ask, user_name: str, name: str) -> None:
    """See the help."""
    from objstore.cli.admin.policy_names import attached_policies, resolve  # noqa: PLC0415

    attached = await attached_policies(ask, user_name)
    arn = resolve(name, attached, missing=f"is not attached to user {user_name}")
    await ask("iam", "DetachUserPolicy", UserName=user_name, PolicyArn=arn)


@asking_command(bucket, "list", "List buckets.", "  objstore-node bucket list")
async def list_buckets(ask: Ask) -> None:
    """See the help."""
    for name in await ask.bucket_names():
        echo(name)


@asking_command(bucket, "add", "Make a bucket.", "  objstore-node bucket add photos")
@click.argument("name")
async def add_bucket(ask: Ask, name: str) -> None:
    """See the help."""
    await ask.bucket("PUT", name)


@asking_command(bucket, "remove", "Remove an empty bucket.", "  objstore-node bucket remove photos")
@click.argument("name")
async def remove_bucket(ask: Ask, name: str) -> None:
    """See the help."""
    await ask.bucket("DELETE", name)


@asking_command(
    bucket,
    "policy",
    "Show the policy of a bucket, replace it from a file, or remove it.",
    "  objstore-node bucket policy photos\n  objstore-node bucket policy photos policy.json\n"
    "  objstore-node bucket policy photos --remove",
)
@click.argument("name")
@click.argument("file", required=False, type=click.File("rb"))
@click.option("--remove", "removes", is_flag=True, help="Let nobody in but the owner.")
async def bucket_policy(ask: Ask, name: str, file: Any, *, removes: bool) -> None:
    """See the help."""
    from objstore.cli.admin.policy_file import send_policy  # noqa: PLC0415

    if file is not None and removes:
        raise click.UsageError("Give either FILE or --remove, not both.")
    if file is not None:
        await send_policy(file, lambda text: ask.bucket("PUT", name, "policy", text.encode()))
    elif removes:
        await ask.bucket("DELETE", name, "policy")
    else:
        echo_json((await ask.bucket("GET", name, "policy")).decode())


def _quota_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of a quota, which buckets and accounts have alike."""
    for option in (
        click.option("--remove", "removes", is_flag=True, help="Remove both limits."),
        click.option(
            "--objects",
            "objects_max",
            metavar="COUNT",
            help="Limit on all object versions, or 'none'. The size limit is kept.",
        ),
        click.option(
            "--bytes",
            "bytes_max",
            metavar="SIZE",
            help="Limit on all versions and incomplete uploads, or 'none'. The object limit is kept.",
        ),
    ):
        command = option(command)
    return command


@asking_command(
    bucket,
    "quota",
    "Show how much a bucket holds and may hold, or change that.",
    "  objstore-node bucket quota photos\n  objstore-node bucket quota photos --bytes 10GiB --objects 100000\n"
    "  objstore-node bucket quota photos --objects none\n  objstore-node bucket quota photos --remove",
)
@click.argument("name")
@_quota_options
async def bucket_quota(
    ask: Ask, name: str, bytes_max: str | None, objects_max: str | None, *, removes: bool
) -> None:
    """See the help."""

    async def read() -> dict[str, str]:
        return dict(re.findall(r"<(\w+)>(\d+)<", (await ask.bucket("GET", name, "quota")).decode()))

    async def write(limits: dict[str, str]) -> None:
        elements = "".join(f"<{one}>{limit}</{one}>" for one, limit in limits.items())
        document = f"<QuotaConfiguration>{elements}</QuotaConfiguration>"
        await ask.bucket("PUT", name, "quota", document.encode())

    await update_quota(read, write, bytes_max, objects_max, removes=removes)


@asking_command(
    access,
    "explain",
    "Say whether a user may do something, and by which statement.",
    "  objstore-node access explain --user backup --action s3:GetObject photos/2027/a.jpg",
)
@click.option("--user", "user_name", required=True, metavar="NAME", help="Whose right it is.")
@click.option(
    "--action", required=True, metavar="ACTION", help="As policies name it: s3:GetObject."
)
@click.argument("resource", metavar="BUCKET[/KEY]")
async def explain(ask: Ask, user_name: str, action: str, resource: str) -> int:
    """See the help."""
    identity = await ask("sts", "GetCallerIdentity")
    account = identity.findtext(".//Account", "")
    answer = await ask(
        "iam",
        "SimulatePrincipalPolicy",
        **{
            "PolicySourceArn": f"arn:aws:iam::{account}:user/{user_name}",
            "ActionNames.member.1": action,
            "ResourceArns.member.1": f"arn:aws:s3:::{resource}",
        },
    )
    is_allowed = answer.findtext(".//EvalDecision") == "allowed"
    kind = answer.findtext(".//SourcePolicyType")
    reason = (
        f"{kind}, {answer.findtext('.//SourcePolicyId')}" if kind else answer.findtext(".//value")
    )
    if not (is_allowed or kind):
        reason = f"nothing allows it ({reason})"
    echo(f"{'yes' if is_allowed else 'no'}: {reason}")
    return 0 if is_allowed else 1


@asking_command(
    access,
    "refused",
    "List who was refused what since the server started, and by which statement.",
    "  objstore-node access refused",
)
async def refused(ask: Ask) -> None:
    """See the help."""
    found = await ask.members("ListRefusedRequests", "RefusedRequests")
    for one in found:
        said = (one.findtext(name, "") for name in _OF_REFUSAL)
        echo("  ".join(said))
    if not found:
        echo("nobody was refused anything since the server started", err=True)


_OF_REFUSAL: Final = (
    *("LastRefused", "RequestId", "PrincipalArn", "ActionName", "ResourceArn"),
    "Reason",
)


# --- accounts -----------------------------------------------------------------------------------------------------


@click.group(short_help="Tenants: each has buckets, users and policies of its own.")
def account() -> None:
    """Manage accounts. Most stores need none: users of one account share its buckets by policies.

    \b
    Examples:
      objstore-node account add newspaper
      objstore-node account list
    """  # noqa: D301 - what click reads


@asking_command(
    account,
    "add",
    "Make an account with a key pair that may do everything in it; shows the secret this once.",
    "  objstore-node account add newspaper",
)
@click.argument("name")
async def add_account(ask: Ask, name: str) -> None:
    """See the help."""
    _show_key(await ask("iam", "CreateAccount", AccountName=name))


@asking_command(account, "list", "List accounts and their keys.", "  objstore-node account list")
async def list_accounts(ask: Ask) -> None:
    """See the help."""
    for found in await ask.members("ListAccounts", "Accounts"):
        keys = " ".join(item.text or "" for item in found.iterfind("AccessKeyIds/member"))
        echo(f"{found.findtext('Name', ''):<20} {found.findtext('Id')}  {keys}")


@asking_command(
    account, "remove", "Remove an empty account.", "  objstore-node account remove newspaper"
)
@click.argument("name")
async def remove_account(ask: Ask, name: str) -> None:
    """See the help."""
    await ask("iam", "DeleteAccount", AccountName=name)


@asking_command(
    account,
    "add-key",
    "Make another key pair for an account, to change the first.",
    "  objstore-node account add-key newspaper",
)
@click.argument("name")
async def add_account_key(ask: Ask, name: str) -> None:
    """See the help."""
    _show_key(await ask("iam", "CreateAccountKey", AccountName=name))


@asking_command(
    account,
    "remove-key",
    "Take a key of an account away; it is refused at once.",
    "  objstore-node account remove-key newspaper AKIA...",
)
@click.argument("name")
@click.argument("access_key", metavar="KEY")
async def remove_account_key(ask: Ask, name: str, access_key: str) -> None:
    """See the help."""
    await ask("iam", "DeleteAccountKey", AccountName=name, AccessKeyId=access_key)


@asking_command(
    account,
    "quota",
    "Show how much the buckets of an account hold and may hold together, or change that.",
    "  objstore-node account quota newspaper --bytes 1TiB\n  objstore-node account quota newspaper --remove",
)
@click.argument("name")
@_quota_options
async def account_quota(
    ask: Ask, name: str, bytes_max: str | None, objects_max: str | None, *, removes: bool
) -> None:
    """See the help."""

    async def read() -> dict[str, str]:
        answer = await ask("iam", "GetAccountQuota", AccountName=name)
        return {one.tag: one.text or "" for one in answer.iterfind("GetAccountQuotaResult/*")}

    async def write(limits: dict[str, str]) -> None:
        await ask("iam", "PutAccountQuota", AccountName=name, **limits)

    await update_quota(read, write, bytes_max, objects_max, removes=removes)


def _show_key(made: Element) -> None:
    echo(f"Access key    {made.findtext('.//AccessKeyId')}")
    echo(f"Secret key    {made.findtext('.//SecretAccessKey')}")
    echo("The secret is not shown again.", err=True)
