"""A client of the destination's MinIO admin API."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import Any, Final, Literal, TypeAlias, TypeVar

import msgspec

from objstore.api.minio.body_encryption import BodyKey, decrypt, derive_key, encrypt, salt_of
from objstore.iam.errors import ValidationError
from objstore.importer.context import Context
from objstore.model.errors import NotImplementedByStore
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client

__all__ = ["AdminClient", "Kind"]

Kind: TypeAlias = Literal["policy", "group", "user", "service account", "LDAP group", "LDAP user"]
_T = TypeVar("_T")

_ROUTES: Final = {
    "policy": ("name", "info-canned-policy", "remove-canned-policy"),
    "group": ("group", "group", ""),
    "user": ("accessKey", "user-info", "remove-user"),
    "service account": ("accessKey", "info-service-account", "delete-service-account"),
}
"""The parameter that names an entity, and the routes that read and delete it."""
_ENCRYPTED: Final = (
    "add-user",
    "add-service-account",
    "idp-config/ldap",
    "idp/ldap/policy-entities",
    "info-service-account",
    "list-access-keys-bulk",
)


class _Key(msgspec.Struct, rename="camel"):
    access_key: str


class _Keys(msgspec.Struct, rename="camel"):
    service_accounts: list[_Key] | None = None


class AdminClient:
    """In a dry run, it sends only reads. Its methods raise `OutboundError`."""

    def __init__(self, context: Context, client: S3Client) -> None:
        self._context, self._client = context, client
        self._key: BodyKey | None = None
        self.root = client.endpoint.access_key

    async def find(self, kind: Kind, name: str) -> dict[str, Any] | None:
        if kind.startswith("LDAP "):
            return await self._find_dn(kind.removeprefix("LDAP "), name)
        parameter, route, _ = _ROUTES[kind]
        try:
            return await self._get(route, dict[str, Any], {parameter: name})
        except OutboundError as error:
            if error.status == 404:
                return None
            raise

    async def _find_dn(self, kind: str, dn: str) -> dict[str, Any] | None:
        """Return the attachment of an LDAP user or group, if it has policies."""
        found = await self._get("idp/ldap/policy-entities", dict[str, Any], {kind: dn})
        return next((one for one in found[f"{kind}Mappings"] if one["policies"]), None)

    async def has_ldap(self) -> bool:
        try:
            providers = await self._get("idp-config/ldap", list[dict[str, Any]], {})
        except OutboundError as error:
            if error.status == 501:  # an older release
                return False
            raise
        return any(one.get("enabled") for one in providers)

    async def key_holders(self) -> list[tuple[Kind, str]]:
        """Return all users and service accounts."""
        owners = await self._get("list-access-keys-bulk", dict[str, _Keys], {"all": "true"})
        holders: list[tuple[Kind, str]] = [("user", name) for name in owners if name != self.root]
        for keys in owners.values():
            holders += [("service account", key.access_key) for key in keys.service_accounts or ()]
        return holders

    async def accepts(self, access_key: str, secret_key: str) -> bool:
        """Return whether the destination authenticates a key pair."""
        endpoint = msgspec.structs.replace(
            self._client.endpoint, access_key=access_key, secret_key=secret_key, session_token=""
        )
        try:
            async with S3Client(endpoint, self._context.clock) as client:
                await self._context.retry(partial(client.request, "GET"))
        except OutboundError as error:
            if error.retryable:
                raise
            return error.code == "AccessDenied"
        return True

    async def put(self, route: str, document: object = None, /, **query: str) -> None:
        body = b"" if document is None else json.dumps(document).encode()
        if route in _ENCRYPTED:
            self._key = self._key or await self._derive(None)
            body = encrypt(self._key, body)
        await self._call("PUT", route, query, body)

    async def attach(self, kind: Kind, name: str, policies: list[str]) -> None:
        """Replace the policies of a user or group."""
        target = {"userOrGroup": name, "isGroup": str(kind.endswith("group")).lower()}
        await self.put("set-user-or-group-policy", policyName=",".join(policies), **target)

    async def set_members(self, group: str, users: list[str], *, are_members: bool) -> None:
        """Add or remove members. Without users, create or delete the group."""
        await self.put(
            "update-group-members", {"group": group, "members": users, "isRemove": not are_members}
        )

    async def delete(self, kind: Kind, name: str) -> None:
        """Delete an entity if it exists."""
        if kind.startswith("LDAP "):
            await self.attach(kind, name, [])
            return
        parameter, _, route = _ROUTES[kind]
        try:
            if kind == "group":
                await self.set_members(name, [], are_members=False)
            else:
                await self._call("DELETE", route, {parameter: name})
        except OutboundError as error:
            if error.status != 404:
                raise

    async def _get(self, route: str, form: type[_T], query: dict[str, str]) -> _T:
        body = await self._call("GET", route, query)
        try:
            if route in _ENCRYPTED:
                body = decrypt(await self._derive(salt_of(body)), body)
            return msgspec.json.decode(body, type=form)
        except (msgspec.DecodeError, UnicodeError, ValidationError) as error:
            cause = f"{self._client.host} sent an invalid response to {route}"
            raise OutboundError(cause, retryable=False, status=200) from error

    async def _derive(self, salt: bytes | None) -> BodyKey:
        try:
            return await asyncio.to_thread(derive_key, self._client.endpoint.secret_key, salt)
        except NotImplementedByStore as error:
            raise OutboundError(error.message, retryable=False) from error

    async def _call(
        self, method: str, route: str, query: dict[str, str], body: bytes = b""
    ) -> bytes:
        if method != "GET" and self._context.options.dry_run:
            return b""
        path = f"admin/v3/{route}".encode()
        request = partial(self._client.request, method, "minio", path, query=query, body=body)
        return (await self._context.retry(request)).body
