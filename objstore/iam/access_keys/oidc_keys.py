"""The access keys of the users of OIDC providers in the settings, and the IAM actions on them.

Such a key is a service account that keeps the policy names and claims of a session. It must expire, because the server never
learns that the provider has removed a user. `permission.require_on_oidc_keys` authorizes the requests.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from objstore.iam.authorization.permission import names_oidc_user
from objstore.iam.call import Answer, Handler, IamCall, page_of
from objstore.iam.claims import Claims
from objstore.iam.entities.users import new_key, with_status
from objstore.iam.errors import (
    ConcurrentModification,
    Denied,
    LimitExceeded,
    NoSuchEntity,
    ValidationError,
)
from objstore.iam.parameters import OIDC_NAME_PREFIX
from objstore.iam.state.directory import Directory
from objstore.iam.state.oidc_view import owner_id_of, provider_of
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Kind, OidcSignIn, ServiceAccount
from objstore.iam.sts.sessions import session_of
from objstore.model.instant import MS_PER_DAY, MS_PER_SECOND, Instant
from objstore.s3.syntax.dates import iso_date

__all__ = ["OidcKeys", "subject_of"]

_DEFAULT_MS: Final = 30 * MS_PER_DAY
_PER_USER_MAX: Final = 100


def subject_of(sign_in: OidcSignIn) -> str:
    return Claims.unpacked(sign_in.claims).values["sub"][0]


def _permissions(sign_in: OidcSignIn) -> object:
    claims = Claims.unpacked(sign_in.claims)
    values = {name: set(values) for name, values in claims.values.items() if name != "jti"}
    return sign_in.role_id, sign_in.secret_version, values, claims.unknown


class OidcKeys:
    """Reads and writes these keys, for the IAM API and MinIO's admin API."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory

    async def named(self, call: IamCall, name: str) -> list[LoadedEntity[ServiceAccount]]:
        """Return the keys of a user, by default the caller. `*` selects all users."""
        found = await self._directory.list_service_accounts(call.account)
        if own := owner_id_of(call.caller, name):
            return [one for one in found if one.record.owner_id == own]
        name = name.removeprefix(OIDC_NAME_PREFIX)
        return [
            one
            for one in found
            if (oidc := one.record.oidc)
            and name in ("*", one.record.owner, oidc.name, subject_of(oidc))
        ]

    async def save(
        self, call: IamCall, record: ServiceAccount, revision: int, *, grants: bool = True
    ) -> ServiceAccount:
        """Store any service account. A change that `grants` access must not exceed the session of the OIDC user who makes it."""
        if grants and record.owner_id and record.owner_id == owner_id_of(call.caller):
            sign_in = self.sign_in_for(call, record)
            record = replace(
                record, oidc=record.oidc or sign_in, expires=self._expiry(call, record.expires)
            )
            if not revision:
                await self._make_room(call)
        await self._directory.save(call.account, Kind.SERVICE_ACCOUNT, record, revision)
        return record

    def sign_in_for(self, call: IamCall, record: ServiceAccount) -> OidcSignIn:
        """Return the caller's sign-in. Raises `QueryRefusal` if it cannot grant the access of this key."""
        sign_in = self._sign_in(call)
        if record.oidc and _permissions(record.oidc) != _permissions(sign_in):
            raise ValidationError(
                "The key comes from a sign-in with other policies or claims. Create a new one."
            )
        return sign_in

    def _sign_in(self, call: IamCall) -> OidcSignIn:
        session, view = session_of(call.caller), self._directory.oidc
        if session is None or call.caller.session is not None:
            raise Denied("Sign in with an OIDC token and no session policy to change keys.")
        version = view.secret_version(provider_of(session.role_id)) or ""
        return OidcSignIn(session.role_id, session.name, session.claims, session.issued, version)

    def _expiry(self, call: IamCall, wanted: Instant | None) -> Instant:
        latest = Instant(call.now + int(self._directory.oidc.key_s_max) * MS_PER_SECOND)
        if wanted is not None and wanted > latest:
            raise ValidationError(
                f"An OIDC user's key must expire by {iso_date(latest)}. The setting max_oidc_key_s is the limit."
            )
        return wanted or min(latest, Instant(call.now + _DEFAULT_MS))

    async def _make_room(self, call: IamCall) -> None:
        """Delete the caller's expired keys, and limit the number of its others."""
        own = await self.named(call, "")
        expired = [one for one in own if (one.record.expires or 0) <= call.now]
        if len(own) - len(expired) >= _PER_USER_MAX:
            raise LimitExceeded(
                f"An OIDC user can have at most {_PER_USER_MAX} access keys. Delete one first."
            )
        for record, revision in expired:
            with suppress(ConcurrentModification):
                await self._directory.remove(
                    call.account, Kind.SERVICE_ACCOUNT, record.name, revision
                )

    def actions(self, local: Mapping[str, Handler]) -> Mapping[str, Handler]:
        """Return the IAM handlers for access keys. They pass the requests for other users on to `local`."""

        async def serve(name: str, call: IamCall) -> Answer:
            return await (own if names_oidc_user(call) else local)[name](call)

        own: Mapping[str, Handler] = {
            "CreateAccessKey": self._create,
            "ListAccessKeys": self._list,
            "UpdateAccessKey": self._update,
            "DeleteAccessKey": self._delete,
        }
        return {name: partial(serve, name) for name in own}

    async def _create(self, call: IamCall) -> Answer:
        if call.parameters.get("AccessKeyId") or call.parameters.get("SecretAccessKey"):
            raise ValidationError(
                "Omit the credentials, or choose them with `mc admin accesskey create`."
            )
        (key, secret), user = (
            new_key(self._directory, call.now),
            call.caller.facts["aws:username"][0],
        )
        record = ServiceAccount(key.access_key, call.now, user, owner_id_of(call.caller), (key,))
        return {
            "AccessKey": {
                **self._element(await self.save(call, record, 0)),
                "SecretAccessKey": secret,
            }
        }

    async def _list(self, call: IamCall) -> Answer:
        found = await self.named(call, call.parameters.get("UserName") or "")
        return page_of(
            call, "AccessKeyMetadata", [(one.name, self._element(one)) for one, _ in found]
        )

    async def _update(self, call: IamCall) -> Answer:
        (record, revision), status = await self._load(call), call.parameters.text("Status")
        if status not in {"Active", "Inactive"}:
            raise ValidationError("Status must be Active or Inactive.")
        if status == "Active" and (record.expires or 0) <= call.now:
            raise ValidationError("The access key has expired. Create a new one.")
        key = with_status(self._directory, record.keys[0], is_active=status == "Active")
        await self.save(call, replace(record, keys=(key,)), revision, grants=key.is_active)
        return {}

    async def _delete(self, call: IamCall) -> Answer:
        record, revision = await self._load(call)
        await self._directory.remove(call.account, Kind.SERVICE_ACCOUNT, record.name, revision)
        return {}

    async def _load(self, call: IamCall) -> LoadedEntity[ServiceAccount]:
        key = call.parameters.text("AccessKeyId")
        for one in await self.named(call, call.parameters.get("UserName") or ""):
            if one.record.name == key:
                return one
        raise NoSuchEntity(f"The Access Key with id {key} cannot be found.")

    def _element(self, record: ServiceAccount) -> Answer:
        return {
            "UserName": record.oidc and OIDC_NAME_PREFIX + record.oidc.name,
            "AccessKeyId": record.name,
            "Status": "Active" if self._directory.secret_of(record.name) else "Inactive",
            "CreateDate": iso_date(record.created),
            "Expiration": record.expires and iso_date(record.expires),
        }
