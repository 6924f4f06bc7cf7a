"""Authorization of IAM requests, and the condition keys of requests to IAM, STS and the admin API."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from objstore.iam.authorization.denials import ActionDenial
from objstore.iam.authorization.owner_guard import protect_owner
from objstore.iam.authorization.resources import ANY_RESOURCE, RESOLVERS, Resource
from objstore.iam.call import IamCall
from objstore.iam.errors import Denied, ValidationError
from objstore.iam.parameters import OIDC_NAME_PREFIX
from objstore.iam.state.directory import Directory
from objstore.iam.state.oidc_view import KEY_ACTIONS, OIDC_ACCOUNT, owner_id_of
from objstore.model.instant import MS_PER_SECOND
from objstore.model.objects import Tags
from objstore.observability import audit
from objstore.policy.caller import Caller
from objstore.policy.condition_keys import is_carried_by
from objstore.policy.decision import decide
from objstore.policy.source_ip import source_ip
from objstore.policy.statement import AuthorizationRequest
from objstore.s3.syntax.dates import iso_date

__all__ = ["names_oidc_user", "question_of", "require", "require_on", "require_on_oidc_keys"]

_TAGGING_AT_CREATION: Final = {
    f"iam:Create{word}": f"iam:Tag{word}"
    for word in ("User", "Role", "Policy", "OpenIDConnectProvider")
}
"""Tags can grant permissions, so creating something with tags also needs the permission to tag it."""
_SETS_BOUNDARY: Final = ("iam:putuserpermissionsboundary", "iam:putrolepermissionsboundary")


async def require(call: IamCall, directory: Directory, action: str) -> None:
    """Raise `Denied` unless the caller may perform an action, such as `iam:CreateUser`, on what the request names."""
    service, _, name = action.partition(":")
    audit.note_parameters(call.parameters.get)
    if service == "sts":
        audit.note_access(action, call.parameters.get("RoleArn") or "*")
        return  # the trust policy decides who may assume a role; the other actions need no Allow
    if name in KEY_ACTIONS and names_oidc_user(call):
        require_on_oidc_keys(
            call, name, is_own=bool(owner_id_of(call.caller, call.parameters.get("UserName") or ""))
        )
        return
    if call.parameters.get("UserName"):
        call.parameters.name("UserName")
    try:
        resources = await RESOLVERS[name](directory, call)
    except ValidationError:
        require_on(call, action, ANY_RESOURCE)
        raise
    for resource in resources:
        require_on(call, action, resource)
        await protect_owner(call, directory, name, resource)
        if action in _TAGGING_AT_CREATION and call.parameters.tags():
            require_on(call, _TAGGING_AT_CREATION[action], resource)


def require_on(call: IamCall, action: str, resource: Resource) -> None:
    """Raise `Denied` unless the caller may perform an action on one resource of its account."""
    caller = call.caller
    decision = decide(question_of(call, action, resource), caller.rights(call.account))
    if decision.is_allowed and _is_local_namesake(caller, resource):
        # A grant on `user/${aws:username}` means the caller's own user, and this is another one.
        facts = {key: values for key, values in caller.facts.items() if key != "aws:username"}
        nameless = replace(call, caller=dataclasses.replace(caller, facts=facts))
        decision = decide(question_of(nameless, action, resource), caller.rights(call.account))
    is_allowed = decision.is_allowed or (call.is_self_service and decision.statement is None)
    deciding = decision if decision.is_allowed == is_allowed else None
    audit.note_access(action, resource.arn, is_allowed=is_allowed, decision=deciding)
    if not is_allowed:
        raise Denied(
            f"User: {caller.arn} is not authorized to perform: {action} on resource: {resource.shown} because no "
            f"identity-based policy allows the {action} action"
        ) from ActionDenial(caller, action, resource.arn, decision)


def names_oidc_user(call: IamCall) -> bool:
    name = call.parameters.get("UserName")
    return name.startswith(OIDC_NAME_PREFIX) if name else bool(owner_id_of(call.caller))


def require_on_oidc_keys(call: IamCall, action: str, *, is_own: bool) -> None:
    """Authorize an action on the access keys of OIDC users. A session without a policy needs no Allow for its user's keys."""
    caller, arn = call.caller, f"arn:aws:iam::{call.account_id}:oidc-user/*"
    is_limited = caller.session is not None or bool(
        caller.temporary and caller.temporary.is_service_account
    )
    call = replace(call, is_self_service=is_own and not is_limited, alias=KEY_ACTIONS[action])
    if action != "ListAccessKeys" and is_own and is_limited:
        raise Denied("Sign in with an OIDC token and no session policy to change keys.")
    require_on(call, f"iam:{action}", Resource(arn, arn))
    if call.account != OIDC_ACCOUNT:
        raise Denied("OIDC users belong to the root account.")
    if action == "CreateAccessKey" and not is_own:
        raise Denied(
            "Only an OIDC user itself can create its keys, because its permissions come from its token."
        )


def _is_local_namesake(caller: Caller, resource: Resource) -> bool:
    """Return whether the caller is an LDAP user, and the resource is a local user with the same name."""
    names = map(str.lower, caller.facts.get("ldap:username", ()))
    return ":user/" in resource.arn and resource.arn.rpartition("/")[2].lower() in names


def question_of(call: IamCall, action: str, resource: Resource) -> AuthorizationRequest:
    """Return the question whether a request may perform an action on a resource."""
    action = action.lower()
    lookup = partial(_values, call, action, resource)
    return AuthorizationRequest(call.caller.principal, action, resource.arn, lookup, call.alias)


def _values(call: IamCall, action: str, resource: Resource, key: str) -> tuple[str, ...] | None:
    """Return the request's values for a lower-case condition key."""
    found = call.caller.facts.get(key)
    if found is not None or not is_carried_by(key, action):
        return found
    parameters = call.parameters
    if key == "aws:tagkeys":
        is_removal = action.startswith("iam:untag")
        return tuple(parameters.members("TagKeys") if is_removal else dict(parameters.tags()))
    if key == "sts:transitivetagkeys":
        return tuple(parameters.members("TransitiveTagKeys"))
    group, slash, tag = key.partition("/")
    if slash:
        tags: Tags = parameters.tags() if group == "aws:requesttag" else ()
        if group in {"aws:resourcetag", "iam:resourcetag", "s3:buckettag"}:
            tags = resource.tags
        return tuple(value for name, value in tags if name.lower() == tag) or None
    if key == "iam:permissionsboundary":
        value = (
            parameters.get("PermissionsBoundary") if action in _SETS_BOUNDARY else resource.boundary
        )
    elif key == "aws:resourceaccount":
        value = resource.arn.split(":")[4] if action.startswith("sts:") else call.account_id
    else:
        value = _FACTS[key](call) if key in _FACTS else None
    return (value,) if value else None


_FACTS: Final[Mapping[str, Callable[[IamCall], str | None]]] = {
    "aws:currenttime": lambda call: iso_date(call.now),
    "aws:epochtime": lambda call: str(call.now // MS_PER_SECOND),
    "aws:principalisawsservice": lambda _: "false",
    "aws:referer": lambda call: call.origin.referer,
    "aws:requestedregion": lambda call: call.origin.region,
    "aws:securetransport": lambda call: "true" if call.origin.is_encrypted else "false",
    "aws:sourceip": lambda call: source_ip(call.origin.peer),
    "aws:useragent": lambda call: call.origin.user_agent,
    "aws:viaawsservice": lambda _: "false",
    "iam:policyarn": lambda call: call.parameters.get("PolicyArn"),
    "sts:externalid": lambda call: call.parameters.get("ExternalId"),
    "sts:rolesessionname": lambda call: call.parameters.get("RoleSessionName"),
}
