"""Commands for users, keys, policies and access decisions. Slow imports are deferred, so that `--help` is fast."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from objstore.cli.admin.access_keys import chosen_key, create_key, key_options
from objstore.cli.admin.command import admin_command
from objstore.cli.options import hidden_alias
from objstore.cli.output import echo

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["access", "key", "policy", "user"]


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


@admin_command(
    user, "list", "List users and their policies.", "  objstore-node user list", reads=True
)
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


@admin_command(
    key, "list", "List a user's access keys.", "  objstore-node key list backup", reads=True
)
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


@admin_command(policy, "list", "List all policies.", "  objstore-node policy list", reads=True)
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


@admin_command(
    access,
    "explain",
    "Show whether a user may perform an action, and which policy decides.\n\nExit code: 0 allowed; 1 denied.",
    "  objstore-node access explain --user backup --action s3:GetObject photos/2027/a.jpg",
    reads=True,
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
    reads=True,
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
