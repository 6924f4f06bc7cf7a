"""Permission checks for the console's menus and for admin actions that have no S3 operation."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Final

from objstore.admin.principal import AdminPrincipal, denial
from objstore.iam.authorization.denials import ActionDenial
from objstore.iam.authorization.permission import question_of
from objstore.iam.authorization.resources import ANY_RESOURCE, Resource
from objstore.iam.errors import QueryRefusal
from objstore.iam.request import AdminError
from objstore.iam.state.records import account_named
from objstore.observability import audit
from objstore.policy.decision import Decision, Source, decide
from objstore.service.access.identities import ROOT

__all__ = ["may", "menu_of", "passes", "require"]

_BUCKETS: Final = "arn:aws:s3:::"
_CREATE: Final = "s3:CreateBucket"
_NAMED: Final = ("iam:CreateUser", "iam:CreateGroup", "iam:CreatePolicy")
_MENU: Final = (
    *("s3:ListAllMyBuckets", _CREATE),
    *("iam:ListUsers", "iam:CreateUser", "iam:CreateAccessKey", "iam:ListGroups"),
    "iam:CreateGroup",
    *("iam:ListPolicies", "iam:CreatePolicy", "iam:SimulatePrincipalPolicy"),
    *("iam:ListRefusedRequests", "iam:ListAccounts", "iam:CreateAccount"),
    *("objstore:GetCluster", "objstore:GetActivity", "objstore:GetMetrics"),
    *("objstore:ExplainObject", "objstore:PutBucketQuota", "objstore:ChangeCluster"),
    *("objstore:ListMasterKeys", "objstore:CreateMasterKey", "objstore:RotateMasterKey"),
    *("objstore:ListTargets", "objstore:ManageTargets", "objstore:ListImports"),
    "objstore:ReportImport",
    *("objstore:GetLoad", "objstore:ListRateLimits", "objstore:ManageRateLimits"),
    *("objstore:GetCompression", "objstore:ManageCompression"),
)
_OF_ROOT: Final = frozenset(
    {
        "iam:ListAccounts",
        "iam:CreateAccount",
        "objstore:PutBucketQuota",
        "objstore:ApplySetup",
        "objstore:ExportSetup",
        "objstore:RotateRootKeys",
    }
)
"""What no policy can give to others."""


def menu_of(principal: AdminPrincipal) -> list[str]:
    """Return those actions that menus depend on and that the caller may do with everything; or create, under some names."""
    found = [action for action in _MENU if may(principal, action)]
    if _CREATE not in found and _may_create_some(principal):
        found.append(_CREATE)
    return found + [one for one in _NAMED if one not in found and _may_name_some(principal, one)]


def _may_name_some(principal: AdminPrincipal, action: str) -> bool:
    """Tell whether an IAM action can be allowed for some names. The page checks the name that the user then enters."""
    caller = principal.caller
    layers = [caller.policies, caller.session, (caller.boundary,) if caller.boundary else None]
    return _decide(principal, action).statement is None and all(
        any(statement.is_allow for policy in layer for statement in policy.on(action.lower()))
        for layer in layers[caller.principal.is_account :]
        if layer is not None
    )


async def passes(check: Awaitable[object]) -> bool:
    """Tell whether an authorization succeeds. It is only a question, so the audit log does not record it."""
    token = audit.CURRENT.set(None)
    try:
        await check
    except (QueryRefusal, AdminError):
        return False
    finally:
        audit.CURRENT.reset(token)
    return True


def _may_create_some(principal: AdminPrincipal) -> bool:
    """Tell whether there are names that buckets may have: an open end in a policy, and one of them is allowed."""
    lookup = principal.caller.facts.get
    beginnings = [
        beginning
        for policy in principal.caller.policies
        for statement in policy.on(_CREATE.lower())
        if statement.is_allow
        for beginning in statement.resources.allowed_prefixes(lookup)
    ]
    return any(
        principal.may(_CREATE, f"{beginning.removeprefix(_BUCKETS)}x")
        for beginning in beginnings
        if beginning.startswith(_BUCKETS) and "/" not in beginning
    )


def may(principal: AdminPrincipal, action: str, resource: Resource = ANY_RESOURCE) -> bool:
    """Tell whether an action is allowed, by default on all resources. The `objstore:` actions belong to root's account."""
    if action.startswith("s3:"):
        return principal.may(action, "*")
    return _decide(principal, action, resource).is_allowed


def _decide(principal: AdminPrincipal, action: str, resource: Resource = ANY_RESOURCE) -> Decision:
    caller = principal.caller
    if action in _OF_ROOT and not caller.identity.is_root:
        return Decision(False, Source.ADMINISTRATOR, None)
    owner = account_named(ROOT) if action.startswith("objstore:") else caller.principal.account
    question = question_of(principal.to_iam(), action, resource)
    return decide(question, caller.rights(owner))


def require(principal: AdminPrincipal, action: str) -> None:
    """Raise `ConsoleError` unless an action is allowed on all resources."""
    is_allowed = may(principal, action)
    audit.note_access(action, "*", is_allowed=is_allowed)
    if not is_allowed:
        cause = ActionDenial(principal.caller, action, "*", _decide(principal, action))
        raise denial(action) from cause
