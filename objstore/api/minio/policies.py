"""Routes for policies and their attachments. MinIO addresses a policy by name; the account's own precedes a built-in one."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec
import structlog

from objstore.api.minio.request import AdminError, AdminRequest, Route, not_found
from objstore.iam.entities.attachments import ATTACHED_MAX
from objstore.iam.entities.managed_policies import VERSIONS_MAX, managed_policy_text
from objstore.iam.errors import (
    ConcurrentModification,
    EntityAlreadyExists,
    LimitExceeded,
    MalformedPolicyDocument,
    ValidationError,
)
from objstore.iam.ldap.administration import policy_name
from objstore.iam.state.builtin_policies import READY_MADE, READY_MADE_ARN
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Entity, Kind, ManagedPolicy
from objstore.policy.minio import buckets_without_allow, from_minio, lost_permissions
from objstore.s3.syntax.dates import iso_date

__all__ = ["ROUTES", "attachment", "changed", "policy_names"]

_log = structlog.get_logger("objstore.iam")


class _Policy(NamedTuple):
    """What a name refers to. A missing policy has no text, and the ARN that it would get."""

    arn: str
    text: str | None
    held: LoadedEntity[ManagedPolicy] | None = None


class _Attachment(msgspec.Struct):
    policies: list[str]
    user: str = ""
    group: str = ""


def policy_names(entity: Entity) -> list[str]:
    """Return the names of the managed policies of a user or group."""
    return sorted(map(policy_name, entity.attached))


async def _find(request: AdminRequest, name: str) -> _Policy:
    name = request.with_parameters(PolicyName=name).parameters.name("PolicyName")
    held = await request.directory.load_policy(request.call.account, name)
    if held is not None and held.record.name == name:
        return _Policy(
            request.call.arn(Kind.POLICY, held.record.path, name), held.record.text, held
        )
    if READY_MADE_ARN + name in READY_MADE:
        return _Policy(READY_MADE_ARN + name, READY_MADE[READY_MADE_ARN + name])
    return _Policy(request.call.arn(Kind.POLICY, "/", name), None)


async def _is_in_use(request: AdminRequest, arn: str) -> bool:
    for kind in (Kind.USER, Kind.GROUP, Kind.ROLE):
        if any(arn in (*one.attached, one.boundary) for one in await request.entities(kind)):
            return True
    return arn in request.directory.ldap.attached(request.call.account)


async def _put(request: AdminRequest) -> None:
    """Create a policy, or add a default version to an existing one."""
    name = request.required("name")
    try:
        written = request.body.decode(json.detect_encoding(request.body))
    except UnicodeDecodeError as error:
        raise MalformedPolicyDocument("The policy must be UTF-8 or UTF-16 text.") from error
    text = from_minio(written)
    await _store(request, name, text)
    for cause in lost_permissions(written):
        next_step = "check the result with `mc admin policy info`"
        _log.warning("policy_made_stricter", policy=name, cause=cause, next_step=next_step)
    if buckets := buckets_without_allow(text):
        _log.warning(
            "policy_omits_bucket",
            policy=name,
            cause="unlike on MinIO, an Allow on BUCKET/* does not allow listing the bucket",
            next_step=f"add {', '.join(buckets)} to Resource",
        )


async def _store(request: AdminRequest, name: str, text: str) -> None:
    policy = await _find(request, name)
    if policy.held is None:
        await _create(request, policy, text)
        return
    arn, record = policy.arn, policy.held.record
    await request.require("CreatePolicyVersion", PolicyArn=arn)
    if managed_policy_text(request.with_parameters(PolicyDocument=text)) == record.text:
        return
    if len(record.versions) >= VERSIONS_MAX:
        oldest = next(one.number for one in record.versions if one.number != record.default)
        await request.perform("DeletePolicyVersion", PolicyArn=arn, VersionId=f"v{oldest}")
    await request.perform(
        "CreatePolicyVersion", PolicyArn=arn, PolicyDocument=text, SetAsDefault="true"
    )


async def _create(request: AdminRequest, policy: _Policy, text: str) -> None:
    name = policy_name(policy.arn)
    await request.require("CreatePolicy", PolicyName=name)
    if policy.text is not None and await _is_in_use(request, policy.arn):
        message = f"The built-in policy {name} is in use and cannot be replaced. Detach it, or choose another name."
        raise AdminError(400, "XMinioIAMPolicyInUse", message)
    try:
        await request.perform("CreatePolicy", PolicyName=name, PolicyDocument=text)
    except EntityAlreadyExists as error:
        if (await _find(request, name)).held is not None:
            raise ConcurrentModification(error.message) from error
        raise ValidationError(
            f"A policy exists whose name differs from {name} only in case."
        ) from error


async def _remove(request: AdminRequest) -> None:
    """Delete a policy with all its versions. As on MinIO, a missing one is no error."""
    name = request.required("name")
    policy = await _find(request, name)
    await request.require("DeletePolicy", PolicyArn=policy.arn)
    if policy.held is None:
        if policy.text is not None:
            raise ValidationError(f"The built-in policy {name} cannot be deleted.")
        return
    if len(policy.held.record.versions) > 1:
        await request.require("DeletePolicyVersion", PolicyArn=policy.arn)
    if await _is_in_use(request, policy.arn):
        message = f"The policy {name} is in use. Detach it first."
        raise AdminError(400, "XMinioIAMPolicyInUse", message)
    await request.directory.remove(request.call.account, Kind.POLICY, name, policy.held.revision)


async def _info(request: AdminRequest) -> Any:
    name = request.required("name")
    policy = await _find(request, name)
    await request.require("GetPolicyVersion", PolicyArn=policy.arn)
    if policy.text is None:
        raise not_found(Kind.POLICY, name)
    document = msgspec.Raw(policy.text)
    if request.optional("v") != "2":
        return document
    if policy.held is None:
        return {"PolicyName": name, "Policy": document}
    record = policy.held.record
    dates = {
        "CreateDate": iso_date(record.created),
        "UpdateDate": iso_date(record.versions[-1].created),
    }
    return {"PolicyName": name, "Policy": document, **dates}


async def _list(request: AdminRequest) -> dict[str, msgspec.Raw]:
    """Return the documents of the policies that the caller may read."""
    await request.require("ListPolicies")
    own = await request.directory.list_policies(request.call.account)
    texts = {
        **READY_MADE,
        **{request.call.arn(Kind.POLICY, one.path, one.name): one.text for one in own},
    }
    return {
        policy_name(arn): msgspec.Raw(text)
        for arn, text in texts.items()
        if await request.may("GetPolicyVersion", PolicyArn=arn)
    }


# --- attachments


async def _require(request: AdminRequest, verb: str, kind: Kind, name: str, arn: str) -> None:
    word = kind.value.capitalize()
    await request.require(f"{verb}{word}Policy", **{f"{word}Name": name}, PolicyArn=arn)


async def _attachable(
    request: AdminRequest, kind: Kind, name: str, names: Sequence[str]
) -> list[str]:
    """Authorize attaching policies, and return their ARNs."""
    arns = []
    for wanted in dict.fromkeys(names):
        policy = await _find(request, wanted)
        await _require(request, "Attach", kind, name, policy.arn)
        if policy.text is None:
            raise not_found(Kind.POLICY, wanted)
        arns.append(policy.arn)
    return arns


async def _save(
    request: AdminRequest, kind: Kind, held: LoadedEntity[Entity], arns: Sequence[str]
) -> None:
    if len(arns) > ATTACHED_MAX:
        raise LimitExceeded(f"A {kind.value} can have at most {ATTACHED_MAX} attached policies.")
    await request.save(kind, held, attached=tuple(arns))


def attachment(request: AdminRequest) -> tuple[Kind, str, list[str]]:
    change = request.document(_Attachment)
    if not change.policies or bool(change.user) == bool(change.group):
        raise ValidationError(
            "The request must name at least one policy, and either a user or a group."
        )
    return Kind.USER if change.user else Kind.GROUP, change.user or change.group, change.policies


def changed(request: AdminRequest, member: str, arns: Sequence[str]) -> dict[str, Any]:
    if not arns:
        message = "The specified policy change is already in effect."
        raise AdminError(400, "XMinioAdminPolicyChangeAlreadyApplied", message)
    return {member: list(map(policy_name, arns)), "updatedAt": iso_date(request.call.now)}


async def _attach(request: AdminRequest) -> dict[str, Any]:
    kind, name, names = attachment(request)
    arns = await _attachable(request, kind, name, names)
    held = await request.load(kind, name)
    added = [arn for arn in arns if arn not in held.record.attached]
    await _save(request, kind, held, [*held.record.attached, *added])
    return changed(request, "policiesAttached", added)


async def _detach(request: AdminRequest) -> dict[str, Any]:
    kind, name, names = attachment(request)
    for wanted in names:
        await _require(request, "Detach", kind, name, (await _find(request, wanted)).arn)
    held = await request.load(kind, name)
    removed = [arn for arn in held.record.attached if policy_name(arn) in names]
    for arn in removed:  # can be a built-in policy that the account's own hides
        await _require(request, "Detach", kind, name, arn)
    await _save(request, kind, held, [arn for arn in held.record.attached if arn not in removed])
    return changed(request, "policiesDetached", removed)


async def _set(request: AdminRequest) -> None:
    """Replace all attached policies with a comma-separated list."""
    kind = Kind.GROUP if request.optional("isGroup") == "true" else Kind.USER
    name = request.required("userOrGroup")
    names = [one.strip() for one in request.optional("policyName").split(",") if one.strip()]
    if await request.is_ldap_dn(kind, name):
        await request.backend.ldap.change(
            request.call, name, is_group=kind is Kind.GROUP, attach=names, detach=None
        )
        return
    arns = await _attachable(request, kind, name, names)
    if not arns:
        word = kind.value.capitalize()
        await request.require(f"ListAttached{word}Policies", **{f"{word}Name": name})
    held = await request.load(kind, name)
    for arn in set(held.record.attached) - set(arns):
        await _require(request, "Detach", kind, name, arn)
    await _save(request, kind, held, arns)


async def _entities(request: AdminRequest) -> dict[str, Any]:
    """Return the policies of the named users and groups, and the users and groups of the named policies, by default of all."""
    await request.require("ListEntitiesForPolicy", PolicyArn="*")
    users, groups = await request.entities(Kind.USER), await request.entities(Kind.GROUP)
    wanted = {name: request.query.get(name, ()) for name in ("user", "group", "policy")}
    attached = sorted({name for one in (*users, *groups) for name in policy_names(one)})
    of_groups = {
        one.entity_id: {"group": one.name, "policies": policy_names(one)} for one in groups
    }
    return {
        "timestamp": iso_date(request.call.now),
        "userMappings": [
            {
                "user": user.name,
                "policies": policy_names(user),
                "memberOfMappings": [of_groups[one] for one in user.groups if one in of_groups],
            }
            for user in users
            if user.name in wanted["user"]
        ],
        "groupMappings": [one for one in of_groups.values() if one["group"] in wanted["group"]],
        "policyMappings": [
            {
                "policy": name,
                "users": [one.name for one in users if name in policy_names(one)],
                "groups": [one.name for one in groups if name in policy_names(one)],
            }
            for name in attached
            if name in wanted["policy"] or not any(wanted.values())
        ],
    }


ROUTES: Final = (
    Route("PUT", "add-canned-policy", "CreatePolicy", _put),
    Route("DELETE", "remove-canned-policy", "DeletePolicy", _remove),
    Route("GET", "info-canned-policy", "GetPolicy", _info),
    Route("GET", "list-canned-policies", "ListUserPolicies", _list),
    Route("PUT", "set-user-or-group-policy", "AttachUserOrGroupPolicy", _set),
    Route(
        "POST",
        "idp/builtin/policy/attach",
        "UpdatePolicyAssociation",
        _attach,
        decrypts=True,
        encrypts=True,
    ),
    Route(
        "POST",
        "idp/builtin/policy/detach",
        "UpdatePolicyAssociation",
        _detach,
        decrypts=True,
        encrypts=True,
    ),
    Route("GET", "idp/builtin/policy-entities", "ListUserPolicies", _entities, encrypts=True),
)
