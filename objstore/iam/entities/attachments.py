"""IAM actions on the inline policies and attached managed policies of users, groups and roles."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from objstore.iam.call import Answer, Handler, IamCall, attachable, encoded, page_of
from objstore.iam.entities.documents import identity_policy_text
from objstore.iam.errors import LimitExceeded, NoSuchEntity
from objstore.iam.lookup import load_entity
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Entity, Kind

__all__ = ["ATTACHED_MAX", "AttachmentActions", "check_inline_size"]

_INLINE_CHARACTERS_MAX: Final = {Kind.USER: 2048, Kind.GROUP: 5120, Kind.ROLE: 10240}
"""AWS's limits for all inline policies of an entity together."""
ATTACHED_MAX: Final = 10


def size_of(text: str) -> int:
    """Return the size of a policy for quotas, which ignore white space."""
    return len("".join(text.split()))


def check_inline_size(kind: Kind, name: str, texts: Iterable[str]) -> None:
    limit = _INLINE_CHARACTERS_MAX[kind]
    if sum(map(size_of, texts)) > limit:
        raise LimitExceeded(
            f"Maximum policy size of {limit} bytes exceeded for {kind.value} {name}"
        )


def _path_of(arn: str) -> str:
    return arn[arn.index("/") : arn.rindex("/") + 1]


class AttachmentActions:
    """The actions for one kind of entity. Their names differ only in `User`, `Group` or `Role`."""

    def __init__(self, directory: Directory, kind: Kind) -> None:
        self._directory = directory
        self._kind = kind
        self._name = kind.value.capitalize()

    def actions(self) -> dict[str, Handler]:
        boundary: dict[str, Handler] = {
            f"Put{self._name}PermissionsBoundary": self._put_boundary,
            f"Delete{self._name}PermissionsBoundary": self._delete_boundary,
        }
        return {
            **({} if self._kind is Kind.GROUP else boundary),
            f"Put{self._name}Policy": self._put,
            f"Get{self._name}Policy": self._get,
            f"Delete{self._name}Policy": self._delete,
            f"List{self._name}Policies": self._list,
            f"Attach{self._name}Policy": self._attach,
            f"Detach{self._name}Policy": self._detach,
            f"ListAttached{self._name}Policies": self._list_attached,
        }

    async def _holder(self, call: IamCall) -> LoadedEntity[Entity]:
        name = call.parameters.name(f"{self._name}Name")
        return await load_entity(self._directory, call, self._kind, name)

    async def _save(self, call: IamCall, held: LoadedEntity[Entity], **changes: object) -> Answer:
        await self._directory.update(call.account, self._kind, held, **changes)
        return {}

    async def _put(self, call: IamCall) -> Answer:
        held = await self._holder(call)
        name, text = call.parameters.name("PolicyName"), identity_policy_text(call)
        inline = dict(held.record.inline) | {name: text}
        check_inline_size(self._kind, held.record.name, inline.values())
        return await self._save(call, held, inline=tuple(inline.items()))

    async def _get(self, call: IamCall) -> Answer:
        held = await self._holder(call)
        name = call.parameters.name("PolicyName")
        text = self._named(held, name)
        holder = {f"{self._name}Name": held.record.name}
        return {**holder, "PolicyName": name, "PolicyDocument": encoded(text)}

    async def _delete(self, call: IamCall) -> Answer:
        held = await self._holder(call)
        name = call.parameters.name("PolicyName")
        self._named(held, name)
        left = tuple(item for item in held.record.inline if item[0] != name)
        return await self._save(call, held, inline=left)

    def _named(self, held: LoadedEntity[Entity], name: str) -> str:
        text = dict(held.record.inline).get(name)
        if text is None:
            raise NoSuchEntity(f"The {self._kind.value} policy with name {name} cannot be found.")
        return text

    async def _list(self, call: IamCall) -> Answer:
        held = await self._holder(call)
        return page_of(call, "PolicyNames", [(name, name) for name, _ in held.record.inline])

    async def _attach(self, call: IamCall) -> Answer:
        held = await self._holder(call)
        arn = call.parameters.text("PolicyArn")
        attachable(call, self._directory, arn)
        if arn in held.record.attached:
            return {}
        if len(held.record.attached) >= ATTACHED_MAX:
            raise LimitExceeded(f"Cannot exceed quota for PoliciesPer{self._name}: {ATTACHED_MAX}")
        return await self._save(call, held, attached=(*held.record.attached, arn))

    async def _detach(self, call: IamCall) -> Answer:
        held = await self._holder(call)
        arn = call.parameters.text("PolicyArn")
        if arn not in held.record.attached:
            raise NoSuchEntity(f"Policy {arn} was not found.")
        left = tuple(one for one in held.record.attached if one != arn)
        return await self._save(call, held, attached=left)

    async def _list_attached(self, call: IamCall) -> Answer:
        held = await self._holder(call)
        prefix = call.parameters.path_prefix()
        found = [
            (arn, {"PolicyName": arn.rpartition("/")[2], "PolicyArn": arn})
            for arn in held.record.attached
            if _path_of(arn).startswith(prefix)
        ]
        return page_of(call, "AttachedPolicies", found)

    async def _put_boundary(self, call: IamCall) -> Answer:
        arn = call.parameters.text("PermissionsBoundary")
        attachable(call, self._directory, arn)
        return await self._save(call, await self._holder(call), boundary=arn)

    async def _delete_boundary(self, call: IamCall) -> Answer:
        return await self._save(call, await self._holder(call), boundary="")
