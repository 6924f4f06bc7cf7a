"""A request that amounts to several IAM actions, as those of MinIO's admin API and of the console's key pages do."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Protocol, Self

import msgspec

from objstore.iam.authorization.permission import require
from objstore.iam.call import IamCall
from objstore.iam.errors import Denied, ValidationError
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.lookup import own_user_name, resolve_entity
from objstore.iam.parameters import Parameters
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Entity, Kind
from objstore.model.distinguished_names import is_dn
from objstore.model.errors import ObjstoreError

__all__ = ["AdminError", "IamRequest", "IamServices", "not_found"]


class AdminError(ObjstoreError):
    """An error with one of MinIO's codes, which clients and scripts compare."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.code = code


def not_found(kind: Kind, name: str) -> AdminError:
    """Return the error for a missing user, group or policy."""
    code = f"XMinioAdminNoSuch{kind.value.capitalize()}"
    return AdminError(404, code, f"The specified {kind.value} does not exist: {name}")


class IamServices(Protocol):
    """Where local and LDAP users are found."""

    @property
    def directory(self) -> Directory: ...

    @property
    def ldap(self) -> LdapAccess: ...


@dataclass(frozen=True)
class IamRequest:
    """Authorizes IAM actions, and reads and writes the users and groups that they name."""

    backend: IamServices
    call: IamCall
    """Without parameters. Its record cache makes authorization and the change see the same revision."""

    @property
    def directory(self) -> Directory:
        return self.backend.directory

    def named(self, action: str) -> Self:
        """Return this request as another `admin:` action, for routes that have several."""
        return replace(
            self, call=msgspec.structs.replace(self.call, alias=f"admin:{action}".lower())
        )

    def is_own_user(self, name: str) -> bool:
        return name == own_user_name(self.call)

    def as_self_service(self, name: str) -> Self:
        """Waive the need for an Allow if a MinIO-style user, whose access key is its name, acts on itself.

        Other users are meant to rotate their keys, and a leaked key must not be able to create one that survives the rotation.
        """
        caller = self.call.caller
        is_self = self.is_own_user(name) and caller.identity.access_key == name
        if not is_self or caller.temporary is not None:
            return self
        return replace(self, call=msgspec.structs.replace(self.call, is_self_service=True))

    def with_parameters(self, **parameters: str) -> IamCall:
        return msgspec.structs.replace(self.call, parameters=Parameters(parameters))

    async def require(self, action: str, **parameters: str) -> None:
        """Raise `Denied` unless the caller may send this IAM request."""
        await require(self.with_parameters(**parameters), self.directory, f"iam:{action}")

    async def may(self, action: str, **parameters: str) -> bool:
        """Tell whether the caller may send this IAM request."""
        try:
            await self.require(action, **parameters)
        except Denied:
            return False
        return True

    async def find(self, kind: Kind, name: str) -> LoadedEntity[Entity] | None:
        """Return a user or group. MinIO's names are case-sensitive and IAM's are not, so another spelling is an error."""
        held = await resolve_entity(self.directory, self.call, kind, name)
        if held is not None and held.record.name != name:
            raise ValidationError(
                f"The {kind.value} {held.record.name} exists, and names must differ in more than case."
            )
        return held

    async def is_ldap_dn(self, kind: Kind, name: str) -> bool:
        """Tell whether a route for local users and groups was given a DN. Local names can also have `=` and `,`."""
        if not (self.backend.ldap.is_enabled and is_dn(name)):
            return False
        return await resolve_entity(self.directory, self.call, kind, name) is None

    async def load(self, kind: Kind, name: str) -> LoadedEntity[Entity]:
        """Return a user or group that must exist."""
        held = await self.find(kind, name)
        if held is None:
            is_ldap = await self.is_ldap_dn(kind, name)
            raise not_found(kind, f"{name}. For an LDAP DN, use `mc idp ldap`" if is_ldap else name)
        return held

    async def entities(self, kind: Kind) -> list[Entity]:
        """Return all users, groups or roles of the caller's account."""
        return list(await self.directory.list(self.call.account, kind))

    async def save(self, kind: Kind, held: LoadedEntity[Entity], **changes: object) -> None:
        """Change a user or group, unless it already has these values."""
        record = msgspec.structs.replace(held.record, **changes)
        if record != held.record:
            await self.directory.save(self.call.account, kind, record, held.revision)
