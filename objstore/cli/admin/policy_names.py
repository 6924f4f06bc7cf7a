"""Policy names on the command line. An account's own policy may have the same name as a built-in one."""

from __future__ import annotations

from collections.abc import Sequence

from objstore.cli.admin.client import AdminClient, RequestError
from objstore.iam.builtin_policies import READY_MADE

__all__ = ["all_policies", "attached_policies", "built_in_named", "label", "resolve"]


async def all_policies(client: AdminClient) -> list[str]:
    """Return the ARNs of the built-in policies and of the account's own."""
    return [one.findtext("Arn", "") for one in await client.members("ListPolicies", "Policies")]


async def attached_policies(client: AdminClient, user: str) -> list[str]:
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
