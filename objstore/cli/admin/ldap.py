"""The commands `objstore-node ldap`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.options import command_group
from objstore.cli.output import echo, echo_response

__all__ = ["ldap"]

_POLICIES: Final = click.argument("policies", metavar="POLICY...", nargs=-1, required=True)
_USER: Final = click.option("--user", default="", metavar="NAME|DN", help="LDAP user.")
_GROUP: Final = click.option("--group", default="", metavar="DN", help="LDAP group.")


ldap: Final = command_group(
    "ldap",
    "Test LDAP sign-in, and attach policies to LDAP users and groups. The `ldap_*` settings name the directory.",
    "ldap attach readwrite --group cn=staff,dc=example,dc=com",
    "ldap test alice",
)


@admin_command(
    ldap,
    "test",
    "Test the LDAP settings step by step.\n\n"
    "On each server: connect, bind as the lookup account and find the base DNs. With USER, also find the user and its groups, "
    "and resolve its policies. Exit code: 0 all steps passed; 1 a step failed.",
    "ldap test",
    "ldap test alice",
    reads=True,
)
@click.argument("user", default="", metavar="[USER]")
async def check(client: api.Client, user: str, *, is_json: bool) -> int:
    response = await api.post(client, api.LdapTestResult, "ldap/test", user=user)
    echo_response(response, (), is_json=is_json)
    for step in () if is_json else response.steps:
        if step.step == "connect":
            echo(step.server)
        echo(f"  {'ok' if step.is_ok else 'FAILED':<7}{step.step:<18}{step.detail}")
        if step.warning:
            echo(f"  WARNING {step.warning}")
    return 0 if all(step.is_ok for step in response.steps) else 1


@admin_command(
    ldap,
    "attach",
    "Attach policies to an LDAP user or group.",
    "ldap attach readwrite --group cn=staff,dc=example,dc=com",
    "ldap attach consoleAdmin --user alice",
)
@_POLICIES
@_USER
@_GROUP
async def attach(
    client: api.Client, /, policies: Sequence[str], *, is_json: bool, **who: str
) -> None:
    change = await api.post(client, api.LdapPolicyChanged, "ldap/policies", **who, attach=policies)
    added = ", ".join(change.attached)
    line = f"Attached {added} to {change.dn}." if added else "The policies are already attached."
    echo_response(change, [line], is_json=is_json)


@admin_command(
    ldap,
    "detach",
    "Detach policies from an LDAP user or group.\n\nExit code: 0 all were detached; 1 one of them was not attached.",
    "ldap detach consoleAdmin --user alice",
)
@_POLICIES
@_USER
@_GROUP
async def detach(
    client: api.Client, /, policies: Sequence[str], *, is_json: bool, **who: str
) -> int:
    change = await api.post(client, api.LdapPolicyChanged, "ldap/policies", **who, detach=policies)
    line = f"Detached {', '.join(change.detached)} from {change.dn}."
    echo_response(change, [line] if change.detached else (), is_json=is_json)
    if missing := sorted(set(policies) - set(change.detached)):
        echo(f"Not attached to {change.dn}: {', '.join(missing)}", err=True)
    return 1 if missing else 0


@admin_command(
    ldap, "list", "List the LDAP users and groups that have policies.", "ldap list", reads=True
)
async def list_policies(client: api.Client, *, is_json: bool) -> None:
    found = await api.get(client, api.LdapPolicyList, "ldap/policies")
    lines = [f"{one.kind:<6}{one.dn}: {', '.join(one.policies)}" for one in found.attachments]
    echo_response(found, lines, is_json=is_json)
    if not (lines or is_json):
        echo("No LDAP user or group has a policy.", err=True)
