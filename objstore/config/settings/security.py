"""The settings that hold secrets: credentials, identity providers and encryption keys."""

# ruff: noqa: RUF009 - each declaration returns a dataclass field

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from objstore.config.oidc import OidcSettings
from objstore.config.setting_table import Kind, all_or_none, if_any, per_node, shared

__all__ = ["AccessSettings", "KmsSettings", "LdapSettings", "Secret", "UserSettings"]

_DAY_S = 24 * 3600


class Secret:
    """A text that never shows itself: not in `repr`, not in `str`, not in a format string."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def reveal(self) -> str:
        """Return the secret itself; call it only where the secret is used."""
        return self._text

    def __repr__(self) -> str:
        return "Secret('***')"

    def __str__(self) -> str:
        return "***"

    def __bool__(self) -> bool:
        return bool(self._text)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and other._text == self._text

    def __hash__(self) -> int:
        return hash((Secret, self._text))


@dataclass(frozen=True, slots=True, kw_only=True)
class UserSettings:
    """A user who exists from the first request on (`[[accounts]]` in the TOML file)."""

    name: str
    access_key: str
    secret_key: Secret


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessSettings:
    """Static credentials and OIDC. Without root keys, the first start generates and stores a random pair."""

    root_access_key: str = shared(
        Kind.TEXT,
        "The root access key. `root_access_key_file` reads it from a file.",
        default="",
        flag="",
    )
    root_secret_key: Secret = shared(
        Kind.SECRET,
        "The root secret key, at least 8 characters. `root_secret_key_file` reads it from a file.",
        default=Secret(""),
        flag="",
        danger="Root has all permissions. Prefer the file, because other processes of the same user can read the environment.",
    )
    users: tuple[UserSettings, ...] = shared(
        Kind.USERS,
        "Static accounts: tables with `name`, `access_key`, and `secret_key` or `secret_key_file`. TOML only.",
        renamed="accounts",
        default=(),
        flag="",
    )
    ignore_unknown_roles: bool = shared(
        Kind.FLAG,
        "While the caller's account has no roles, `AssumeRole` ignores an unknown `RoleArn` and grants the caller's own "
        "permissions, as MinIO does.",
        default=False,
    )
    max_session_s: float = shared(
        Kind.SECONDS,
        "Maximum lifetime of temporary credentials from STS. A request for a longer session gets a shorter one.",
        default=365 * _DAY_S,
        least=900,
        most=365 * _DAY_S,
    )
    max_oidc_key_s: float = shared(
        Kind.SECONDS,
        "Maximum lifetime of an access key that an OIDC user creates. With 0, it equals `max_session_s`.",
        default=0.0,
        most=3650 * _DAY_S,
    )
    oidc_providers: tuple[OidcSettings, ...] = shared(
        Kind.PROVIDERS,
        "OIDC providers whose users get policies by name, without IAM roles: tables with `config_url`, `client_id` and the "
        "other keys of docs/oidc.md. TOML only.",
        default=(),
        flag="",
        danger="A provider can give its users any policy of root's account. The server sends requests to the URLs in its "
        "discovery document.",
    )
    issuer_ca_file: Path | None = per_node(
        Kind.PATH,
        "CA certificates of OIDC providers, in addition to the system's: a PEM file, or a directory of them.",
    )
    issuer_key_hosts: tuple[str, ...] = shared(
        Kind.TEXTS,
        "Hosts (`HOST` or `HOST:PORT`) from which the signing keys (JWKS) of OIDC providers may be fetched, in addition to "
        "the provider's own host. Google needs `www.googleapis.com`.",
        default=(),
        flag="--issuer-key-host",
        danger="An OIDC provider can make the server send requests to these hosts.",
    )
    issuer_secrets_file: Path | None = all_or_none(
        Kind.PATH,
        "File with the OIDC client secrets for console sign-in. Each line has a provider URL, a space and the secret. It is "
        "read at every sign-in.",
        danger="Anyone who can read the file can impersonate the console to the provider. Use mode 0600.",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class LdapSettings:
    """Sign-in with the accounts of an LDAP directory."""

    ldap_servers: tuple[str, ...] = all_or_none(
        Kind.TEXTS,
        "LDAP servers (`HOST` or `HOST:PORT`) of one directory. If one fails, the next is used. Setting this enables LDAP.",
        default=(),
        flag="--ldap-server",
    )
    ldap_tls: str = per_node(
        Kind.CHOICE,
        "Encryption of LDAP connections. The default port is 636 for `ldaps`, and otherwise 389.",
        default="ldaps",
        choices=("ldaps", "starttls", "none"),
        danger="With `none`, passwords are sent unencrypted.",
    )
    ldap_ca_file: Path | None = per_node(
        Kind.PATH,
        "PEM file, or directory of such files, with CA certificates that are trusted for LDAP in addition to the system's.",
    )
    ldap_tls_skip_verify: bool = per_node(
        Kind.FLAG,
        "Accept any certificate from the LDAP servers.",
        default=False,
        danger="Anyone on the network path can read passwords and impersonate the directory. Prefer `ldap_ca_file`.",
    )
    ldap_bind_dn: str = per_node(
        Kind.TEXT,
        "DN of the read-only lookup account that searches for users and groups.",
        default="",
    )
    ldap_bind_password: Secret = per_node(
        Kind.SECRET,
        "Password of the lookup account. Without one, searches are anonymous. `ldap_bind_password_file` reads it from a file.",
        default=Secret(""),
        flag="",
    )
    ldap_user_base_dn: str = shared(
        Kind.TEXT, "DNs below which users are searched, separated by `;`.", default=""
    )
    ldap_user_filter: str = shared(
        Kind.TEXT,
        "Filter that finds a user, such as `(uid=%s)`. `%s` is the user name. A user who no longer matches loses access.",
        default="",
    )
    ldap_group_base_dn: str = shared(
        Kind.TEXT, "DNs below which groups are searched, separated by `;`.", default=""
    )
    ldap_group_filter: str = shared(
        Kind.TEXT,
        "Filter that finds a user's groups, such as `(member=%d)`. `%d` is the user's DN, and `%s` the user name.",
        default="",
    )
    ldap_refresh_s: float = shared(
        Kind.SECONDS,
        "Time within which removals and group changes in the directory take effect.",
        default=300.0,
        least=1,
        most=_DAY_S,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsSettings:
    """The master keys of server-side encryption."""

    kms_default_key: str = shared(
        Kind.TEXT,
        "Name of the master key for SSE-S3, and for SSE-KMS requests that name no key. It is created at first use.",
        default="objstore-default",
    )
    kms_keys: tuple[str, ...] = shared(
        Kind.TEXTS,
        "Names of further master keys that are created at first use.",
        default=(),
        flag="--kms-key",
    )
    auto_encryption: bool = if_any(
        Kind.FLAG,
        "Encrypt new objects with SSE-S3 if neither the request nor the bucket chooses an encryption. Existing objects are not "
        "changed.",
        default=False,
    )
    kms_secret_key_file: Path | None = all_or_none(
        Kind.PATH,
        "File with the secret key that encrypts the local key ring: 32 bytes in base64 or hex. Further lines hold previous "
        "keys. Keep it off the data drives. Without a secret key, the drives alone are enough to decrypt objects.",
        danger="Backups do not contain this key. If it is lost, so are all objects that use SSE-S3 or SSE-KMS.",
    )
    kms_secret_key: Secret = all_or_none(
        Kind.SECRET,
        "The secret key itself, instead of `kms_secret_key_file`.",
        default=Secret(""),
        flag="",
        danger="Prefer the file, because other processes of the same user can read the environment.",
    )
    vault_address: str = all_or_none(
        Kind.TEXT,
        "URL of a Vault server. New master keys then live in its transit engine instead of the local key ring.",
        default="",
        danger="Encrypted objects are unavailable while Vault is. Without `https`, the token and data keys are sent unencrypted.",
    )
    vault_mount: str = shared(Kind.TEXT, "Path of Vault's transit engine.", default="transit")
    vault_namespace: str = shared(Kind.TEXT, "Vault namespace.", default="")
    vault_ca_file: Path | None = per_node(
        Kind.PATH, "CA certificates for Vault in PEM format, instead of those of the system."
    )
    vault_token_file: Path | None = per_node(
        Kind.PATH,
        "File with a Vault token. It is read again when Vault rejects the token, so Vault Agent can replace it.",
    )
    vault_token: Secret = per_node(
        Kind.SECRET,
        "The token itself, instead of `vault_token_file`. The server renews a renewable token.",
        default=Secret(""),
        flag="",
    )
    vault_role_id: str = per_node(
        Kind.TEXT, "Role ID for Vault's AppRole login, instead of a token.", default=""
    )
    vault_approle_mount: str = per_node(
        Kind.TEXT, "Path of Vault's AppRole method, below `auth/`.", default="approle"
    )
    vault_secret_id: Secret = per_node(
        Kind.SECRET,
        "Secret ID for the AppRole login. `vault_secret_id_file` reads it from a file.",
        default=Secret(""),
        flag="",
    )
