"""The context of one MinIO admin request, the row type of the route table, and MinIO's errors."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from objstore.encryption.key_service import KeyService
from objstore.iam.call import Answer, Handler, IamCall
from objstore.iam.directory import Directory
from objstore.iam.errors import Denied, ValidationError
from objstore.iam.ldap_access import LdapAccess
from objstore.iam.lookup import own_user_name, resolve_entity
from objstore.iam.parameters import Parameters
from objstore.iam.permission import question_of, require
from objstore.iam.record_store import LoadedEntity
from objstore.iam.records import Entity, Kind, account_named
from objstore.iam.resources import ANY_RESOURCE
from objstore.metadata.catalog import Catalog
from objstore.model.distinguished_names import is_dn
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.policy.decision import decide
from objstore.service.compression_policy import CompressionPolicy
from objstore.service.identities import ROOT
from objstore.service.registry import BucketRegistry
from objstore.service.replication_rules import ReplicationRules
from objstore.service.targets import TargetRegistry

__all__ = ["AdminError", "AdminRequest", "Backend", "Route", "is_enabled", "not_found"]

T = TypeVar("T")

_STATUSES: Final = {"enabled": True, "on": True, "disabled": False, "off": False}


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


class Backend(NamedTuple):
    """The services behind the routes."""

    directory: Directory
    iam: Mapping[str, Handler]
    """The handlers of IAM, by action name."""
    registry: BucketRegistry
    catalog: Catalog
    status: Callable[[str], Awaitable[Any]]
    """Returns the response of a GET operation of the native admin API, without authorization."""
    uptime_s: Callable[[], int]
    keys: KeyService
    targets: TargetRegistry
    replication: ReplicationRules
    clock: Clock
    host_id: bytes
    ldap: LdapAccess
    compression: CompressionPolicy


@dataclass(frozen=True)
class AdminRequest:
    """An authenticated request. Each route authorizes the IAM actions that it amounts to before it changes anything."""

    backend: Backend
    call: IamCall
    """Without parameters. Its record cache makes authorization and the change see the same revision."""
    query: Mapping[str, Sequence[str]]
    body: bytes
    """Decrypted, if the route has an encrypted body."""
    host: str

    @property
    def directory(self) -> Directory:
        return self.backend.directory

    def optional(self, name: str) -> str:
        """Return a query parameter, or an empty string."""
        return self.query.get(name, [""])[0]

    def required(self, name: str) -> str:
        """Return a query parameter. Raises `ValidationError` if it is missing."""
        if not self.optional(name):
            raise ValidationError(f"The query parameter {name} is required.")
        return self.optional(name)

    def document(self, kind: type[T]) -> T:
        """Return the JSON object in the body. A null member counts as absent, as on MinIO. Raises `ValidationError`."""
        try:
            members = msgspec.json.decode(self.body, type=dict[str, msgspec.Raw])
            given = {name: raw for name, raw in members.items() if bytes(raw) != b"null"}
            return msgspec.json.decode(msgspec.json.encode(given), type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise ValidationError(f"The request body is invalid: {error}") from error

    def named(self, action: str) -> AdminRequest:
        """Return this request as another `admin:` action, for routes that have several."""
        return replace(
            self, call=msgspec.structs.replace(self.call, alias=f"admin:{action}".lower())
        )

    def is_own_user(self, name: str) -> bool:
        return name == own_user_name(self.call)

    def as_self_service(self, name: str) -> AdminRequest:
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

    def require_on_store(self, action: str) -> None:
        """Raise `Denied` unless the caller has an `objstore:` permission, which belongs to root's account."""
        rights = self.call.caller.rights(account_named(ROOT))
        if not decide(question_of(self.call, action, ANY_RESOURCE), rights).is_allowed:
            raise Denied(f"This request needs {action}.")

    async def may(self, action: str, **parameters: str) -> bool:
        """Tell whether the caller may send this IAM request."""
        try:
            await self.require(action, **parameters)
        except Denied:
            return False
        return True

    async def perform(self, action: str, **parameters: str) -> Answer:
        """Authorize and run an IAM action."""
        await self.require(action, **parameters)
        try:
            return await self.backend.iam[action](self.with_parameters(**parameters))
        finally:
            self.call.resolved.clear()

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


def is_enabled(status: str) -> bool:
    """Parse the status of a user, group or service account."""
    if status not in _STATUSES:
        raise ValidationError(f"The status must be one of: {', '.join(_STATUSES)}.")
    return _STATUSES[status]


class Route(NamedTuple):
    """One operation. A relative path is below `/minio/admin/v3/`."""

    method: str
    path: str
    action: str
    """MinIO's name for it in policies, without `admin:`."""
    serve: Callable[[AdminRequest], Awaitable[Any]]
    """Returns the JSON response, its bytes, or None for an empty one. It runs again after a concurrent change."""
    decrypts: bool = False
    encrypts: bool = False
    status: int = 200
    is_on_bucket: bool = False
    """The query parameter `bucket` names its resource."""
    headers: Sequence[tuple[bytes, bytes]] = ()
    """For an empty response."""
