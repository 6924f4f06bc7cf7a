"""IAM records in the control store: users, groups, roles, policies, accounts, providers and shares (`docs/formats/control.md`).

Each record belongs to the account of the caller that created it. An account is identified by its canonical ID, from which its
account number derives.
"""

from __future__ import annotations

import hashlib
from enum import Enum
from typing import Final

import msgspec

from objstore.cluster.control.keys import IAM
from objstore.model.instant import Instant
from objstore.model.names import AccountId, CanonicalId, ObjectKey
from objstore.model.objects import Quota, Tags
from objstore.model.rate_limits import RateLimit
from objstore.model.versioned import RecordCodec

__all__ = [
    "ACCOUNTS",
    "ENTITIES",
    "LDAP_IDENTITIES",
    "LDAP_MAPPINGS",
    "POLICIES",
    "PROVIDERS",
    "SERVICE_ACCOUNTS",
    "SHARES",
    "AccessKey",
    "Account",
    "Entity",
    "Kind",
    "LdapIdentity",
    "LdapMapping",
    "ManagedPolicy",
    "OidcSignIn",
    "PolicyVersion",
    "Provider",
    "ServiceAccount",
    "Share",
    "account_id_of",
    "account_named",
    "item_key",
    "kind_of",
    "provider_arn",
]

_ACCOUNT_DIGITS: Final = 12


class Kind(Enum):
    """The kinds of records. A value is the resource type in ARNs."""

    USER = "user"
    GROUP = "group"
    POLICY = "policy"
    ROLE = "role"
    PROVIDER = "oidc-provider"
    ACCOUNT = "account"
    SHARE = "share"
    SERVICE_ACCOUNT = "service-account"
    LDAP_IDENTITY = "ldap-identity"
    LDAP_MAPPING = "ldap-mapping"


class AccessKey(msgspec.Struct, frozen=True, array_like=True):
    """A key pair. Its secret is sealed with the key of the store."""

    access_key: str
    secret: bytes
    created: Instant
    is_active: bool = True
    deactivations: int = 0
    """Console sessions are bound to this count, so activating the key again does not revive them."""


class Entity(msgspec.Struct, frozen=True, array_like=True):
    """A user, a group or a role: whatever policies are attached to."""

    name: str
    entity_id: str
    created: Instant
    path: str = "/"
    inline: tuple[tuple[str, str], ...] = ()
    """The name and text of each inline policy."""
    attached: tuple[str, ...] = ()
    """ARNs of managed policies."""
    tags: Tags = ()
    boundary: str = ""
    """The ARN of the permissions boundary."""
    keys: tuple[AccessKey, ...] = ()
    groups: tuple[str, ...] = ()
    """The IDs of a user's groups."""
    trust: str = ""
    """A role's trust policy."""
    description: str = ""
    session_s_max: int = 3600
    trust_ids: tuple[tuple[str, str], ...] = ()
    """The users and roles that `trust` names, with their IDs at the time it was stored."""
    is_disabled: bool = False
    """Of a group: its policies do not apply to its members."""
    rate_limit: RateLimit | None = None

    @property
    def has_active_key(self) -> bool:
        """A user without one counts as disabled, and its service accounts do not work."""
        return any(key.is_active for key in self.keys)


class PolicyVersion(msgspec.Struct, frozen=True, array_like=True):
    """One version of a managed policy."""

    number: int
    text: str
    created: Instant


class ManagedPolicy(msgspec.Struct, frozen=True, array_like=True):
    """A customer managed policy."""

    name: str
    policy_id: str
    created: Instant
    versions: tuple[PolicyVersion, ...]
    default: int = 1
    path: str = "/"
    description: str = ""
    tags: Tags = ()
    newest: int = 1
    """The highest version number so far. Numbers are never reused."""

    @property
    def text(self) -> str:
        """The document of the default version."""
        return next(one.text for one in self.versions if one.number == self.default)


class Account(msgspec.Struct, frozen=True, array_like=True):
    """An account, which has its own buckets, users and policies."""

    name: str
    created: Instant
    keys: tuple[AccessKey, ...] = ()
    """Keys with full access to the account, besides those in the settings."""
    quota: Quota | None = None
    """The limit for all of its buckets together."""
    is_of_settings: bool = False
    """Whether its keys stop working when the account is removed from the settings."""
    rate_limit: RateLimit | None = None
    """The limit for all of its principals together."""


class Provider(msgspec.Struct, frozen=True, array_like=True):
    """An OIDC provider whose tokens are accepted."""

    name: str
    """Its URL without the scheme."""
    url: str
    created: Instant
    client_ids: tuple[str, ...] = ()
    """The accepted audiences."""
    thumbprints: tuple[str, ...] = ()
    """Stored and returned, but not checked."""
    tags: Tags = ()
    client_versions: tuple[tuple[str, str], ...] = ()
    """A random ID for each client ID that was added later, so that adding one again does not revive its sessions."""
    rate_limits: tuple[tuple[str, RateLimit], ...] = ()
    """The limits of its users, by the claim `sub`."""


class Share(msgspec.Struct, frozen=True, array_like=True):
    """A share link: any holder may read the object for as long as the link's owner may."""

    name: str
    """The ID by which the link is revoked."""
    created: Instant
    expires: Instant
    bucket: str
    key: ObjectKey
    version_id: str | None
    """None for the current version."""
    owner: str
    """The name of the user or account that created the link."""
    owner_id: str
    """The id of that user; empty for the account itself."""
    keys: tuple[AccessKey, ...]
    """The key that signs the link. Its secret is never shown."""
    parent: str = ""
    """The access key that created the link; empty in links of older versions."""
    parent_fingerprint: str = ""
    """`Directory.fingerprint` of that key when the link was created."""
    bucket_account: str = ""
    """The account that owned the bucket. Another account may get its name later."""


class OidcSignIn(msgspec.Struct, frozen=True, array_like=True):
    """What an OIDC user's access key keeps of the session that created it."""

    role_id: str
    """The implicit role, which names the provider and the policies (`oidc_view.py`)."""
    name: str
    """The role session name."""
    claims: str
    """`Claims.packed` of the OIDC token."""
    issued: Instant
    secret_version: str
    """A keyed hash of the provider's client secret."""


class ServiceAccount(msgspec.Struct, frozen=True, array_like=True):
    """An additional access key of a user or an account, optionally limited by a policy and an expiry time."""

    name: str
    """The access key ID."""
    created: Instant
    owner: str
    """The name of the user or account at the time of creation."""
    owner_id: str
    """The ID of that user, who can be an LDAP or OIDC user; empty for the account itself."""
    keys: tuple[AccessKey, ...]
    """Exactly one."""
    policy: str = ""
    """A session policy; empty for all permissions of the owner."""
    expires: Instant | None = None
    label: str = ""
    description: str = ""
    oidc: OidcSignIn | None = None


class LdapIdentity(msgspec.Struct, frozen=True, array_like=True):
    """An LDAP user who has signed in or owns access keys, as the directory last described it. DNs are in their normal form."""

    name: str
    """`dn_key` of the DN."""
    identity_id: str
    created: Instant
    dn: str
    username: str
    login: str
    """The name with which the user filter finds the entry. It is `username` if the entry has an account name."""
    unique_id: str
    """The entry's `objectGUID`, `entryUUID` or `nsUniqueId` in hex; empty if the lookup account can read none."""
    groups: tuple[str, ...]
    is_active: bool = True
    generation: int = 0
    """Sessions are anchored to this count, so they do not return with a user who is enabled again."""
    departures: int = 0
    """How often the user has left a group. The sessions of roles that it assumes are anchored to this count."""
    deny_only_groups: tuple[str, ...] = ()
    """The groups that list only a name that may be another person's. They can deny access, but never grant it."""
    other_names: tuple[str, ...] = ()
    """The entry's sign-in names besides `username`. In policies, they too can only deny."""
    rate_limit: RateLimit | None = None


class LdapMapping(msgspec.Struct, frozen=True, array_like=True):
    """The managed policies that are attached to the DN of an LDAP user or group."""

    name: str
    """`user/` or `group/`, and `dn_key` of the DN."""
    dn: str
    attached: tuple[str, ...]

    @property
    def kind(self) -> str:
        return self.name.partition("/")[0]


LDAP_IDENTITIES: Final = RecordCodec(LdapIdentity, version=1)
LDAP_MAPPINGS: Final = RecordCodec(LdapMapping, version=1)
ENTITIES: Final = RecordCodec(Entity, version=1)
POLICIES: Final = RecordCodec(ManagedPolicy, version=1)
PROVIDERS: Final = RecordCodec(Provider, version=1)
ACCOUNTS: Final = RecordCodec(Account, version=1)
SHARES: Final = RecordCodec(Share, version=1)
SERVICE_ACCOUNTS: Final = RecordCodec(ServiceAccount, version=1)


def item_key(account: CanonicalId, kind: Kind, name: str = "") -> str:
    """Return the control store key of a record, or without a name the prefix of its kind. Names are case insensitive."""
    return f"{IAM}{account}/{kind.value}/{name.lower()}"


def kind_of(key: str) -> tuple[CanonicalId, Kind | None]:
    """Return the account and kind in a key. The kind is None if only a newer release knows it."""
    _, account, kind, _ = key.split("/", 3)
    return CanonicalId(account), _KINDS.get(kind)


_KINDS: Final = {kind.value: kind for kind in Kind}


def provider_arn(account_id: str, name: str) -> str:
    return f"arn:aws:iam::{account_id}:{Kind.PROVIDER.value}/{name}"


def account_named(name: str) -> CanonicalId:
    """Return the canonical id of an account. It follows from the name alone, so that buckets stay when keys are changed."""
    return CanonicalId(hashlib.sha256(f"objstore user {name}".encode()).hexdigest())


def account_id_of(owner: CanonicalId) -> AccountId:
    """Return the 12 digits of an account."""
    number = int(owner[:16], 16) % 10**_ACCOUNT_DIGITS
    return AccountId(f"{number:0{_ACCOUNT_DIGITS}d}")
