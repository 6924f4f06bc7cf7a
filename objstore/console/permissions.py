"""What somebody may, by the same decision as everywhere: for menus and buttons, and for what S3 has no operation for."""

from __future__ import annotations

from typing import Final

from objstore.console.principal import AdminPrincipal, denial
from objstore.policy.decision import decide
from objstore.service.iam.permission import question_of
from objstore.service.iam.records import account_named
from objstore.service.iam.resources import ANY_RESOURCE
from objstore.service.identities import ROOT

__all__ = ["may", "menu_of", "require"]

_BUCKETS: Final = "arn:aws:s3:::"
_CREATE: Final = "s3:CreateBucket"
_MENU: Final = (
    *("s3:ListAllMyBuckets", _CREATE),
    *("iam:ListUsers", "iam:CreateUser", "iam:CreateAccessKey", "iam:ListGroups"),
    *("iam:ListPolicies", "iam:CreatePolicy", "iam:SimulatePrincipalPolicy"),
    *("iam:ListRefusedRequests", "iam:ListAccounts", "iam:CreateAccount"),
    *("objstore:GetCluster", "objstore:GetActivity", "objstore:GetMetrics"),
    *("objstore:ExplainObject", "objstore:PutBucketQuota", "objstore:ChangeCluster"),
)
_OF_ROOT: Final = frozenset({"iam:ListAccounts", "iam:CreateAccount", "objstore:PutBucketQuota"})
"""What no policy can give to others."""


def menu_of(asker: AdminPrincipal) -> list[str]:
    """Return those actions that menus depend on and that the caller may do with everything; or create, under some names."""
    found = [action for action in _MENU if may(asker, action)]
    if _CREATE not in found and _may_create_some(asker):
        found.append(_CREATE)
    return found


def _may_create_some(asker: AdminPrincipal) -> bool:
    """Tell whether there are names that buckets may have: an open end in a policy, and one of them is allowed."""
    lookup = asker.caller.facts.get
    beginnings = [
        beginning
        for policy in asker.caller.policies
        for statement in policy.on(_CREATE.lower())
        if statement.is_allow
        for beginning in statement.resources.beginnings(lookup)
    ]
    return any(
        asker.may(_CREATE, f"{beginning.removeprefix(_BUCKETS)}x")
        for beginning in beginnings
        if beginning.startswith(_BUCKETS) and "/" not in beginning
    )


def may(asker: AdminPrincipal, action: str) -> bool:
    """Tell whether an action is allowed on all resources. The `objstore:` actions belong to root's account."""
    caller = asker.caller
    if action in _OF_ROOT and not caller.principal.is_administrator:
        return False
    if action.startswith("s3:"):
        return asker.may(action, "*")
    owner = account_named(ROOT) if action.startswith("objstore:") else caller.principal.account
    question = question_of(asker.to_iam(), action, ANY_RESOURCE)
    return decide(question, caller.rights(owner)).is_allowed


def require(asker: AdminPrincipal, action: str) -> None:
    """Raise `Refusal` unless an action is allowed on all resources."""
    if not may(asker, action):
        raise denial(action)
