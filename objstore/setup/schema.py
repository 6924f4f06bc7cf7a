"""The structure of a setup file. Its JSON Schema is generated from these types, and shows their docstrings."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Annotated, Any, Final, Literal, NamedTuple, TypeAlias

from msgspec import Meta, Struct, field

from objstore.iam.entities.attachments import ATTACHED_MAX
from objstore.iam.entities.users import GROUPS_MAX

ROOT_USER: Final = ":root"
"""The `user` of root's service accounts. No user can have this name."""

_DOCUMENT: Final = Meta(description='AWS\'s JSON, as a table, a string or { file = "PATH" }.')
Document: TypeAlias = Annotated[dict[str, Any] | str, _DOCUMENT]
_BUCKET_POLICY: Final = Meta(
    description='The anonymous access ("download", "upload", "public" or "private"), or a document with AWS\'s JSON.'
)
BucketPolicy: TypeAlias = Annotated[dict[str, Any] | str, _BUCKET_POLICY]
Size: TypeAlias = Annotated[int | str, Meta(description='Bytes, or a size such as "10GiB".')]
Duration: TypeAlias = Annotated[
    int | str, Meta(description='A duration such as "7d". A number without a unit means seconds.')
]
_Policies: TypeAlias = Annotated[list[str], Meta(max_length=ATTACHED_MAX)]
_SERIAL: Final = "Raise it with each edit. A start skips a file with a lower serial, and removes nothing with the same one."
_Serial: TypeAlias = Annotated[int, Meta(ge=0, lt=10**18, description=_SERIAL)]
_Label: TypeAlias = Annotated[str, Meta(max_length=256)]


class _Table(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    pass  # The options that all tables of a file share.


class SecretSource(_Table, frozen=True):
    """Either an environment variable, or a file whose first line is the secret."""

    env: str = ""
    file: str = ""


class Limit(_Table, frozen=True):
    """Requests and bytes per second, on all nodes together."""

    requests: Annotated[int, Meta(ge=1, le=10**9)] | None = None
    bandwidth: Size | None = None


class Quota(_Table, frozen=True):
    """How much a bucket may hold."""

    size: Size | None = None
    objects: Annotated[int, Meta(ge=0, lt=10**18)] | None = None


class Schedule(_Table, frozen=True):
    """Takes a snapshot in each period, and keeps the newest ones."""

    every: Duration
    keep: Annotated[int, Meta(ge=1)]


class Bucket(_Table, frozen=True):
    """A bucket. A setting that the file never had is left alone, and an empty one is removed."""

    versioning: Literal["Enabled", "Suspended"] | None = None
    tags: dict[str, str] | None = None
    quota: Quota | None = None
    limit: Limit | None = None
    compression: Literal["on", "on-with-encrypted", "off", "inherit"] | None = None
    restore_window: Duration | None = None
    change_feed: Duration | None = None
    snapshot_schedules: dict[str, Schedule] | None = None
    policy: BucketPolicy | None = None
    public_access_block: Document | None = None
    ownership_controls: Document | None = None
    cors: Document | None = None
    object_lock: Document | None = None
    encryption: Document | None = None
    lifecycle: Document | None = None
    website: Document | None = None
    request_payment: Document | None = None
    accelerate: Document | None = None
    notification: Document | None = None
    replication: Document | None = None
    logging: Document | None = None
    inventory: list[Document] | None = None


class Group(_Table, frozen=True):
    """A group. Its members name it in their `groups`."""

    policies: _Policies = []
    inline_policies: dict[str, Document] = {}
    path: str = "/"
    enabled: bool = True


class Key(_Table, frozen=True):
    """A key pair. Without `secret_key`, an existing key keeps its secret."""

    access_key: str
    secret_key: SecretSource | None = None
    enabled: bool = True


class User(_Table, frozen=True):
    """A user, with all its keys and permissions. `access_key` is its name by default, and "" for no key."""

    access_key: str | None = None
    secret_key: SecretSource | None = None
    second_key: Key | None = None
    groups: Annotated[list[str], Meta(max_length=GROUPS_MAX)] = []
    policies: _Policies = []
    inline_policies: dict[str, Document] = {}
    permissions_boundary: str = ""
    tags: dict[str, str] = {}
    path: str = "/"
    limit: Limit | None = None
    enabled: bool = True

    def key_pairs(self, name: str) -> list[Key]:
        """Return the keys that are declared for the user with this name: none, one or two."""
        access_key = name if self.access_key is None else self.access_key
        keys = [Key(access_key, self.secret_key)]
        if self.second_key is not None:
            keys.append(self.second_key)
        no_key = Key(access_key="")
        return [key for key in keys if key != no_key]


class ServiceAccount(_Table, frozen=True):
    """A further access key of a user, or of ":root". `policy` limits what it may do."""

    user: str
    secret_key: SecretSource | None = None
    policy: Document | None = None
    expires: Annotated[datetime, Meta(tz=True)] | None = None
    name: _Label = ""
    description: _Label = ""
    enabled: bool = True

    def key_pairs(self, name: str) -> list[Key]:
        """Return the only key of the service account with this name. The name is its access key."""
        return [Key(name, self.secret_key)]


class DeclaredKey(NamedTuple):
    """A key, and the user or service account that a file declares it for."""

    section: str
    """Either "users" or "service_accounts"."""
    holder_name: str
    key: Key


class SetupFile(_Table, frozen=True):
    """The buckets and identities of an objstore, by name."""

    serial: _Serial = 0
    buckets: dict[str, Bucket] = {}
    policies: dict[str, Document] = {}
    groups: dict[str, Group] = {}
    users: dict[str, User] = {}
    service_accounts: dict[str, ServiceAccount] = {}
    schema: str = field(default="", name="$schema")

    def key_pairs(self) -> Iterator[DeclaredKey]:
        """Yield each key that the file declares: first those of users, then those of service accounts."""
        for name, user in self.users.items():
            for key in user.key_pairs(name):
                yield DeclaredKey("users", name, key)
        for name, account in self.service_accounts.items():
            for key in account.key_pairs(name):
                yield DeclaredKey("service_accounts", name, key)
