"""Commands for users, keys, policies and access decisions."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

import click

from objstore.cli.admin import api
from objstore.cli.admin.access_keys import chosen_key, create_key, key_options, print_all_keys
from objstore.cli.admin.command import admin_command
from objstore.cli.admin.policies import (
    all_policies,
    attached_policies,
    bucket_access,
    built_in_named,
    delete_policy,
    find_arn,
    label,
    resolve,
    send_policy,
)
from objstore.cli.admin.warehouse_keys import warn_of_derived_keys
from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.errors import RequestError
from objstore.cli.options import command_group, hidden_alias, option_group
from objstore.cli.output import echo, echo_json, echo_response
from objstore.model.plural import counted

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element

__all__ = ["access", "key", "policy", "user"]


user: Final = command_group(
    "user",
    "Manage IAM users. A user signs requests with an access key and gets permissions from policies.",
    "user add backup --policy readwrite",
    "user list",
)


key: Final = command_group(
    "key",
    "Manage the access keys of users. To rotate a key, add a second one, switch clients to it, then remove the first.",
    "key add backup",
    "key remove backup AKIA...",
)


policy: Final = command_group(
    "policy",
    "Manage IAM policies. The built-in ones are readonly, readwrite, writeonly, consoleAdmin and several AWS managed "
    "policies.\n\nCommands accept a policy's name or ARN. Use the ARN if one of your policies has the same name as a built-in "
    "one.",
    "policy list",
    "policy attach readonly --user backup",
)


access: Final = command_group(
    "access",
    "Find out why requests are allowed, denied or rejected.",
    "access denied",
    "access rejected",
    "access explain --user ann --action s3:GetObject photos/a.jpg",
)


@admin_command(
    user,
    "add",
    "Create a user with an access key.\n\nA generated secret key is shown only once. "
    "With --json, the keys are `access_key` and `secret_key`.\n\n"
    "--bucket does not allow ListBuckets, so `aws s3 ls` is denied unless the server runs with --list-accessible-buckets. "
    "Name the bucket instead: `aws s3 ls s3://photos`.",
    "user add app --bucket photos --json",
    "user add backup --policy readwrite",
    "user add app --access-key app --secret-key-file secret.txt",
)
@click.argument("name")
@click.option(
    "--policy",
    "policies",
    multiple=True,
    metavar="NAME",
    help="Name or ARN of a policy to attach (repeatable).",
)
@click.option(
    "--bucket",
    "buckets",
    multiple=True,
    metavar="NAME",
    help="Allow listing, reading, writing and deleting the objects of this bucket (repeatable).",
)
@click.option("--read-only", is_flag=True, help="With --bucket, allow only listing and reading.")
@key_options
async def add_user(
    client: api.Client,
    /,
    *,
    name: str,
    policies: tuple[str, ...],
    buckets: tuple[str, ...],
    read_only: bool,
    is_json: bool,
    **credentials: Any,
) -> None:
    if read_only and not buckets:
        raise click.UsageError(
            "--read-only needs --bucket. For all buckets, use --policy readonly."
        )
    inline = bucket_access(buckets, may_write=not read_only)
    chosen = chosen_key(**credentials)
    known = await all_policies(client) if policies else []
    arns = [resolve(one, known) for one in policies]
    for bucket in buckets:
        try:
            await client.bucket("GET", bucket, "location")
        except RequestError as error:  # The credentials need no permission on the bucket.
            if error.code == "NoSuchBucket":
                echo(f"Warning: bucket {bucket} does not exist. `bucket add` creates it.", err=True)
    await client("iam", "CreateUser", UserName=name)
    try:
        for arn in arns:
            await client("iam", "AttachUserPolicy", UserName=name, PolicyArn=arn)
        if buckets:
            await client(
                "iam",
                "PutUserPolicy",
                UserName=name,
                PolicyName="bucket-access",
                PolicyDocument=inline,
            )
        await create_key(client, name, chosen, is_json=is_json)
    except Exception:
        try:
            await _delete_user(client, name)  # all or nothing, so that the corrected command works
        except RequestError as error:
            echo(f"The incomplete user {name} could not be removed: {error}", err=True)
        raise


@admin_command(user, "list", "List users and their policies.", "user list", reads=True)
async def list_users(client: api.Client, *, is_json: bool) -> None:
    users = []
    lines = []
    for found in await client.members("ListUsers", "Users"):
        name = found.findtext("UserName", "")
        arns = await attached_policies(client, name)
        inlines = [
            one.text or ""
            for one in await client.members("ListUserPolicies", "PolicyNames", UserName=name)
        ]
        labels = list(map(label, arns))
        for inline in inlines:
            is_ambiguous = inline in labels or built_in_named(inline)
            labels.append(f"{inline} (inline)" if is_ambiguous else inline)
        users.append(
            _fields(found, name="UserName", arn="Arn")
            | {"policies": arns, "inline_policies": inlines}
        )
        lines.append(f"{name:<20} {', '.join(labels) or 'no policy'}")
    echo_response({"users": users}, lines, is_json=is_json)


def _fields(element: Element, **tags: str) -> dict[str, str]:
    """Return the texts of an element's children, under their keys in JSON output."""
    return {key: element.findtext(tag, "") for key, tag in tags.items()}


@admin_command(
    user,
    "remove",
    "Delete a user, including the user's access keys and inline policies.",
    "user remove backup",
    done="Removed the user {name} and its access keys.",
)
@click.argument("name")
@yes_option
async def remove_user(client: api.Client, name: str) -> None:
    confirm(f"This deletes the user {name} and all of the user's access keys.")
    await _delete_user(client, name)


async def _delete_user(client: api.Client, name: str) -> None:
    """Delete a user and what it holds. The first attempt shows a missing permission before anything is lost."""
    try:
        await client("iam", "DeleteUser", UserName=name)
    except RequestError as error:
        if error.code != "DeleteConflict":
            raise
    else:
        return
    # The user still has keys, policies or groups, which must go first.
    steps: list[tuple[str, dict[str, str]]] = []
    for listing, element, action, parameter in (
        ("ListAccessKeys", "AccessKeyMetadata", "DeleteAccessKey", "AccessKeyId"),
        ("ListAttachedUserPolicies", "AttachedPolicies", "DetachUserPolicy", "PolicyArn"),
        ("ListUserPolicies", "PolicyNames", "DeleteUserPolicy", "PolicyName"),
        ("ListGroupsForUser", "Groups", "RemoveUserFromGroup", "GroupName"),
    ):
        for member in await client.members(listing, element, UserName=name):
            value = member.findtext(parameter) or member.text or ""
            steps.append((action, {parameter: value}))
    if any(parameters.get("AccessKeyId") == client.access_key for _, parameters in steps):
        raise RequestError("DeleteConflict", "A user cannot remove itself. Use other credentials.")
    for done, (action, parameters) in enumerate([*steps, ("DeleteUser", {})]):
        try:
            await client("iam", action, UserName=name, **parameters)
        except RequestError as error:
            note = (
                " The user is partly removed: correct this, and repeat the command." if done else ""
            )
            raise RequestError(error.code, f"{error}{note}") from error


@admin_command(
    key,
    "add",
    "Create an access key for a user.\n\nA user can have two keys. A generated secret key is shown only once.",
    "key add backup",
    "key add app --access-key app2 --secret-key-file secret.txt",
)
@click.argument("user_name", metavar="USER")
@key_options
async def add_key(
    client: api.Client, /, user_name: str, *, is_json: bool, **credentials: Any
) -> None:
    await create_key(client, user_name, chosen_key(**credentials), is_json=is_json)


@admin_command(
    key,
    "list",
    "List a user's access keys.\n\nName an OIDC user as `oidc:NAME`, and all of them as `oidc:*`. "
    "--all prints the owner, the kind, the time of creation and the ID of each key.",
    "key list backup",
    "key list --all",
    "key list 'oidc:*'",
    reads=True,
)
@click.argument("user_name", metavar="[USER]", required=False)
@click.option(
    "--all",
    "is_all",
    is_flag=True,
    help="List the keys of all users and accounts, including service accounts.",
)
async def list_keys(
    client: api.Client, user_name: str | None, *, is_all: bool, is_json: bool
) -> None:
    if is_all == (user_name is not None):
        raise click.UsageError("Use either USER or --all.")
    if user_name is None:
        await print_all_keys(client, is_json=is_json)
        return
    found = await client.members("ListAccessKeys", "AccessKeyMetadata", UserName=user_name)
    keys = [
        _fields(one, access_key="AccessKeyId", status="Status", created="CreateDate")
        | (
            _fields(one, expires="Expiration", user="UserName")
            if one.findtext("Expiration")
            else {}
        )
        for one in found
    ]
    echo_response({"keys": keys}, ("  ".join(one.values()) for one in keys), is_json=is_json)
    if any(one.findtext("Origin") == "derived" for one in found):
        await warn_of_derived_keys(client, user_name.removeprefix("iceberg-"))


@admin_command(
    key,
    "remove",
    "Delete an access key. It stops working immediately.",
    "key remove backup AKIA...",
    done="Removed the access key {access_key} of {user_name}.",
)
@click.argument("user_name", metavar="USER")
@click.argument("access_key", metavar="KEY")
@yes_option
async def remove_key(client: api.Client, user_name: str, access_key: str) -> None:
    confirm(f"This deletes the access key {access_key}. Clients that use it stop working.")
    await client("iam", "DeleteAccessKey", UserName=user_name, AccessKeyId=access_key)


@admin_command(policy, "list", "List all policies.", "policy list", reads=True)
async def list_policies(client: api.Client, *, is_json: bool) -> None:
    found = [
        _fields(one, name="PolicyName", arn="Arn")
        for one in await client.members("ListPolicies", "Policies")
    ]
    echo_response(
        {"policies": found}, (f"{one['name']:<24} {one['arn']}" for one in found), is_json=is_json
    )


_inline_option: Final = click.option(
    "--user", "user_name", metavar="USER", help="POLICY is an inline policy of this user."
)


@admin_command(
    policy,
    "show",
    "Print a policy's JSON document.\n\nAn inline policy, such as `bucket-access` from `user add --bucket`, needs --user.",
    "policy show readonly",
    "policy show bucket-access --user app",
    reads=True,
)
@click.argument("name", metavar="POLICY")
@_inline_option
async def show_policy(
    client: api.Client, name: str, user_name: str | None, *, is_json: bool
) -> None:
    del is_json  # The document is JSON anyway.
    if user_name is None:
        arn = await find_arn(client, name)
        version = (await client("iam", "GetPolicy", PolicyArn=arn)).findtext(
            ".//DefaultVersionId", ""
        )
        text = (await client("iam", "GetPolicyVersion", PolicyArn=arn, VersionId=version)).findtext(
            ".//Document", ""
        )
    else:
        text = (await client("iam", "GetUserPolicy", UserName=user_name, PolicyName=name)).findtext(
            ".//PolicyDocument", ""
        )
    echo_json(unquote(text))


@admin_command(
    policy,
    "remove",
    "Delete a policy with all its versions.\n\nDetach it first. Built-in policies cannot be deleted.",
    "policy remove photos",
)
@click.argument("name", metavar="POLICY")
@_inline_option
@yes_option
async def remove_policy(client: api.Client, name: str, user_name: str | None) -> None:
    arn = None if user_name is not None else await find_arn(client, name)
    confirm(f"This deletes the policy {name}.")
    if arn is None:
        await client("iam", "DeleteUserPolicy", UserName=user_name or "", PolicyName=name)
    else:
        await delete_policy(client, arn)


@admin_command(policy, "add", "Create a policy from a JSON file.", "policy add photos policy.json")
@click.argument("name")
@click.argument("file", type=click.File("rb"))
async def add_policy(client: api.Client, name: str, file: Any) -> None:
    await send_policy(
        file, lambda text: client("iam", "CreatePolicy", PolicyName=name, PolicyDocument=text)
    )
    if built_in := built_in_named(name):
        echo(f"Note: {built_in} has the same name. Attach either one by its ARN.", err=True)


_attachment: Final = option_group(
    click.argument("first", metavar="POLICY"),
    click.argument("second", metavar="--user USER", required=False),
    click.option("--user", "user_name", metavar="USER", help="The user."),
)


def _user_and_policy(first: str, second: str | None, user_name: str | None) -> tuple[str, str]:
    """Accept `POLICY --user USER`, and the released form `USER POLICY`."""
    if (second is None) == (user_name is None):
        raise click.UsageError("Name one policy, and the user with --user.")
    return (user_name or "", first) if second is None else (first, second)


@admin_command(
    policy, "attach", "Attach a policy to a user.", "policy attach readonly --user backup"
)
@_attachment
async def attach_policy(client: api.Client, /, **given: Any) -> None:
    user_name, name = _user_and_policy(**given)
    arn = await find_arn(client, name)
    await client("iam", "AttachUserPolicy", UserName=user_name, PolicyArn=arn)


@admin_command(
    policy,
    "detach",
    "Detach a policy from a user.\n\nFor an inline policy, use `policy remove POLICY --user USER`.",
    "policy detach readonly --user backup",
)
@_attachment
async def detach_policy(client: api.Client, /, **given: Any) -> None:
    user_name, name = _user_and_policy(**given)
    attached = await attached_policies(client, user_name)
    arn = resolve(name, attached, missing=f"is not attached to user {user_name}")
    await client("iam", "DetachUserPolicy", UserName=user_name, PolicyArn=arn)


@admin_command(
    access,
    "explain",
    "Show whether a user may perform an action, and which policy decides.\n\nExit code: 0 allowed; 1 denied.",
    "access explain --user backup --action s3:GetObject photos/2027/a.jpg",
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
async def explain(
    client: api.Client, user_name: str, action: str, resource: str, *, is_json: bool
) -> int:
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
    line = f"{'yes' if is_allowed else 'no'}: {reason}"
    echo_response({"is_allowed": is_allowed, "reason": reason}, [line], is_json=is_json)
    return 0 if is_allowed else 1


@admin_command(
    access,
    "denied",
    "List the requests denied since the server started, with the reasons.\n\n"
    "Of equal denials, the newest is shown. Root sees all buckets, and also wrong secret keys, unknown or disabled access keys, "
    "and denied IAM and store-wide admin actions. Other callers see only the denials on their account's buckets.",
    "access denied",
    reads=True,
)
async def denied(client: api.Client, *, is_json: bool) -> None:
    found = await client.members("ListRefusedRequests", "*")  # RefusedRequests and SilentNodes
    silent = sorted({one.text or "" for one in found if len(one) == 0})  # repeated on each page
    rows = [
        _fields(
            one,
            time="LastRefused",
            request_id="RequestId",
            principal="PrincipalArn",
            action="ActionName",
            resource="ResourceArn",
            reason="Reason",
        )
        for one in found
        if len(one) > 0
    ]
    echo_response({"requests": rows, "silent": silent}, map(_denial_line, rows), is_json=is_json)
    for node in silent:  # Only root is given the address.
        echo(f"The list is incomplete: {node or 'a node'} did not respond.", err=True)
    if client.has_store_open:
        echo("The server is stopped. Only a running server keeps denied requests.", err=True)
    elif not found:
        echo("No requests have been denied since the server started.", err=True)


def _denial_line(row: dict[str, str]) -> str:
    """Spell out an explicit Deny, whose reason is `TYPE, POLICY: STATEMENT`, or only `TYPE` for another account's policy."""
    kind, _, names = row["reason"].partition(", ")
    if kind.endswith(" Policy"):
        name, _, statement = names.partition(": ")
        named = {"IAM Policy": f"IAM policy {name}", "Resource Policy": f"policy of bucket {name}"}
        where = named.get(kind, kind.lower()).strip()
        if statement:
            where += f" ({statement})"
        row = row | {"reason": f"denied by a Deny statement in the {where}"}
    return "  ".join(value or "-" for value in row.values())


@admin_command(
    access,
    "rejected",
    "List recent requests that got status 400 or 501, by cause and client.\n\n"
    "Run it after a trial of an application, to see which of its requests are invalid or not implemented here. "
    "It covers S3, IAM, STS and MinIO's admin API on all nodes, and needs the permission objstore:ListRejectedRequests.",
    "access rejected",
    reads=True,
)
async def rejected(client: api.Client, *, is_json: bool) -> None:
    found = await api.get(client, api.Rejections, "rejected-requests")
    causes: dict[str, list[str]] = {}
    for one in found.requests:
        cause = f"{one.status} {one.code} in {one.operation}: {one.message}"
        causes.setdefault(cause, [cause]).append(
            f"  {counted(one.count, 'request')} from {one.address}, key {one.access_key}, {one.user_agent or 'no user agent'}"
        )
        causes[cause].append(f"    latest: {one.time}  {one.request_id}  {one.example}")
    echo_response(found, chain(*causes.values()), is_json=is_json)
    for node in found.silent:
        echo(f"The list is incomplete: {node} did not respond, or runs an older release.", err=True)
    if client.has_store_open:
        echo("The server is stopped. Only a running server keeps rejected requests.", err=True)
    elif not causes and not found.silent:
        echo("No requests have been rejected since the server started.", err=True)


access.add_command(hidden_alias(denied, "refused"))
