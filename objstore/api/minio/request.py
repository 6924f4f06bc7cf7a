"""The context of one MinIO admin request, and the row type of the route table."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.encryption.key_service import KeyService
from objstore.iam.authorization.permission import question_of
from objstore.iam.authorization.resources import ANY_RESOURCE
from objstore.iam.call import Answer, Handler
from objstore.iam.errors import Denied, ValidationError
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.request import AdminError, IamRequest, not_found
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import account_named
from objstore.metadata.catalog import Catalog
from objstore.model.instant import Clock
from objstore.policy.decision import decide
from objstore.service.access.identities import ROOT
from objstore.service.bucket_replication.rules import ReplicationRules
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.service.registry import BucketRegistry
from objstore.service.targets.registry import TargetRegistry

__all__ = ["AdminError", "AdminRequest", "Backend", "Route", "is_enabled", "not_found"]

T = TypeVar("T")

_STATUSES: Final = {"enabled": True, "on": True, "disabled": False, "off": False}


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
    control: ControlStore


@dataclass(frozen=True)
class AdminRequest(IamRequest):
    """An authenticated request. Each route authorizes the IAM actions that it amounts to before it changes anything."""

    backend: Backend
    query: Mapping[str, Sequence[str]]
    body: bytes
    """Decrypted, if the route has an encrypted body."""
    host: str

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

    def require_on_store(self, action: str) -> None:
        """Raise `Denied` unless the caller has an `objstore:` permission, which belongs to root's account."""
        rights = self.call.caller.rights(account_named(ROOT))
        if not decide(question_of(self.call, action, ANY_RESOURCE), rights).is_allowed:
            raise Denied(f"This request needs {action}.")

    async def perform(self, action: str, **parameters: str) -> Answer:
        """Authorize and run an IAM action."""
        await self.require(action, **parameters)
        try:
            return await self.backend.iam[action](self.with_parameters(**parameters))
        finally:
            self.call.resolved.clear()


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
