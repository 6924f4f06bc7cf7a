"""Makes the destination's policies, groups, users and service accounts follow a MinIO export.

The journal has a note for each entity that this import wrote, with a digest of its exported state. Only those entities are
changed or deleted. An entity is written when its digest changes, so a key that was rotated at the destination stays.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

import msgspec

from objstore.iam.reconciliation import reconcile
from objstore.importer.context import Context
from objstore.importer.iam_admin import AdminClient, Kind
from objstore.importer.iam_export import IamExport
from objstore.importer.iam_policies import (
    MINIO_POLICIES,
    converted,
    grants,
    is_built_in,
    is_stock,
    warnings_for,
)
from objstore.importer.records import ItemError
from objstore.importer.retry import is_outage
from objstore.model.distinguished_names import dn_key, is_dn
from objstore.model.plural import counted
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client
from objstore.s3.configurations.lifecycle_parser import parse_time

__all__ = ["IamImport"]

_EXISTS: Final = (
    "the destination already has one of this name, which is kept; --overwrite replaces it"
)
_KEY_HOLDERS: Final[tuple[Kind, ...]] = ("user", "service account")
_CLAIMED: Final = "claimed"
"""The note of an entity that belongs to this import, but is not known to match the export."""
_BLOCKED: Final = "import-blocked"
"""The policy of an LDAP user or group whose own cannot be imported. A group's members are unknown, so none can be disabled."""
_DENY_ALL: Final = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Deny", "Action": "*", "Resource": "*"}],
}


class IamImport:
    """An identity loses its access if one of its policies cannot be imported, because that policy might deny something."""

    def __init__(self, context: Context, client: S3Client, export: IamExport) -> None:
        self._options, self._journal, self._report = (
            context.options,
            context.journal,
            context.report,
        )
        self._admin, self._export = AdminClient(context, client), export
        for kind, old, new in export.rename_invalid():
            self._report.warn(
                "", b"", f"{kind} {old}: IAM does not permit this name, so it becomes {new}"
            )
        expired = {
            name
            for name, one in export.svcaccts.items()
            if 0 < (parse_time(one.expiration or "") or 0) <= context.clock.now()
        }
        self._names: dict[Kind, Collection[str]] = {
            "policy": export.policies,
            "group": export.groups,
            "user": export.users,
            "LDAP group": (),
            "LDAP user": (),
            "service account": dict.fromkeys(sorted(export.svcaccts.keys() - expired)),
        }
        self._external: dict[Kind, dict[str, list[str]]] = {
            "LDAP group": export.external_groups(),
            "LDAP user": export.external_users(),
        }
        self._has_ldap = False
        self._failed: set[tuple[Kind, str]] = set()
        self._was_imported_elsewhere = False
        """Whether the destination has exported keys that this journal does not know."""
        self._report.show(
            f"MinIO has {counted(len(export.policies), 'policy', 'policies')}, {counted(len(export.users), 'user')}, "
            f"{counted(len(export.groups), 'group')} and {counted(len(export.svcaccts), 'service account')}."
        )
        for name in sorted(expired):
            self._warn("service account", name, "it is skipped because it has expired")

    async def run(self) -> bool:
        """Return whether nothing failed."""
        self._failed.clear()
        await self._choose_ldap_entities()
        mappings = (partial(self._ldap_mapping, kind) for kind in self._external)
        writers: list[Callable[[str], Awaitable[None]]] = [self._policy, self._group, self._user]
        writers += [*mappings, self._service_account]
        writer_of = dict(zip(self._names, writers, strict=True))
        for kind, name, is_wanted in reconcile(self._names, self._imported, _KEY_HOLDERS):
            with self._reporting(kind, name):
                await (
                    self._write(kind, name, writer_of[kind])
                    if is_wanted
                    else self._remove(kind, name)
                )
            if is_wanted and (kind, name) in self._failed:
                with self._reporting(kind, name):
                    await self._revoke(kind, name)
        await self._list_unknown()
        return not self._failed

    async def _write(self, kind: Kind, name: str, write: Callable[[str], Awaitable[None]]) -> None:
        # An LDAP identity cannot be left out, so its writer blocks it.
        if kind not in self._external and (cause := self._export.obstacle(kind, name)):
            raise ItemError(cause)
        try:
            await write(name)
        except OutboundError as error:
            if error.status not in (400, 404) or not self._export.is_disabled(kind, name):
                raise
            await self._revoke(kind, name)
            self._warn(
                kind,
                name,
                "it is left out, because it or its user was disabled; create it again if you need it",
            )

    async def _choose_ldap_entities(self) -> None:
        """Import the policies of DNs if the destination has LDAP, and report all other external identities."""
        owners = [one.parent for one in self._export.svcaccts.values()]
        names = [*owners, *(name for found in self._external.values() for name in found)]
        self._has_ldap = any(map(is_dn, names)) and await self._admin.has_ldap()
        for kind, found in self._external.items():
            self._names[kind] = set(filter(is_dn, found)) if self._has_ldap else set()
            for name in sorted(found.keys() - self._names[kind]):
                cause = ": configure LDAP at the destination" if is_dn(name) else ""
                warning = (
                    f"the policies of the LDAP or OIDC identity {name} are not imported{cause}"
                )
                self._report.warn("", b"", warning)

    async def _ldap_mapping(self, kind: Kind, dn: str) -> None:
        policies = self._external[kind][dn]
        missing = [
            f"the policy {name} was not imported"
            for name in policies
            if ("policy", name) in self._failed
        ]
        if obstacle := self._export.obstacle(kind, dn):
            missing.append(f"of {obstacle}")
        if not missing and self._is_current(kind, dn, policies):
            return
        present = await self._admin.find(kind, dn)
        if present is not None and not self._may_replace(kind, dn):
            self._keep(kind, dn, {"policies": present["policies"] == policies})
            return
        self._record(kind, dn, _CLAIMED)
        if missing:
            await self._admin.put("add-canned-policy", _DENY_ALL, name=_BLOCKED)
        try:
            await self._admin.attach(kind, dn, [_BLOCKED] if missing else policies)
        except OutboundError as error:
            if error.code != "XMinioAdminNoSuchUser":
                raise
            await self._admin.delete(kind, dn)
            self._warn(kind, dn, "it is skipped because the directory no longer has it")
            return
        if missing:
            raise ItemError(f"it is denied everything because {missing[0]}")
        self._record(kind, dn, _digest(policies))

    async def _policy(self, name: str) -> None:
        exported = self._export.policies[name]
        document = converted(exported)
        if self._is_current("policy", name, grants(document)):
            return
        present = await self._admin.find("policy", name)
        is_free = present is None or is_built_in(name, present)
        if is_free and is_stock(name, exported):
            return
        if present is None or grants(present) != grants(document):
            if not (is_free or self._may_replace("policy", name)):
                raise ItemError(_EXISTS)
            self._record("policy", name, _CLAIMED)
            await self._admin.put("add-canned-policy", document, name=name)
            self._warn("policy", name, *warnings_for(exported))
        elif self._options.overwrite and not is_free:
            self._warn("policy", name, *warnings_for(exported))
        if self._may_replace("policy", name):
            self._record("policy", name, _digest(grants(document)))

    async def _group(self, name: str) -> None:
        status, policies = self._export.groups[name].status, self._export.group_policies(name)
        self._require("policy", policies)
        if self._is_current("group", name, (status, policies)):
            return
        present = await self._admin.find("group", name)
        if present is not None and not self._may_replace("group", name):
            matches = {
                "status": present.get("status") == status,
                "policies": _split(present.get("policy")) == policies,
            }
            self._keep("group", name, matches)
            return
        self._record("group", name, _CLAIMED)
        await self._admin.set_members(name, [], are_members=True)
        await self._admin.attach("group", name, policies)
        await self._admin.put("set-group-status", group=name, status=status)
        self._record("group", name, _digest((status, policies)))

    async def _user(self, name: str) -> None:
        export, admin = self._export, self._admin
        policies, groups = export.user_policies(name), export.groups_of(name)
        self._require("policy", policies)
        self._require("group", groups)
        secret, status = key = export.users[name].secret_key, export.status_of(name)
        if status != export.users[name].status:
            self._warn(
                "user",
                name,
                "it is disabled, because MinIO denies everything to a member of a disabled group; "
                "to restore its access, enable both the group and the user",
            )
        if self._is_current("user", name, (key, policies, groups)):
            return
        present = await admin.find("user", name)
        joined = sorted((present or {}).get("memberOf", ()))
        if present is not None and not self._may_replace("user", name):
            matches = {
                "policies": _split(present.get("policyName")) == policies,
                "groups": joined == groups,
            }
            matches["status"] = present.get("status") == status
            matches["secret key"] = present.get("status") != "enabled" or await self._has_key(
                name, secret
            )
            self._keep("user", name, matches)
            return
        if self._note("user", name) == _digest(
            (export.users[name], export.user_mappings.get(name), groups)
        ):
            # An earlier release wrote this note, and had none for the key.
            self._record("key", name, _digest((secret, export.users[name].status)))
        self._record("user", name, _CLAIMED)
        has_new_key = present is None or not self._is_current("key", name, key)
        if has_new_key:  # It stays disabled until all restrictions apply.
            self._record("key", name, _CLAIMED)
            await admin.put("add-user", {"secretKey": secret, "status": "disabled"}, accessKey=name)
        await self._set_permissions(name, joined)
        if has_new_key:
            await admin.put("set-user-status", accessKey=name, status=status)
        self._record("key", name, _digest(key))
        self._record("user", name, _digest((key, policies, groups)))

    async def _set_permissions(self, user: str, joined: list[str]) -> None:
        groups = self._export.groups_of(user)
        for group in sorted(set(joined) - set(groups)):
            await self._admin.set_members(group, [user], are_members=False)
            self._announce(f"the user {user} from the group {group}")
        for group in groups:
            await self._admin.set_members(group, [user], are_members=True)
        await self._admin.attach("user", user, self._export.user_policies(user))

    async def _service_account(self, name: str) -> None:
        kind: Kind = "service account"
        account = self._export.svcaccts[name]
        is_root = bool(account.parent) and account.parent == self._options.source_root
        is_known = account.parent in self._export.users or (
            self._has_ldap and is_dn(account.parent)
        )
        user = account.parent if is_known else None
        if user is None and not is_root:
            if self._is_orphan(account.parent):
                self._warn(
                    kind,
                    name,
                    f"it is left out, because its owner {account.parent} no longer exists",
                )
                return
            raise ItemError(
                f"its owner {account.parent} is neither a user of MinIO nor its root user "
                "(SOURCE_ACCESS_KEY, or MINIO_ROOT_USER for drives)"
            )
        self._require("user", [account.parent])
        policy = converted(account.limit) if account.limit else {}
        state = msgspec.structs.replace(account, session_policy=None), grants(policy)
        if self._is_current(kind, name, state):
            return
        has_changed = self._note(kind, name) not in (None, _digest(state))
        present = None if has_changed else await self._admin.find(kind, name)
        matches = await self._compare(name, present, user, policy) if present else {}
        if present and not self._may_replace(kind, name):
            self._keep(kind, name, matches)
            return
        self._record(kind, name, _CLAIMED)
        if not (present and all(matches.values()) and present.get("accountStatus") == "on"):
            await self._admin.delete(kind, name)  # An update could not change its owner.
            creation = msgspec.to_builtins(state[0]) | {"accessKey": name, "targetUser": user}
            try:
                await self._admin.put(
                    "add-service-account", creation | ({"policy": policy} if policy else {})
                )
            except OutboundError as error:
                if error.code != "XMinioAdminNoSuchUser" or account.parent in self._export.users:
                    raise
                cause = f"its LDAP user {user} is missing, is disabled or has no policy"
                self._warn(kind, name, f"it is skipped because {cause}")
                return
        self._warn(kind, name, *(warnings_for(account.limit) if account.limit else ()))
        self._record(kind, name, _digest(state))

    def _is_orphan(self, owner: str) -> bool:
        """A former root user leaves keys without access. Only an in-place import knows the current one, if it was set."""
        return self._options.is_in_place and owner != "minioadmin" and not is_dn(owner)

    async def _compare(
        self, name: str, present: dict[str, Any], user: str | None, policy: dict[str, Any]
    ) -> dict[str, bool]:
        """Return which properties of the destination's service account match the export."""
        account, is_on = self._export.svcaccts[name], present.get("accountStatus") == "on"
        limit = {} if present.get("impliedPolicy") else json.loads(present["policy"])
        expirations = {
            (parse_time(one or "") or 0) // 1000
            for one in (present.get("expiration"), account.expiration)
        }
        return {
            "owner": _is_same_name(present.get("parentUser", ""), user or self._admin.root),
            "policy": grants(limit) == grants(policy),
            "expiration": len(expirations) == 1,
            "status": is_on == (account.status in ("", "on", "enabled")),
            "secret key": not is_on or await self._has_key(name, account.secret_key),
        }

    async def _has_key(self, name: str, secret: str) -> bool:
        is_accepted = await self._admin.accepts(name, secret)
        is_known = self._may_replace("user", name) or self._may_replace("service account", name)
        self._was_imported_elsewhere |= is_accepted and not is_known
        return is_accepted

    async def _revoke(self, kind: Kind, name: str) -> None:
        """Take access from an identity that cannot follow the export. A later successful import restores it."""
        if kind == "policy" and self._options.is_in_place:
            await self._block_policy(name)
        is_imported = kind in _KEY_HOLDERS and self._note(kind, name)
        if not is_imported or await self._admin.find(kind, name) is None:
            return
        self._record(kind, name, _CLAIMED)
        if kind == "user":
            self._record("key", name, _CLAIMED)
            await self._admin.put("set-user-status", accessKey=name, status="disabled")
        else:
            await self._admin.delete(kind, name)
        self._warn(kind, name, "it loses its access until it can be imported")

    async def _block_policy(self, name: str) -> None:
        """An OIDC token can name any policy. Without it, the user would escape its Deny, or get the built-in one."""
        text = json.dumps(self._export.policies[name])
        if '"Deny"' in text or name in MINIO_POLICIES or self._export.obstacle("policy", name):
            self._record("policy", name, _CLAIMED)
            await self._admin.put("add-canned-policy", _DENY_ALL, name=name)
            self._warn("policy", name, "it denies everything until you replace it")

    def _imported(self, kind: Kind) -> Collection[str]:
        return self._journal.notes(f"iam/{kind}/")

    async def _remove(self, kind: Kind, name: str) -> None:
        if await self._admin.find(kind, name) is not None:
            if self._options.no_delete:
                raise ItemError("MinIO no longer has it, but --no-delete keeps it")
            await self._admin.delete(kind, name)
            self._announce(f"the {kind} {name}, which MinIO no longer has")
        if not self._options.dry_run:
            self._journal.remove_note(f"iam/{kind}/{name}")

    async def _list_unknown(self) -> None:
        """Name the identities that MinIO may have deleted after an import with another journal."""
        reason = "the destination has it, but MinIO does not; remove it if MinIO deleted it"
        for kind, name in await self._admin.key_holders():
            if name not in self._names[kind] and not self._note(kind, name):
                if self._was_imported_elsewhere:
                    self._fail(
                        kind, name, f"{reason}, or else run with --overwrite, which keeps it"
                    )
                else:
                    self._warn(kind, name, reason)

    def _keep(self, kind: Kind, name: str, matches: dict[str, bool]) -> None:
        """Leave an entity of the destination alone. That is a failure unless it matches the export."""
        if differences := [subject for subject, is_same in matches.items() if not is_same]:
            raise ItemError(f"{_EXISTS} (it differs in its {', '.join(differences)})")
        self._warn(kind, name, _EXISTS)

    def _require(self, kind: Kind, names: list[str]) -> None:
        for name in names:
            if (kind, name) in self._failed:
                raise ItemError(f"it is skipped because the {kind} {name} was not imported")

    def _may_replace(self, kind: Kind, name: str) -> bool:
        return self._options.overwrite or bool(self._note(kind, name))

    def _is_current(self, kind: str, name: str, state: object) -> bool:
        return self._note(kind, name) == _digest(state) and not self._options.overwrite

    def _note(self, kind: str, name: str) -> str | None:
        return self._journal.note(f"iam/{kind}/{name}")

    def _record(self, kind: str, name: str, value: str) -> None:
        if not self._options.dry_run:
            self._journal.set_note(f"iam/{kind}/{name}", value)

    @contextmanager
    def _reporting(self, kind: Kind, name: str) -> Iterator[None]:
        try:
            yield
        except (OutboundError, ItemError) as error:
            if is_outage(error):
                raise
            self._fail(kind, name, str(error))

    def _fail(self, kind: Kind, name: str, reason: str) -> None:
        self._failed.add((kind, name))
        self._report.fail_setting("", f"{kind} {name}: {reason}")

    def _warn(self, kind: Kind, name: str, *reasons: str) -> None:
        for reason in reasons:
            self._report.warn("", b"", f"{kind} {name}: {reason}")

    def _announce(self, removal: str) -> None:
        self._report.show(f"{'Would remove' if self._options.dry_run else 'Removed'} {removal}.")


def _digest(state: object) -> str:
    return hashlib.sha256(msgspec.json.encode(state)).hexdigest()


def _is_same_name(one: str, other: str) -> bool:
    return dn_key(one) == dn_key(other) if is_dn(one) and is_dn(other) else one == other


def _split(names: str | None) -> list[str]:
    return sorted(names.split(",")) if names else []
