"""The ZIP file of `mc admin cluster iam export`."""

from __future__ import annotations

import zipfile
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec

from objstore.model.startup import StartupError
from objstore.policy.minio import permitted_name, substitute_name

__all__ = ["Group", "IamExport", "PolicyMapping", "ServiceAccount", "User", "read_export"]

_MEMBER_BYTES_MAX: Final = 64 * 1024 * 1024
_TABLES: Final = {
    "policy": ("policies",),
    "group": ("groups", "group_mappings"),
    "user": ("users", "user_mappings"),
    "LDAP group": ("group_mappings",),
    "LDAP user": ("user_mappings", "stsuser_mappings"),
    "service account": ("svcaccts",),
}


class User(msgspec.Struct, rename="camel"):
    """A user of MinIO's own, whose name is its access key."""

    secret_key: str
    status: str = "enabled"


class Group(msgspec.Struct):
    """A group of MinIO's own users."""

    members: list[str] | None = None
    status: str = "enabled"


class PolicyMapping(msgspec.Struct):
    """The policies of a user or group, separated by commas."""

    policy: str = ""

    @property
    def names(self) -> list[str]:
        return [name.strip() for name in self.policy.split(",") if name.strip()]


class ServiceAccount(msgspec.Struct, rename="camel"):
    """An access key that acts for its parent user."""

    parent: str
    secret_key: str
    session_policy: dict[str, Any] | None = None
    status: str = "on"
    name: str = ""
    description: str = ""
    expiration: str | None = None

    @property
    def limit(self) -> dict[str, Any] | None:
        """The account's own policy. A blank document means that it has none, but one with only a version allows nothing."""
        return self.session_policy if any((self.session_policy or {}).values()) else None


class IamExport(msgspec.Struct):
    """Each table is the JSON file of that name."""

    policies: dict[str, dict[str, Any]] = {}
    users: dict[str, User] = {}
    groups: dict[str, Group] = {}
    svcaccts: dict[str, ServiceAccount] = {}
    user_mappings: dict[str, PolicyMapping] = {}
    group_mappings: dict[str, PolicyMapping] = {}
    stsuser_mappings: dict[str, PolicyMapping] = {}
    obstacles: dict[str, dict[str, str]] = {}
    """Why records on MinIO's drives cannot be used, by table and name."""

    def reject(self, table: str, name: str, reason: str) -> None:
        """Record an obstacle. The table gets a placeholder, so that the entity counts neither as deleted nor as unattached."""
        placeholders = {
            "policies": {},
            "users": User("", "disabled"),
            "groups": Group(),
            "svcaccts": ServiceAccount("", "", status="off"),
        }
        getattr(self, table)[name] = placeholders.get(table, PolicyMapping())
        self.obstacles.setdefault(table, {})[name] = reason

    def rename_invalid(self) -> list[tuple[str, str, str]]:
        """Give policies and groups the names that IAM permits. Return the kind and both names of each that has changed."""
        new = {"policy": _new_names(self.policies), "group": _new_names(self.groups)}
        for kind, names in new.items():
            for table in _TABLES[kind]:
                for entries in (getattr(self, table), self.obstacles.get(table, {})):
                    entries.update(
                        {names[old]: entries.pop(old) for old in names if old in entries}
                    )
        for mappings in (self.user_mappings, self.group_mappings, self.stsuser_mappings):
            for one in mappings.values():
                if new["policy"].keys() & one.names:
                    one.policy = ",".join(new["policy"].get(name, name) for name in one.names)
        return [(kind, *pair) for kind, names in new.items() for pair in names.items()]

    def obstacle(self, kind: str, name: str) -> str:
        """Return why the records of an entity cannot be used, or an empty string."""
        for table in _TABLES[kind]:
            if reason := self.obstacles.get(table, {}).get(name):
                return f"its list of policies: {reason}" if "mappings" in table else reason
        if kind == "user" and (groups := self.obstacles.get("groups")):
            return f"it may be in the unreadable group {min(groups)}, which may deny access; create it at the destination"
        return ""

    def user_policies(self, name: str) -> list[str]:
        return self._existing(self.user_mappings.get(name))

    def group_policies(self, name: str) -> list[str]:
        return self._existing(self.group_mappings.get(name))

    def groups_of(self, user: str) -> list[str]:
        return sorted(name for name, group in self.groups.items() if user in (group.members or ()))

    def status_of(self, user: str) -> str:
        """Return a user's effective status. On MinIO, one disabled group cancels all policies of its members."""
        is_blocked = any(self.groups[name].status == "disabled" for name in self.groups_of(user))
        return "disabled" if is_blocked else self.users[user].status

    def is_disabled(self, kind: str, name: str) -> bool:
        """Return whether this is a user or service account whose key opens nothing."""
        if kind == "service account":
            account = self.svcaccts[name]
            return account.status == "off" or self.is_disabled("user", account.parent)
        return kind == "user" and name in self.users and self.status_of(name) == "disabled"

    def external_users(self) -> dict[str, list[str]]:
        """Return the policies of LDAP and OIDC users."""
        others = {name: one for name, one in self.user_mappings.items() if name not in self.users}
        return {name: self._existing(one) for name, one in (others | self.stsuser_mappings).items()}

    def external_groups(self) -> dict[str, list[str]]:
        """Return the policies of LDAP and OIDC groups."""
        others = sorted(self.group_mappings.keys() - self.groups.keys())
        return {name: self.group_policies(name) for name in others}

    def _existing(self, mapping: PolicyMapping | None) -> list[str]:
        """MinIO keeps mappings to deleted policies, which have no effect."""
        return sorted(self.policies.keys() & mapping.names) if mapping else []


def _new_names(names: Iterable[str]) -> dict[str, str]:
    """IAM ignores case, so lower case keeps its name."""
    taken, new = set[str](), {}
    for name in sorted(names, key=lambda one: (one != "consoleAdmin", one.swapcase())):
        if permitted_name(name) != name or name.lower() in taken:
            new[name] = substitute_name(name)
        taken.add(name.lower())
    return new


def read_export(file: Path | BinaryIO) -> IamExport:
    """Raises `StartupError` if the file is not such an export."""
    documents = {}
    try:
        with zipfile.ZipFile(file) as archive:
            for member in archive.namelist():
                name = member.rpartition("/")[2].removesuffix(".json")
                if any(name in tables for tables in _TABLES.values()):
                    with archive.open(member) as content:
                        text = content.read(_MEMBER_BYTES_MAX).decode("utf-8-sig")
                    documents[name] = msgspec.json.decode(text) or {}
        if documents:
            return msgspec.convert(documents, IamExport)
        cause = "it has no iam-assets/users.json"
    except (
        OSError,
        EOFError,
        ValueError,
        RuntimeError,
        zipfile.BadZipFile,
        zlib.error,
        msgspec.MsgspecError,
    ) as error:
        cause = str(error)
    raise StartupError(
        f"the IAM export cannot be read: {cause}",
        next_step="pass the ZIP file that `mc admin cluster iam export ALIAS` writes",
    )
