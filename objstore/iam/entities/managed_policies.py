"""IAM actions on managed policies. A policy has up to five versions, one of which is the default."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from objstore.iam.call import Answer, IamCall, encoded, page_of, tag_elements
from objstore.iam.entities.attachments import size_of
from objstore.iam.entities.documents import identity_policy_text
from objstore.iam.entities.users import new_id
from objstore.iam.errors import DeleteConflict, EntityAlreadyExists, LimitExceeded, NoSuchEntity
from objstore.iam.lookup import find_policy
from objstore.iam.state.builtin_policies import READY_MADE
from objstore.iam.state.directory import Directory, PolicyUses
from objstore.iam.state.records import Entity, Kind, ManagedPolicy, PolicyVersion
from objstore.model.instant import Instant
from objstore.s3.syntax.dates import iso_date

__all__ = ["CHARACTERS_MAX", "VERSIONS_MAX", "PolicyActions", "managed_policy_text"]

VERSIONS_MAX: Final = 5
CHARACTERS_MAX: Final = 6144
_HOLDERS: Final = ("User", "Group", "Role")
_ENTITY_FILTERS: Final = (*_HOLDERS, "LocalManagedPolicy", "AWSManagedPolicy")
_USAGE_COUNTS: Final = {
    "PermissionsPolicy": "AttachmentCount",
    "PermissionsBoundary": "PermissionsBoundaryUsageCount",
}
"""The values of `PolicyUsageFilter`, each with the element that counts such uses."""
_VERSION_KEY_BASE: Final = 10**18 - 1
"""Subtracting a version number gives keys of equal length that sort newest first."""


class PolicyActions:
    """The IAM actions on managed policies."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory

    async def create_policy(self, call: IamCall) -> Answer:
        name = call.parameters.name("PolicyName")
        policy = ManagedPolicy(
            name=name,
            policy_id=new_id("ANPA"),
            created=call.now,
            versions=(PolicyVersion(1, managed_policy_text(call), call.now),),
            path=call.parameters.path(),
            description=call.parameters.get("Description") or "",
            tags=call.parameters.tags(),
        )
        if await self._directory.load_policy(call.account, name) is not None:
            raise EntityAlreadyExists(
                f"A policy called {name} already exists. Duplicate names are not allowed."
            )
        await self._directory.save(call.account, Kind.POLICY, policy, 0)
        return {"Policy": self._element(call, policy)}

    async def get_policy(self, call: IamCall) -> Answer:
        arn = call.parameters.text("PolicyArn")
        if arn in READY_MADE:
            return {"Policy": _ready_made(arn, self._directory.uses_of_policies(call.account))}
        return {"Policy": self._element(call, (await find_policy(self._directory, call)).record)}

    async def list_policies(self, call: IamCall) -> Answer:
        parameters = call.parameters
        scope = parameters.choice("Scope", ("All", "AWS", "Local"))
        usage = parameters.choice("PolicyUsageFilter", tuple(_USAGE_COUNTS))
        prefix, only_attached = parameters.path_prefix(), parameters.flag("OnlyAttached")
        uses = self._directory.uses_of_policies(call.account)
        found = [] if scope == "Local" else [_ready_made(arn, uses) for arn in READY_MADE]
        if scope != "AWS":
            own = await self._directory.list_policies(call.account)
            found += [_policy_element(call.arn(Kind.POLICY, p.path, p.name), p, uses) for p in own]
        if usage or only_attached:
            counts = [count for name, count in _USAGE_COUNTS.items() if usage in (None, name)]
            found = [one for one in found if any(one[count] for count in counts)]
        # An account's policy may have the name of a built-in one.
        keyed = [
            (one["PolicyName"] + ("" if one["Arn"] in READY_MADE else "!"), one)
            for one in found
            if one["Path"].startswith(prefix)
        ]
        return page_of(call, "Policies", keyed)

    async def delete_policy(self, call: IamCall) -> Answer:
        held = await find_policy(self._directory, call)
        arn = call.parameters.text("PolicyArn")
        holders = [one for kind in await self._holders(call) for one in kind]
        is_mapped = arn in self._directory.ldap.attached(call.account)
        if is_mapped or any(arn in (*one.attached, one.boundary) for one in holders):
            raise DeleteConflict("Cannot delete a policy attached to entities.")
        if len(held.record.versions) > 1:
            raise DeleteConflict(
                "This policy has more than one version. Before you delete a policy, you must delete the policy's versions. "
                "The default version is deleted with the policy."
            )
        await self._directory.remove(call.account, Kind.POLICY, held.record.name, held.revision)
        return {}

    async def list_entities_for_policy(self, call: IamCall) -> Answer:
        """List the users, groups and roles that have a policy attached, or as their permissions boundary."""
        parameters = call.parameters
        await self._any_policy(call)
        arn, prefix = parameters.text("PolicyArn"), parameters.path_prefix()
        wanted = parameters.choice("EntityFilter", _ENTITY_FILTERS)
        usage = parameters.choice("PolicyUsageFilter", tuple(_USAGE_COUNTS))
        found = [
            (f"{word}:{one.name}", (word, one))
            for word, holders in zip(_HOLDERS, await self._holders(call), strict=True)
            for one in holders
            if wanted in (None, word) and one.path.startswith(prefix) and _uses(one, arn, usage)
        ]
        page = dict(page_of(call, "Entities", found))
        entities = page.pop("Entities")
        lists = {
            f"Policy{word}s": [
                {f"{word}Name": one.name, f"{word}Id": one.entity_id}
                for kind, one in entities
                if kind == word
            ]
            for word in _HOLDERS
        }
        return lists | page

    # --- versions

    async def create_policy_version(self, call: IamCall) -> Answer:
        held = await find_policy(self._directory, call)
        policy, text = held.record, managed_policy_text(call)
        if len(policy.versions) >= VERSIONS_MAX:
            raise LimitExceeded(
                f"A managed policy can have up to {VERSIONS_MAX} versions. Before you create a new version, you must delete an "
                "existing version."
            )
        version = PolicyVersion(policy.newest + 1, text, call.now)
        is_default = call.parameters.flag("SetAsDefault")
        changed = await self._directory.update(
            call.account,
            Kind.POLICY,
            held,
            versions=(*policy.versions, version),
            newest=version.number,
            default=version.number if is_default else policy.default,
        )
        return {"PolicyVersion": _version_element(changed, version, with_text=False)}

    async def get_policy_version(self, call: IamCall) -> Answer:
        policy = await self._any_policy(call)
        version = _version(call, policy)
        return {"PolicyVersion": _version_element(policy, version, with_text=True)}

    async def list_policy_versions(self, call: IamCall) -> Answer:
        """The newest version comes first."""
        policy = await self._any_policy(call)
        versions = [
            (f"{_VERSION_KEY_BASE - one.number}", _version_element(policy, one, with_text=False))
            for one in policy.versions
        ]
        return page_of(call, "Versions", versions)

    async def set_default_policy_version(self, call: IamCall) -> Answer:
        held = await find_policy(self._directory, call)
        number = _version(call, held.record).number
        await self._directory.update(call.account, Kind.POLICY, held, default=number)
        return {}

    async def delete_policy_version(self, call: IamCall) -> Answer:
        held = await find_policy(self._directory, call)
        gone = _version(call, held.record)
        if gone.number == held.record.default:
            raise DeleteConflict("Cannot delete the default version of a policy.")
        left = tuple(one for one in held.record.versions if one is not gone)
        await self._directory.update(call.account, Kind.POLICY, held, versions=left)
        return {}

    # --- helpers

    async def _any_policy(self, call: IamCall) -> ManagedPolicy:
        """Return the built-in or own policy that the request names. Raises `NoSuchEntity`."""
        arn = call.parameters.text("PolicyArn")
        if arn in READY_MADE:
            return _built_in(arn)
        return (await find_policy(self._directory, call)).record

    async def _holders(self, call: IamCall) -> list[Sequence[Entity]]:
        kinds = (Kind.USER, Kind.GROUP, Kind.ROLE)
        return [await self._directory.list(call.account, kind) for kind in kinds]

    def _element(self, call: IamCall, policy: ManagedPolicy) -> Answer:
        arn = call.arn(Kind.POLICY, policy.path, policy.name)
        return _policy_element(arn, policy, self._directory.uses_of_policies(call.account))


def _uses(holder: Entity, arn: str, usage: str | None) -> bool:
    is_attached = usage != "PermissionsBoundary" and arn in holder.attached
    return is_attached or (usage != "PermissionsPolicy" and arn == holder.boundary)


def _policy_element(arn: str, policy: ManagedPolicy, uses: PolicyUses) -> Answer:
    return {
        "PolicyName": policy.name,
        "PolicyId": policy.policy_id,
        "Arn": arn,
        "Path": policy.path,
        "DefaultVersionId": f"v{policy.default}",
        "AttachmentCount": uses.attached[arn],
        "PermissionsBoundaryUsageCount": uses.boundaries[arn],
        "IsAttachable": True,
        "Description": policy.description,
        "CreateDate": iso_date(policy.created),
        "UpdateDate": iso_date(policy.versions[-1].created),
        "Tags": tag_elements(policy.tags),
    }


def managed_policy_text(call: IamCall) -> str:
    """Return the validated `PolicyDocument` of a request."""
    text = identity_policy_text(call)
    if size_of(text) > CHARACTERS_MAX:
        raise LimitExceeded(f"Cannot exceed quota for PolicySize: {CHARACTERS_MAX}")
    return text


def _version(call: IamCall, policy: ManagedPolicy) -> PolicyVersion:
    name = call.parameters.text("VersionId")
    for version in policy.versions:
        if f"v{version.number}" == name:
            return version
    raise NoSuchEntity(f"Policy version {name} was not found.")


def _version_element(policy: ManagedPolicy, version: PolicyVersion, *, with_text: bool) -> Answer:
    element = {
        "VersionId": f"v{version.number}",
        "IsDefaultVersion": version.number == policy.default,
        "CreateDate": iso_date(version.created),
    }
    return {"Document": encoded(version.text), **element} if with_text else element


def _ready_made(arn: str, uses: PolicyUses) -> Answer:
    element = _policy_element(arn, _built_in(arn), uses)
    return {name: value for name, value in element.items() if name not in {"Description", "Tags"}}


def _built_in(arn: str) -> ManagedPolicy:
    name, version = arn.rpartition("/")[2], PolicyVersion(1, READY_MADE[arn], Instant(0))
    return ManagedPolicy(name, f"ANPA{name.upper()}"[:21], Instant(0), (version,))
