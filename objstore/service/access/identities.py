"""Identity lookup by access key: root, the users in the settings, and IAM users.

IDs derive from the name alone, so a user keeps its buckets when its key changes.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable
from dataclasses import dataclass, field

from objstore.iam.state.directory import Directory
from objstore.iam.state.records import account_id_of, account_named
from objstore.iam.sts.sessions import Sessions
from objstore.model.errors import InvalidAccessKeyId, InvalidToken
from objstore.model.instant import Instant
from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import Identity
from objstore.policy.caller import Caller, account_caller

__all__ = ["ANONYMOUS", "NOBODY", "ROOT", "Identities", "UserEntry"]

ROOT = "root"
"""The name of the root account, which has full access to all accounts."""
ANONYMOUS = Identity(
    name="anonymous", access_key="", canonical_id=CanonicalId(""), account_id=AccountId("")
)
"""The identity of unsigned requests."""
NOBODY = account_caller(ANONYMOUS)
"""The caller of unsigned requests, with its policy principal."""


@dataclass(frozen=True, slots=True)
class UserEntry:
    """A user with one key pair."""

    name: str
    access_key: str
    secret_key: str = field(repr=False)
    is_root: bool = False


class Identities:
    """In-memory lookup by access key. The keys of root and of the settings take precedence."""

    def __init__(
        self,
        users: Iterable[UserEntry],
        others: Directory | None = None,
        *,
        has_minio_denies: bool = False,
    ) -> None:
        self.anonymous = dataclasses.replace(NOBODY, has_minio_denies=has_minio_denies)
        self._others = others
        self.sessions = None if others is None else Sessions(others.sealer, others, self.caller_of)
        self._secrets: dict[str, str] = {}
        self._callers: dict[str, Caller] = {}
        self._names: dict[str, str] = {}
        self.root = UserEntry(ROOT, "", "", is_root=True)
        """The current root keys."""
        for user in users:
            self._add(user)

    def replace_root(self, root: UserEntry) -> None:
        """Accept other root keys instead of the current ones."""
        self._secrets.pop(self.root.access_key, None)
        self._callers.pop(self.root.access_key, None)
        self._add(root)

    def _add(self, user: UserEntry) -> None:
        self._secrets[user.access_key] = user.secret_key
        self._callers[user.access_key] = dataclasses.replace(
            account_caller(_identity(user)), has_minio_denies=self.anonymous.has_minio_denies
        )
        self._names[account_named(user.name)] = user.name
        if user.is_root:
            self.root = user

    def display_name(self, account: str) -> str:
        """Return the name of an account by its canonical ID, or an empty string for an unknown one."""
        name = self._names.get(account)
        return name or ("" if self._others is None else self._others.account_name(account))

    def fixed_secret(self, access_key: str) -> str | None:
        """Return the secret of root's key or of a key in the settings."""
        return self._secrets.get(access_key)

    def fixed(self) -> list[Identity]:
        """Return root and the accounts in the settings."""
        return [caller.identity for caller in self._callers.values()]

    def secret_of(self, access_key: str) -> str | None:
        """Return the secret of an access key, or None for an unknown one."""
        secret = self._secrets.get(access_key)
        if secret is None and self._others is not None:
            secret = self._others.secret_of(access_key)
        if secret is None and self.sessions is not None:
            secret = self.sessions.secret_of(access_key)
        return secret

    def caller_of(self, access_key: str) -> Caller:
        """Return the owner of a key, with its permissions. The request's signature must have been verified."""
        caller = self._callers.get(access_key)
        if caller is None and self._others is not None:
            caller = self._others.caller_of(access_key)
        if caller is None:  # the key was revoked after the signature check
            raise InvalidAccessKeyId(aws_access_key_id=access_key)
        return caller

    def session_of(self, access_key: str, token: str, now: Instant) -> Caller:
        """Return the caller for temporary credentials (s3 rule 2.2.16)."""
        if access_key in self._callers or self.sessions is None:
            raise InvalidToken
        return self.sessions.caller_of(access_key, token, now)

    def account_named(self, name: str) -> Caller | None:
        """Return root or a user of the settings by name."""
        callers = self._callers.values()
        return next((caller for caller in callers if caller.identity.name == name), None)

    def identity_of(self, access_key: str) -> Identity:
        return self.caller_of(access_key).identity


def _identity(user: UserEntry) -> Identity:
    account = account_named(user.name)
    return Identity(
        user.name, user.access_key, account, account_id_of(account), is_root=user.is_root
    )
