"""The IAM directory: an in-memory view of access keys and permissions, kept up to date from the control store.

Requests are served from memory. Every process watches the control store. A change returns when every serving process has applied
it (`PropagatingStore`). Actions that change IAM records read and write the control store itself (`record_store.py`), never this
cache.
"""

from __future__ import annotations

import dataclasses
import json
import random
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple, TypeAlias

import msgspec

from objstore.cluster.control.keys import IAM
from objstore.cluster.control.store import Change, ControlStore
from objstore.cluster.control.view import ControlView, Write
from objstore.config.settings import Settings
from objstore.iam.state.builtin_policies import READY_MADE
from objstore.iam.state.ldap_view import LDAP_ACCOUNT, LDAP_NAME_PREFIX, LdapView
from objstore.iam.state.oidc_view import OIDC_ACCOUNT, OidcView
from objstore.iam.state.rate_limits import limits_in
from objstore.iam.state.record_store import CODECS, Record, RecordStore
from objstore.iam.state.records import (
    AccessKey,
    Account,
    Entity,
    Kind,
    ManagedPolicy,
    Provider,
    ServiceAccount,
    Share,
    account_id_of,
    account_named,
    item_key,
    kind_of,
)
from objstore.iam.state.root_rotation import ROTATION_KEY
from objstore.iam.state.sealing import Sealer
from objstore.model.errors import CorruptRecord
from objstore.model.instant import Instant
from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import Identity, Quota
from objstore.model.rate_limits import RateLimit, Subject
from objstore.policy.caller import (
    Caller,
    Temporary,
    account_caller,
    in_session,
    role_caller,
    user_caller,
)
from objstore.policy.document import compile_identity_policy, widened
from objstore.policy.minio_statements import Widening, wider_deny
from objstore.policy.statement import Policy

__all__ = ["Directory", "PolicyUses", "Role", "compiled_policy", "link_caller"]

_KeyRecord: TypeAlias = Entity | Account | Share | ServiceAccount


_ARN_PARTS: Final = 6
_FINGERPRINT_DIGITS: Final = 16
_NEVER: Final = Instant(253_402_300_799_000)
"""The end of the year 9999."""


class _Holder(NamedTuple):
    """An access key and the record that owns it."""

    account: CanonicalId
    record: _KeyRecord
    key: AccessKey


class Role(NamedTuple):
    """A role and its account."""

    account: CanonicalId
    record: Entity

    @property
    def arn(self) -> str:
        role = self.record
        return f"arn:aws:iam::{account_id_of(self.account)}:role{role.path}{role.name}"


class PolicyUses(NamedTuple):
    """How many users, groups and roles have each managed policy, by its ARN."""

    attached: Counter[str]
    boundaries: Counter[str]


class Directory(RecordStore):
    """Users, groups and policies of all accounts."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        control: ControlStore,
        sealer: Sealer,
        *,
        jitter: random.Random,
        now: Callable[[], Instant],
        fixed_account: Callable[[str], Caller | None],
        fixed_secret: Callable[[str], str | None],
        settings: Settings,
        on_rate_limit: Callable[[Subject, RateLimit | None], None],
        on_root_rotation: Callable[[bytes | None], object] = id,
    ) -> None:
        self.sealer = sealer
        super().__init__(control, ControlView(control, IAM, jitter=jitter, on_change=self._apply))
        self._accounts: dict[AccountId, CanonicalId] = {}
        self._names: dict[str, str] = {}
        self._records: dict[str, Record] = {}
        self._by_id: dict[str, Entity] = {}
        self._holders: dict[str, _Holder] = {}
        self._secrets: dict[str, str] = {}
        self._callers: dict[str, Caller] = {}
        self._quotas: dict[CanonicalId, Quota] = {}
        self.has_minio_dialect = settings.s3.minio_dialect
        has_ldap = bool(settings.ldap.ldap_servers)
        self.ldap = LdapView(self.policy_text, self.compiled, is_enabled=has_ldap)
        self.oidc = OidcView(
            lambda name: self._records.get(item_key(OIDC_ACCOUNT, Kind.POLICY, name)),
            self.compiled,
            sealer,
            settings.access,
        )
        self.fixed_account = fixed_account
        """Returns root or an account from the settings by name."""
        self.fixed_secret = fixed_secret
        """Returns the secret of an access key from the settings."""
        self.now = now
        """The clock by which service accounts expire."""
        self._on_rate_limit = on_rate_limit
        """Called for each limit that is loaded, changed or removed."""
        self._on_root_rotation = on_root_rotation

    # --- lookups in memory

    def secret_of(self, access_key: str) -> str | None:
        """Return the secret of a key that may be used now, or None."""
        holder = self._holders.get(access_key)
        if holder is None or not self._is_usable(holder):
            return None
        secret = self._secrets.get(access_key)
        if secret is None:
            secret = self.unsealed(holder.key)
            if secret is not None:
                self._secrets[access_key] = secret
        return secret

    def unsealed(self, key: AccessKey) -> str | None:
        """Return the secret of a key, or None if the store key that encrypted it is lost."""
        try:
            return self.sealer.open(key.secret, key.access_key)
        except CorruptRecord:
            return None

    def caller_of(self, access_key: str) -> Caller | None:
        """Return the owner of a key with its policies, or None for a key that may not be used now."""
        caller = self._callers.get(access_key)
        if caller is not None and caller.temporary is None:
            return caller
        holder = self._holders.get(access_key)
        if holder is None or not self._is_usable(holder):
            return None
        if isinstance(holder.record, Share):
            return self._sharer(holder.account, holder.record)
        if caller is None:
            caller = self._callers[access_key] = self._caller(holder)
        return caller

    def is_key_taken(self, access_key: str) -> bool:
        """Tell whether any account has an access key with this ID, active or not."""
        return access_key in self._holders or self.fixed_secret(access_key) is not None

    def key_records(self) -> Iterator[tuple[CanonicalId, Entity | Account | ServiceAccount]]:
        """Yield each record that has access keys, with its account. Share links are left out."""
        for name, record in self._records.items():
            if isinstance(record, Entity | Account | ServiceAccount) and record.keys:
                yield kind_of(name)[0], record

    def binding(self, access_key: str) -> str | None:
        """Return what console sessions are bound to: it changes when a key is replaced or deactivated. None if unusable."""
        secret = self.fixed_secret(access_key)
        if secret is not None:
            return secret
        secret = self.secret_of(access_key)
        if secret is None:
            return None
        deactivations = self._holders[access_key].key.deactivations
        return f"{secret}:{deactivations}" if deactivations else secret

    def fingerprint(self, access_key: str) -> str | None:
        """Return a short keyed hash that changes when a key is replaced or deactivated; None for a key that is not usable.

        Sessions and share links store it. It covers the sealed secret, which is sealed again on deactivation, instead of
        `AccessKey.deactivations`, which older releases reset when they rewrite the record.
        """
        secret = self.fixed_secret(access_key)
        if secret is None and self.secret_of(access_key) is not None:
            secret = self._holders[access_key].key.secret.hex()
        if secret is None:
            return None
        return self.sealer.derive(f"fingerprint {access_key} {secret}")[:_FINGERPRINT_DIGITS]

    def _is_usable(self, holder: _Holder) -> bool:
        """Tell whether a key is active, and the settings entry or the access key that it depends on is still there."""
        record = holder.record
        if isinstance(record, Share) and record.parent:
            return self.fingerprint(record.parent) == record.parent_fingerprint
        if isinstance(record, ServiceAccount):
            is_expired = record.expires is not None and self.now() >= record.expires
            return (
                holder.key.is_active
                and not is_expired
                and self._has_active_owner(holder.account, record)
            )
        if isinstance(record, Account) and record.is_of_settings:
            return holder.key.is_active and self.fixed_account(record.name) is not None
        return holder.key.is_active

    def _has_active_owner(self, account: CanonicalId, record: ServiceAccount) -> bool:
        if record.oidc is not None:
            return self.oidc.is_valid(record.oidc)
        if record.owner_id:
            user = self._by_id.get(record.owner_id)
            return user.has_active_key if user else self.ldap.active(record.owner_id) is not None
        if self.fixed_account(record.owner) is not None:
            return True
        owner = self._records.get(item_key(account, Kind.ACCOUNT, record.owner))
        if not isinstance(owner, Account) or owner.is_of_settings:
            return False
        return any(key.is_active for key in owner.keys)

    def has_service_accounts(self, owner_id: str) -> bool:
        records = self._records.values()
        return any(isinstance(one, ServiceAccount) and one.owner_id == owner_id for one in records)

    def policy_text(self, arn: str) -> str | None:
        """Return the default version of a built-in or customer managed policy."""
        if arn in READY_MADE:
            return READY_MADE[arn]
        policy = self.managed_policy(arn)
        return None if policy is None else policy.text

    def managed_policy(self, arn: str) -> ManagedPolicy | None:
        """Return a customer managed policy of any account."""
        parts = arn.split(":", 5)
        account = self._accounts.get(AccountId(parts[4])) if len(parts) == _ARN_PARTS else None
        if account is None:
            return None
        record = self._records.get(item_key(account, Kind.POLICY, parts[5].rpartition("/")[2]))
        if not isinstance(record, ManagedPolicy):
            return None
        return record if parts[5] == f"policy{record.path}{record.name}" else None

    def entity_with(self, entity_id: str) -> Entity | None:
        return self._by_id.get(entity_id)

    def role(self, account_id: str, name: str) -> Role | None:
        account = self.account_numbered(account_id)
        record = None if account is None else self._records.get(item_key(account, Kind.ROLE, name))
        if account is None or not isinstance(record, Entity):
            return None
        return Role(account, record)

    def has_roles(self, account: CanonicalId) -> bool:
        prefix = item_key(account, Kind.ROLE)
        return any(name.startswith(prefix) for name in self._records)

    def role_caller(self, account: CanonicalId, name: str, session: str) -> Caller | None:
        """Return a role session with the role's current permissions, or None if the role no longer exists."""
        role = self._records.get(item_key(account, Kind.ROLE, name))
        if not isinstance(role, Entity):
            return None
        return role_caller(
            Identity(f"{role.name}/{session}", "session", account, account_id_of(account)),
            path=role.path,
            role_id=role.entity_id,
            tags=role.tags,
            policies=self._compiled(role),
            boundary=self._boundary(role),
        )

    def user_caller(self, account: CanonicalId, name: str) -> Caller | None:
        """Return the caller for a user, which need not have a key, or None if there is no such user."""
        if name.startswith(LDAP_NAME_PREFIX):
            found = self.ldap.named(name) if account == LDAP_ACCOUNT else None
            return None if found is None else self.ldap.caller(found.identity_id)
        user = self._records.get(item_key(account, Kind.USER, name))
        if not isinstance(user, Entity):
            return None
        return self._caller(_Holder(account, user, AccessKey(name, b"", user.created)))

    def account_caller(self, name: str) -> Caller | None:
        """Return the caller for an account that was created at run time."""
        account = account_named(name)
        record = self._records.get(item_key(account, Kind.ACCOUNT, name))
        if not isinstance(record, Account):
            return None
        return self._caller(_Holder(account, record, AccessKey(name, b"", record.created)))

    def account_numbered(self, account_id: str) -> CanonicalId | None:
        """Return the canonical ID for an account ID, if the account has any IAM record."""
        return self._accounts.get(AccountId(account_id))

    def policies_of(self, account: CanonicalId, name: str) -> Iterator[tuple[str, str]]:
        """Yield the name and text of each identity policy of a user, or of a role session (`<role>/<session>`)."""
        holder, slash, _ = name.partition("/")
        found = self._records.get(item_key(account, Kind.ROLE if slash else Kind.USER, holder))
        return self._policies(found) if isinstance(found, Entity) else iter(())

    def uses_of_policies(self, account: CanonicalId) -> PolicyUses:
        """Count the attachments and boundary uses of each managed policy in an account."""
        uses = PolicyUses(Counter(), Counter())
        for key, record in self._records.items():
            if isinstance(record, Entity) and key.startswith(f"{IAM}{account}/"):
                uses.attached.update(record.attached)
                uses.boundaries[record.boundary] += 1
        uses.attached.update(self.ldap.attached(account))
        return uses

    def provider(self, account_id: str, issuer: str) -> tuple[CanonicalId, Provider] | None:
        """Return an account's OIDC provider by its URL."""
        account = self.account_numbered(account_id)
        if account is None:
            return None
        record = self._records.get(item_key(account, Kind.PROVIDER, issuer.partition("://")[2]))
        if not isinstance(record, Provider) or record.url != issuer:
            return None
        return account, record

    def providers(self, account: CanonicalId) -> Sequence[Provider]:
        begin = item_key(account, Kind.PROVIDER)
        return [
            record
            for name, record in self._records.items()
            if isinstance(record, Provider) and name.startswith(begin)
        ]

    def quota_of(self, account: CanonicalId) -> Quota | None:
        """Return how much the buckets of an account may hold together; None for no limit."""
        return self._quotas.get(account)

    def limits(self) -> Iterator[tuple[CanonicalId, Subject, RateLimit]]:
        """Yield each rate limit of a principal, with its account."""
        for key, record in self._records.items():
            account, kind = kind_of(key)
            for subject, limit in limits_in(account, kind, record).items():
                yield account, subject, limit

    def account_name(self, account: str) -> str:
        """Return the name of an account that was created at run time, or an empty string."""
        return self._names.get(account, "")

    def accounts(self) -> list[Account]:
        """Return all accounts that were made at run time."""
        return [record for record in self._records.values() if isinstance(record, Account)]

    def is_empty(self, account: CanonicalId) -> bool:
        """Tell whether an account has no users, groups, roles, policies or providers."""
        return not any(
            name.startswith(f"{IAM}{account}/")
            and not isinstance(record, Account | Share | ServiceAccount)
            for name, record in self._records.items()
        )

    def shares(self, account: CanonicalId) -> Sequence[Share]:
        """Return the share links of an account, oldest first."""
        begin = item_key(account, Kind.SHARE)
        found = [
            record
            for name, record in self._records.items()
            if isinstance(record, Share) and name.startswith(begin)
        ]
        return sorted(found, key=lambda share: share.created)

    def share_with(self, access_key: str) -> tuple[CanonicalId, Share] | None:
        """Return the share whose link is signed with a key, and its account."""
        holder = self._holders.get(access_key)
        if holder is None or not isinstance(holder.record, Share):
            return None
        return holder.account, holder.record

    # --- following the control store

    async def follow(self) -> None:
        """Watch the control store until cancelled."""
        await self._view.follow()

    async def loaded(self) -> None:
        """Return when the store was read for the first time."""
        await self._view.loaded.wait()

    async def wait_for(self, write: Write) -> None:
        """Return when this process has applied a write."""
        await self._view.wait_for(write)

    def _apply(self, change: Change) -> None:
        if change.key == ROTATION_KEY:
            self._on_root_rotation(change.value)
        else:
            self._apply_record(change)

    def _apply_record(self, change: Change) -> None:
        """Apply one change. Any change can affect permissions, so all cached callers are dropped."""
        account, kind = kind_of(change.key)
        if kind is None:
            return  # written by a newer release
        self._accounts[account_id_of(account)] = account
        before = self._records.pop(change.key, None)
        if isinstance(before, _KeyRecord):
            self._unindex(before)
        self._callers.clear()
        self.ldap.remove(before)
        if kind is Kind.ACCOUNT:
            self._quotas.pop(account, None)
            self._names.pop(account, None)
        record: Record | None = None if change.value is None else CODECS[kind].decode(change.value)
        self._publish_limits(limits_in(account, kind, before), limits_in(account, kind, record))
        if record is None:
            return
        self._records[change.key] = record
        self.ldap.add(record)
        if isinstance(record, Entity):
            self._by_id[record.entity_id] = record
        if isinstance(record, Account):
            self._names[account] = record.name
            if record.quota is not None:
                self._quotas[account] = record.quota
        if isinstance(record, _KeyRecord):
            for key in record.keys:
                self._index_key(_Holder(account, record, key))

    def _publish_limits(self, old: dict[Subject, RateLimit], new: dict[Subject, RateLimit]) -> None:
        for subject in old | new:
            self._on_rate_limit(subject, new.get(subject))

    def _index_key(self, holder: _Holder) -> None:
        """Index a key. If concurrent requests chose the same ID for different owners, the earlier key wins."""
        access_key = holder.key.access_key
        other = self._holders.get(access_key)
        if other is None or holder.key.created <= other.key.created:
            self._holders[access_key] = holder
            self._secrets.pop(access_key, None)

    def _unindex(self, record: _KeyRecord) -> None:
        """Remove a record from the indexes. Entries that already point to its renamed successor stay."""
        if isinstance(record, Entity) and self._by_id.get(record.entity_id) is record:
            del self._by_id[record.entity_id]
        for key in record.keys:
            holder = self._holders.get(key.access_key)
            if holder is not None and holder.record is record:
                del self._holders[key.access_key]
                self._secrets.pop(key.access_key, None)

    # --- permissions

    def compiled(self, text: str, widen: Widening = wider_deny) -> Policy:
        """Compile a policy that a client wrote. `widen` applies in MinIO's dialect."""
        return compiled_policy(text, widen if self.has_minio_dialect else None)

    def in_dialect(self, caller: Caller) -> Caller:
        if caller.has_minio_denies or not self.has_minio_dialect:
            return caller
        return dataclasses.replace(caller, has_minio_denies=True)

    def _sharer(self, account: CanonicalId, share: Share) -> Caller | None:
        """Return the caller of a share link, or None if its owner no longer exists."""
        owner: Caller | None
        if share.owner_id:
            user = self._by_id.get(share.owner_id)
            owner = None if user is None else self._caller(_Holder(account, user, share.keys[0]))
        else:
            record = self._records.get(item_key(account, Kind.ACCOUNT, share.owner))
            owner = self.fixed_account(share.owner)
            if owner is None and isinstance(record, Account):
                owner = self._caller(_Holder(account, record, share.keys[0]))
        return None if owner is None else link_caller(owner, share)

    def _caller(self, holder: _Holder) -> Caller:
        return self.in_dialect(self._key_owner(holder))

    def _key_owner(self, holder: _Holder) -> Caller:
        account, user, key = holder
        if isinstance(user, ServiceAccount):
            return self._service_caller(account, user)
        identity = Identity(user.name, key.access_key, account, account_id_of(account))
        if isinstance(user, Account | Share):
            fixed = self.fixed_account(user.name) if isinstance(user, Account) else None
            is_root = fixed is not None and fixed.identity.is_root
            return account_caller(msgspec.structs.replace(identity, is_root=is_root))
        return user_caller(
            identity,
            path=user.path,
            user_id=user.entity_id,
            tags=user.tags,
            policies=self._compiled(user),
            boundary=self._boundary(user),
        )

    def _service_caller(self, account: CanonicalId, record: ServiceAccount) -> Caller:
        """Return the owner of a usable service account, in a session that the account's policy limits."""
        caller = (
            self.oidc.key_owner(record.oidc) if record.oidc else self.ldap.caller(record.owner_id)
        )
        issued = record.oidc.issued if record.oidc else record.created
        if caller is None:
            owner = (
                self._by_id[record.owner_id]
                if record.owner_id
                else Account(record.owner, record.created)
            )
            caller = self._caller(_Holder(account, owner, record.keys[0]))
        return in_session(
            caller,
            access_key=record.name,
            temporary=Temporary(issued, record.expires or _NEVER, is_service_account=True),
            policies=(self.compiled(record.policy),) if record.policy else None,
        )

    def _boundary(self, holder: Entity) -> Policy | None:
        if not holder.boundary:
            return None
        return self.compiled(self.policy_text(holder.boundary) or _NOTHING)

    def _compiled(self, holder: Entity) -> tuple[Policy, ...]:
        return tuple(self.compiled(text) for _, text in self._policies(holder))

    def _policies(self, user: Entity) -> Iterator[tuple[str, str]]:
        """Yield the name and text of each policy of a role, or of a user and its groups."""
        for holder in (user, *map(self._by_id.get, user.groups)):
            if holder is not None and holder.is_disabled and self.has_minio_dialect:
                yield f"the disabled group {holder.name}", _NOTHING
            if holder is None or holder.is_disabled:
                continue
            yield from holder.inline
            for arn in holder.attached:
                text = self.policy_text(arn)
                if text is not None:
                    yield arn, text


_NOTHING = '{"Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}'
"""Stands in for a permissions boundary that was deleted, and in MinIO's dialect for the policies of a disabled group."""


def link_caller(owner: Caller, share: Share) -> Caller:
    """Return the caller of a share link: its owner, limited to reading that object."""
    return in_session(
        owner,
        access_key=share.keys[0].access_key,
        temporary=Temporary(share.created, share.expires),
        policies=(compiled_policy(_reading_only(share)),),
    )


def _reading_only(share: Share) -> str:
    """Return a policy that allows reading the shared object, whatever characters its key has."""
    name = re.sub(r"[*?$]", lambda found: f"${{{found[0]}}}", share.key.decode())
    statement = {
        "Effect": "Allow",
        "Action": ["s3:GetObject", "s3:GetObjectVersion"],
        "Resource": f"arn:aws:s3:::{share.bucket}/{name}",
        "Condition": {"StringLike": {"aws:ResourceAccount": share.bucket_account or "*"}},
    }
    return json.dumps({"Version": "2012-10-17", "Statement": statement})


@lru_cache(maxsize=4096)
def compiled_policy(text: str, widen: Widening | None = None) -> Policy:
    """Compile a policy that was validated when it was stored."""
    return widened(compile_identity_policy(text.encode()), text.encode(), widen)
