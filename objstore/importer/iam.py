"""The import of MinIO's policies, users, groups and service accounts through the destination's MinIO admin API."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

import msgspec

from objstore.api.minio.encryption import BodyKey, derive_key, encrypt
from objstore.importer.bucket_pass import Context
from objstore.importer.iam_export import IamExport
from objstore.importer.options import Location
from objstore.importer.records import ItemError
from objstore.importer.retry import is_outage
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client
from objstore.policy.minio import buckets_without_allow, from_minio

__all__ = ["IamImport"]

_ADMIN_POLICIES: Final = ("consoleAdmin", "diagnostics")
"""MinIO's built-in policies whose actions vary between its releases."""
_BUILT_IN: Final = ("readonly", "readwrite", "writeonly")
_EXISTS: Final = (
    "the destination already has one of this name, which is kept; --overwrite replaces it"
)


class IamImport:
    """Nothing is deleted. An identity is skipped if one of its policies is, because that policy might deny something."""

    def __init__(self, context: Context, client: S3Client, export: IamExport) -> None:
        self._context, self._client, self._export = context, client, export
        self._key: BodyKey | None = None
        self._skipped: set[tuple[str, str]] = set()

    async def run(self) -> bool:
        """Return whether nothing failed."""
        export, report = self._export, self._context.report
        counts = f"{len(export.policies)} policies, {len(export.users)} users, {len(export.groups)} groups"
        if self._key is None:
            report.show(f"The IAM export has {counts} and {len(export.svcaccts)} service accounts.")
        if self._context.options.dry_run:
            return True
        self._key = self._key or await asyncio.to_thread(
            derive_key, self._client.endpoint.secret_key
        )
        self._skipped.clear()
        failed = report.progress.failed
        for kind, names, create in (
            ("policy", export.policies, self._policy),
            ("group", export.groups, self._group),
            ("user", export.users, self._user),
            ("service account", export.svcaccts, self._service_account),
        ):
            for name in names:
                await self._import(kind, name, create)
        external = (
            export.user_mappings.keys() - export.users.keys()
        ) | export.stsuser_mappings.keys()
        for name in sorted(external | (export.group_mappings.keys() - export.groups.keys())):
            report.warn(
                "", b"", f"the policies of the LDAP or OIDC identity {name} are not imported"
            )
        return report.progress.failed == failed

    async def _import(self, kind: str, name: str, create: Callable[[str], Awaitable[None]]) -> None:
        """Import an entity unless it is unchanged since its last import, so that a key rotated at the destination stays."""
        journal, note, digest = (
            self._context.journal,
            f"iam/{kind}/{name}",
            self._digest(kind, name),
        )
        if journal.note(note) == digest and not self._context.options.overwrite:
            return
        try:
            await create(name)
            if journal.note(note):
                journal.set_note(note, digest)
        except (OutboundError, ItemError) as error:
            if is_outage(error):
                raise
            self._skipped.add((kind, name))
            self._context.report.fail("", b"", f"{kind} {name}: {error}")

    def _digest(self, kind: str, name: str) -> str:
        export = self._export
        state = {
            "policy": sorted(_grants(export.policies.get(name, {}))),
            "group": (
                name in export.groups and export.groups[name].status,
                export.group_mappings.get(name),
            ),
            "user": (
                export.users.get(name),
                export.user_mappings.get(name),
                sorted(self._groups(name)),
            ),
        }
        return hashlib.sha256(msgspec.json.encode(state.get(kind))).hexdigest()

    def _groups(self, user: str) -> list[str]:
        return [
            name for name, group in self._export.groups.items() if user in (group.members or ())
        ]

    async def _policy(self, name: str) -> None:
        document = self._export.policies[name]
        text = json.dumps(document)
        present = await self._find("info-canned-policy", name=name)
        if name in _ADMIN_POLICIES and (present is not None or not self._is_attached(name)):
            return
        if present is not None and _grants(present) in (
            _grants(document),
            _grants(json.loads(from_minio(text))),
        ):
            return
        if not self._may_write(
            "policy", name, exists=present is not None and name not in _BUILT_IN
        ):
            raise ItemError(_EXISTS)
        await self._call("PUT", "add-canned-policy", text.encode(), name=name)
        if buckets := buckets_without_allow(text):
            reason = f"policy {name}: unlike on MinIO, it does not allow listing; add {', '.join(buckets)} to Resource"
            self._context.report.warn("", b"", reason)

    async def _group(self, name: str) -> None:
        policies = self._policies("group", name)
        if not await self._is_writable("group", name, "group", group=name):
            return
        change = {"group": name, "members": [], "groupStatus": self._export.groups[name].status}
        await self._call("PUT", "update-group-members", json.dumps(change).encode())
        await self._attach(name, policies, is_group=True)

    async def _user(self, name: str) -> None:
        user, policies = self._export.users[name], self._policies("user", name)
        groups = self._groups(name)
        self._require("group", groups)
        if not await self._is_writable("user", name, "user-info", accessKey=name):
            return
        # A new user stays disabled until all of its restrictions apply.
        is_new = await self._find("user-info", accessKey=name) is None
        secret = {"secretKey": user.secret_key, "status": "disabled" if is_new else user.status}
        await self._call("PUT", "add-user", self._encrypted(secret), accessKey=name)
        for group in groups:
            await self._call(
                "PUT",
                "update-group-members",
                json.dumps({"group": group, "members": [name]}).encode(),
            )
        await self._attach(name, policies, is_group=False)
        await self._call("PUT", "set-user-status", accessKey=name, status=user.status)

    async def _service_account(self, name: str) -> None:
        account, source = self._export.svcaccts[name], self._context.options.source
        is_root = isinstance(source, Location) and account.parent == source.endpoint.access_key
        if account.parent not in self._export.users and not is_root:
            raise ItemError(
                f"its owner {account.parent} is neither an exported user nor SOURCE_ACCESS_KEY"
            )
        self._require("user", [account.parent])
        if await self._find("info-service-account", accessKey=name) is not None:
            return
        creation = {
            "targetUser": account.parent if account.parent in self._export.users else None,
            "accessKey": name,
            "secretKey": account.secret_key,
            "name": account.name,
            "description": account.description,
            "expiration": account.expiration,
            "status": account.status,
            **(
                {"policy": account.session_policy}
                if (account.session_policy or {}).get("Statement")
                else {}
            ),
        }
        self._may_write("service account", name, exists=False)
        await self._call("PUT", "add-service-account", self._encrypted(creation))

    def _is_attached(self, policy: str) -> bool:
        mappings = (*self._export.user_mappings.values(), *self._export.group_mappings.values())
        return any(policy in mapping.names for mapping in mappings)

    def _policies(self, kind: str, name: str) -> list[str]:
        mapping = (
            self._export.user_mappings if kind == "user" else self._export.group_mappings
        ).get(name)
        # MinIO keeps mappings to deleted policies, which have no effect.
        names = [one for one in mapping.names if one in self._export.policies] if mapping else []
        self._require("policy", names)
        return names

    def _require(self, kind: str, names: list[str]) -> None:
        for name in names:
            if (kind, name) in self._skipped:
                raise ItemError(f"it is skipped because the {kind} {name} was not imported")

    def _may_write(self, kind: str, name: str, *, exists: bool) -> bool:
        journal, note = self._context.journal, f"iam/{kind}/{name}"
        if exists and not self._context.options.overwrite and not journal.note(note):
            return False
        journal.set_note(note, "claimed")
        return True

    async def _is_writable(self, kind: str, name: str, route: str, **query: str) -> bool:
        """An existing user or group is kept. It is a failure unless it has the exported policies."""
        present = await self._find(route, **query)
        if self._may_write(kind, name, exists=present is not None):
            return True
        attached = (present or {}).get("policyName" if kind == "user" else "policy", "")
        if set(attached.split(",")) - {""} != set(self._policies(kind, name)):
            raise ItemError(_EXISTS)
        self._context.report.warn("", b"", f"{kind} {name}: {_EXISTS}")
        return False

    async def _attach(self, name: str, policies: list[str], *, is_group: bool) -> None:
        query = {
            "policyName": ",".join(policies),
            "userOrGroup": name,
            "isGroup": str(is_group).lower(),
        }
        await self._call("PUT", "set-user-or-group-policy", b"", **query)

    def _encrypted(self, document: dict[str, Any]) -> bytes:
        return encrypt(
            self._key or derive_key(self._client.endpoint.secret_key), json.dumps(document).encode()
        )

    async def _find(self, route: str, /, **query: str) -> dict[str, Any] | None:
        try:
            body = await self._call("GET", route, b"", **query)
        except OutboundError as error:
            if error.status == 404:
                return None
            raise
        if route == "info-service-account":  # Its response is encrypted.
            return {}
        try:
            return msgspec.json.decode(body, type=dict[str, Any])
        except (msgspec.DecodeError, UnicodeError) as error:
            cause = f"{self._client.host} sent an invalid response to {route}"
            raise OutboundError(cause, retryable=False, status=200) from error

    async def _call(self, method: str, route: str, body: bytes = b"", /, **query: str) -> bytes:
        path = f"admin/v3/{route}".encode()
        request = partial(self._client.request, method, "minio", path, query=query, body=body)
        return (await self._context.retry(request)).body


def _grants(document: Any) -> set[str]:
    """Return the statements of a policy in a form that ignores their order and the order of their lists."""
    statements = document.get("Statement") or []
    return {
        json.dumps(
            {name: _sorted(value) for name, value in statement.items() if name != "Sid"},
            sort_keys=True,
        )
        for statement in (statements if isinstance(statements, list) else [statements])
        if isinstance(statement, dict)
    }


def _sorted(value: Any) -> Any:
    return (
        sorted(map(str, value if isinstance(value, list) else [value]))
        if not isinstance(value, dict)
        else value
    )
