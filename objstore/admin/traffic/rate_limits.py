"""Admin API operations that list, set and remove rate limits. Only root reaches accounts other than its own."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Annotated, Any, Final, TypeAlias, cast

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import astuple, replace

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal, find_bucket
from objstore.iam.state.directory import Directory
from objstore.iam.state.ldap_view import LDAP_ACCOUNT
from objstore.iam.state.rate_limits import oidc_user_name
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Account, Kind, LdapIdentity, account_named
from objstore.model.names import CanonicalId
from objstore.model.rate_limits import RateLimit, SubjectKind
from objstore.observability import audit
from objstore.service.access.identities import ROOT, Identities
from objstore.service.registry import BucketRegistry

__all__ = ["RateLimits", "RateLimitsApi", "SubjectLimit", "reaches"]

_Change: TypeAlias = Callable[[RateLimit | None], RateLimit | None]
_Name: TypeAlias = Annotated[str, msgspec.Meta(max_length=1024)]
_NO_LIMIT: Final = RateLimit()
_MANAGE: Final = "objstore:ManageRateLimits"


class LimitSubject(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A principal or a bucket."""

    kind: SubjectKind
    name: _Name
    """For an OIDC user: the issuer's URL without its scheme, `#`, and the claim `sub`."""
    account: _Name = ""
    """The name of the account of a user or role, if it is not root's."""


class LimitChange(LimitSubject, frozen=True):
    """New limits. Null removes one, and an omitted one stays as it is."""

    requests_per_s: Annotated[int, msgspec.Meta(ge=1, le=10**9)] | UnsetType | None = UNSET
    bytes_per_s: Annotated[int, msgspec.Meta(ge=1024, le=10**15)] | UnsetType | None = UNSET


class SubjectLimit(msgspec.Struct, frozen=True):
    """The limits of a principal or a bucket, for all nodes together. Null means no limit."""

    kind: SubjectKind
    name: str
    account: str
    requests_per_s: int | None
    bytes_per_s: int | None


class RateLimits(msgspec.Struct, frozen=True):
    """The limits that are set."""

    limits: list[SubjectLimit]


def reaches(principal: AdminPrincipal, account: str) -> bool:
    """Return whether the caller may see and limit the principals and buckets of an account, given its canonical ID."""
    return principal.caller.identity.is_root or account == principal.caller.principal.account


class RateLimitsApi:
    """Stores each limit in the record of its subject."""

    def __init__(
        self, directory: Directory, identities: Identities, registry: BucketRegistry
    ) -> None:
        self._directory = directory
        self._identities = identities
        self._registry = registry

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="rate-limits",
            summary="List the rate limits of users, roles, accounts and buckets.",
            serve=self._list,
            action="objstore:ListRateLimits",
        )
        yield Operation(
            method="PUT",
            path="rate-limits",
            summary="Limit the requests or bytes per second of a user, role, account or bucket.",
            serve=self._put,
            action=_MANAGE,
        )
        yield Operation(
            method="DELETE",
            path="rate-limits",
            summary="Remove the rate limits of a user, role, account or bucket.",
            serve=self._delete,
            action=_MANAGE,
        )

    async def _list(self, principal: AdminPrincipal, _: Nothing) -> RateLimits:
        found = [
            (owner, one.kind, one.name, limit) for owner, one, limit in self._directory.limits()
        ]
        found += [
            (one.owner, "bucket", one.name, one.rate_limit)
            async for one in self._registry.scan()
            if one.rate_limit
        ]
        limits = [self._shown(*row) for row in found if reaches(principal, row[0])]
        return RateLimits(sorted(limits, key=lambda one: (one.account, one.kind, one.name)))

    def _shown(self, owner: str, kind: str, name: str, limit: RateLimit | None) -> SubjectLimit:
        account = self._identities.display_name(owner)
        return SubjectLimit(cast("SubjectKind", kind), name, account, *astuple(limit or _NO_LIMIT))

    async def _delete(self, principal: AdminPrincipal, subject: LimitSubject) -> Nothing:
        await self._put(
            principal, LimitChange(subject.kind, subject.name, subject.account, None, None)
        )
        return Nothing()

    async def _put(self, principal: AdminPrincipal, request: LimitChange) -> SubjectLimit:
        values = {name: getattr(request, name) for name in RateLimit.__struct_fields__}
        given = {name: value for name, value in values.items() if value is not UNSET}
        audit.note_access(_MANAGE, f"{request.account}/{request.kind}/{request.name}".lstrip("/"))

        def change(old: RateLimit | None) -> RateLimit | None:
            new = replace(old or _NO_LIMIT, **given)
            return None if new == _NO_LIMIT else new

        if request.kind == "bucket":
            bucket = await find_bucket(self._registry, request.name)
            _require_reach(principal, bucket.owner)
            bucket = await self._registry.change(
                bucket, lambda record: replace(record, rate_limit=change(record.rate_limit))
            )
            return self._shown(bucket.owner, "bucket", bucket.name, bucket.rate_limit)
        account = request.name if request.kind == "account" else request.account or ROOT
        _require_reach(principal, owner := account_named(account))
        store = self._limit_oidc_user if request.kind == "oidc-user" else self._limit_principal
        return self._shown(owner, request.kind, *await store(owner, request, change))

    async def _limit_principal(
        self, owner: CanonicalId, subject: LimitSubject, change: _Change
    ) -> tuple[str, RateLimit | None]:
        directory, name, hint = self._directory, subject.name, ""
        kind = Kind.LDAP_IDENTITY if subject.kind == "ldap-user" else Kind(subject.kind)
        held: LoadedEntity[Any] | None
        if kind is Kind.LDAP_IDENTITY:
            user = directory.ldap.named(name) if owner == LDAP_ACCOUNT else None
            held = None if user is None else await directory.load_ldap_identity(user.name)
            hint = " An LDAP user is known after its first sign-in."
        elif kind is Kind.ACCOUNT:
            held = await directory.load_account(name)
            if held is None and (fixed := directory.fixed_account(name)) is not None:
                held = LoadedEntity(Account(fixed.identity.name, directory.now()), 0)
        else:
            held = await directory.load(owner, kind, name)
        if held is None:
            raise ConsoleError(404, "NoSuchEntity", f"There is no {subject.kind} {name}.{hint}")
        record = held.record
        if (limit := change(record.rate_limit)) != record.rate_limit:
            changed = replace(record, rate_limit=limit)
            await directory.save(owner, kind, changed, held.revision)
        return record.username if isinstance(record, LdapIdentity) else record.name, limit

    async def _limit_oidc_user(
        self, owner: CanonicalId, subject: LimitSubject, change: _Change
    ) -> tuple[str, RateLimit | None]:
        issuer, _, sub = subject.name.removeprefix("https://").partition("#")
        held = await self._directory.load_provider(owner, issuer) if sub else None
        if held is None:
            message = "Name an OIDC user as ISSUER#SUBJECT, where ISSUER is a registered provider."
            raise ConsoleError(404, "NoSuchEntity", message)
        limits = dict(held.record.rate_limits)
        if limit := change(limits.pop(sub, None)):
            limits[sub] = limit
        await self._directory.update(owner, Kind.PROVIDER, held, rate_limits=tuple(limits.items()))
        return oidc_user_name(held.record.name, sub), limit


def _require_reach(principal: AdminPrincipal, account: str) -> None:
    if not reaches(principal, account):
        raise ConsoleError(403, "AccessDenied", "Only root can set the limits of other accounts.")
