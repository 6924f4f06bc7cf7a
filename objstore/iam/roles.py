"""IAM actions on roles: sets of permissions that a trusted principal can assume temporarily."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from objstore.iam.call import (
    Answer,
    IamCall,
    attachable,
    boundary_element,
    encoded,
    tag_elements,
)
from objstore.iam.directory import Directory
from objstore.iam.documents import as_iam_error
from objstore.iam.errors import (
    DeleteConflict,
    EntityAlreadyExists,
    ValidationError,
)
from objstore.iam.lookup import find_role
from objstore.iam.paging import entities_of
from objstore.iam.principals import PrincipalIds
from objstore.iam.records import Entity, Kind
from objstore.iam.users import new_id
from objstore.policy.document import compile_trust_policy, require_supported
from objstore.s3.dates import iso_date

__all__ = ["RoleActions", "duration_s"]

HOUR_S: Final = 3600


class RoleActions:
    """The actions of IAM whose subject is a role."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._principals = PrincipalIds(directory)

    async def create_role(self, call: IamCall) -> Answer:
        """Make a role that may nothing, for those whom its trust policy names."""
        name = call.parameters.new_name("RoleName")
        if await self._directory.load(call.account, Kind.ROLE, name) is not None:
            raise EntityAlreadyExists(f"Role with name {name} already exists.")
        boundary = call.parameters.get("PermissionsBoundary") or ""
        if boundary:
            attachable(call, self._directory, boundary)
        trust, trust_ids = await self._trust(call, "AssumeRolePolicyDocument")
        role = Entity(
            name=name,
            entity_id=new_id("AROA"),
            created=call.now,
            path=call.parameters.path(),
            tags=call.parameters.tags(),
            boundary=boundary,
            trust=trust,
            trust_ids=trust_ids,
            description=call.parameters.get("Description") or "",
            session_s_max=duration_s(call, "MaxSessionDuration", HOUR_S, 12 * HOUR_S),
        )
        await self._directory.save(call.account, Kind.ROLE, role, 0)
        return {"Role": _element(call, role)}

    async def get_role(self, call: IamCall) -> Answer:
        """Describe a role."""
        role = (await find_role(self._directory, call)).record
        return {"Role": _element(call, await self._shown(call, role))}

    async def list_roles(self, call: IamCall) -> Answer:
        """List the roles of the account."""
        held = await self._directory.list(call.account, Kind.ROLE)
        roles = [await self._shown(call, role) for role in held]
        return entities_of(call, "Roles", roles, _element)

    async def update_role(self, call: IamCall) -> Answer:
        """Describe a role otherwise, or let its sessions be longer or shorter."""
        await self._update(call)
        return {}

    async def update_role_description(self, call: IamCall) -> Answer:
        """Describe a role otherwise, and show it."""
        return {"Role": _element(call, await self._shown(call, await self._update(call)))}

    async def _update(self, call: IamCall) -> Entity:
        held = await find_role(self._directory, call)
        role, text = held.record, call.parameters.get("Description")
        changed = msgspec.structs.replace(
            role,
            description=role.description if text is None else text,
            session_s_max=duration_s(call, "MaxSessionDuration", role.session_s_max, 12 * HOUR_S),
        )
        await self._directory.save(call.account, Kind.ROLE, changed, held.revision)
        return changed

    async def update_assume_role_policy(self, call: IamCall) -> Answer:
        """Say anew who may take the role."""
        held = await find_role(self._directory, call)
        trust, trust_ids = await self._trust(call, "PolicyDocument")
        changed = msgspec.structs.replace(held.record, trust=trust, trust_ids=trust_ids)
        await self._directory.save(call.account, Kind.ROLE, changed, held.revision)
        return {}

    async def delete_role(self, call: IamCall) -> Answer:
        """Remove a role without policies; its sessions end."""
        held = await find_role(self._directory, call)
        if held.record.inline or held.record.attached:
            raise DeleteConflict("Cannot delete entity, must delete policies first.")
        await self._directory.remove(call.account, Kind.ROLE, held.record.name, held.revision)
        return {}

    async def _trust(
        self, call: IamCall, parameter: str
    ) -> tuple[str, tuple[tuple[str, str], ...]]:
        """Return a trust policy with the ids of those whom it names."""
        text = call.parameters.text(parameter)
        with as_iam_error():
            policy = require_supported(compile_trust_policy(text.encode()))
            return text, await self._principals.of(policy, call.account)

    async def _shown(self, call: IamCall, role: Entity) -> Entity:
        """Return a role whose trust policy calls everybody as he is called now."""
        trust = await self._principals.shown(role.trust, role.trust_ids, call.account)
        return msgspec.structs.replace(role, trust=trust)


def duration_s(call: IamCall, parameter: str, default_s: int, longest_s: int) -> int:
    """Return how long a session may be, or shall be."""
    text = call.parameters.get(parameter) or str(default_s)
    shortest_s = HOUR_S if parameter == "MaxSessionDuration" else 900
    is_number = text.isascii() and text.isdecimal() and len(text) < 10
    if not is_number or not shortest_s <= int(text) <= longest_s:
        raise ValidationError(f"{parameter} must be a number from {shortest_s} to {longest_s}.")
    return int(text)


def _element(call: IamCall, role: Entity) -> Answer:
    element: dict[str, Any] = {
        "Path": role.path,
        "RoleName": role.name,
        "RoleId": role.entity_id,
        "Arn": call.arn(Kind.ROLE, role.path, role.name),
        "CreateDate": iso_date(role.created),
        "AssumeRolePolicyDocument": encoded(role.trust),
        "Description": role.description,
        "MaxSessionDuration": role.session_s_max,
    }
    if role.boundary:
        element["PermissionsBoundary"] = boundary_element(role.boundary)
    if role.tags:
        element["Tags"] = tag_elements(role.tags)
    return element
