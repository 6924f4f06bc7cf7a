"""IAM actions on roles: sets of permissions that a trusted principal can assume temporarily."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.iam.call import Answer, IamCall, entities_of, entity_element
from objstore.iam.entities.documents import as_iam_error
from objstore.iam.entities.users import new_entity
from objstore.iam.errors import DeleteConflict, ValidationError
from objstore.iam.lookup import find_role
from objstore.iam.state.directory import Directory
from objstore.iam.state.principals import PrincipalIds
from objstore.iam.state.records import Entity, Kind
from objstore.policy.document import compile_trust_policy, require_supported

__all__ = ["RoleActions", "duration_s"]

HOUR_S: Final = 3600


class RoleActions:
    """The IAM actions on roles."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._principals = PrincipalIds(directory)

    async def create_role(self, call: IamCall) -> Answer:
        name = call.parameters.new_name("RoleName")
        role = await new_entity(self._directory, call, Kind.ROLE, name, "AROA")
        trust, trust_ids = await self._trust(call, "AssumeRolePolicyDocument")
        role = msgspec.structs.replace(
            role,
            trust=trust,
            trust_ids=trust_ids,
            description=call.parameters.get("Description") or "",
            session_s_max=duration_s(call, "MaxSessionDuration", HOUR_S, 12 * HOUR_S),
        )
        await self._directory.save(call.account, Kind.ROLE, role, 0)
        return {"Role": entity_element(call, Kind.ROLE, role)}

    async def get_role(self, call: IamCall) -> Answer:
        role = (await find_role(self._directory, call)).record
        return {"Role": entity_element(call, Kind.ROLE, await self._shown(call, role))}

    async def list_roles(self, call: IamCall) -> Answer:
        held = await self._directory.list(call.account, Kind.ROLE)
        roles = [await self._shown(call, role) for role in held]
        return entities_of(call, Kind.ROLE, roles)

    async def update_role(self, call: IamCall) -> Answer:
        await self._update(call)
        return {}

    async def update_role_description(self, call: IamCall) -> Answer:
        role = await self._update(call)
        return {"Role": entity_element(call, Kind.ROLE, await self._shown(call, role))}

    async def _update(self, call: IamCall) -> Entity:
        held = await find_role(self._directory, call)
        role, text = held.record, call.parameters.get("Description")
        description = role.description if text is None else text
        limit_s = duration_s(call, "MaxSessionDuration", role.session_s_max, 12 * HOUR_S)
        return await self._directory.update(
            call.account, Kind.ROLE, held, description=description, session_s_max=limit_s
        )

    async def update_assume_role_policy(self, call: IamCall) -> Answer:
        held = await find_role(self._directory, call)
        trust, ids = await self._trust(call, "PolicyDocument")
        await self._directory.update(call.account, Kind.ROLE, held, trust=trust, trust_ids=ids)
        return {}

    async def delete_role(self, call: IamCall) -> Answer:
        """Deleting a role also ends its sessions."""
        held = await find_role(self._directory, call)
        if held.record.inline or held.record.attached:
            raise DeleteConflict("Cannot delete entity, must delete policies first.")
        await self._directory.remove(call.account, Kind.ROLE, held.record.name, held.revision)
        return {}

    async def _trust(
        self, call: IamCall, parameter: str
    ) -> tuple[str, tuple[tuple[str, str], ...]]:
        """Return a validated trust policy and the IDs of its principals."""
        text = call.parameters.text(parameter)
        with as_iam_error():
            policy = require_supported(compile_trust_policy(text.encode()))
            return text, await self._principals.of(policy, call.account)

    async def _shown(self, call: IamCall, role: Entity) -> Entity:
        """Return the role with the current names of the principals in its trust policy."""
        trust = await self._principals.shown(role.trust, role.trust_ids, call.account)
        return msgspec.structs.replace(role, trust=trust)


def duration_s(call: IamCall, parameter: str, default_s: int, longest_s: int) -> int:
    """Return a validated session duration parameter."""
    text = call.parameters.get(parameter) or str(default_s)
    shortest_s = HOUR_S if parameter == "MaxSessionDuration" else 900
    is_number = text.isascii() and text.isdecimal() and len(text) < 10
    if not is_number or not shortest_s <= int(text) <= longest_s:
        raise ValidationError(f"{parameter} must be a number from {shortest_s} to {longest_s}.")
    return int(text)
