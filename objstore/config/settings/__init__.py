"""The settings of a node: one frozen tree, built at startup and passed down in parts.

A setting has the same name everywhere: `log_level` in the TOML file, `OBJSTORE_LOG_LEVEL` in the environment, `--log-level` on
the command line. Each field also carries its description, unit, range, risk and scope in a cluster, so the sources, the help, the
validation, the comparison between nodes and docs/settings.md all derive from one table (`setting_rows`).

Settings are plain data: this package opens, creates and changes nothing. `objstore.config.validation.check` reads what the values
point to, reports all problems at once and changes nothing.
"""

# ruff: noqa: RUF009 - each declaration returns a dataclass field

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from objstore.config.setting_table import Kind, SettingRow, per_node, rows_of
from objstore.config.settings.node import ClusterSettings, ListenSettings, LogSettings
from objstore.config.settings.s3 import S3Settings
from objstore.config.settings.security import (
    AccessSettings,
    KmsSettings,
    LdapSettings,
    Secret,
    UserSettings,
)
from objstore.config.settings.storage import StorageSettings

__all__ = [
    "GROUP_TITLES",
    "AccessSettings",
    "ClusterSettings",
    "KmsSettings",
    "LdapSettings",
    "ListenSettings",
    "LogSettings",
    "S3Settings",
    "Secret",
    "Settings",
    "StorageSettings",
    "UserSettings",
    "build_settings",
    "setting_rows",
    "value_of",
]

GROUP_TITLES = {
    "listen": "Network and TLS",
    "s3": "S3 API",
    "storage": "Storage",
    "access": "Credentials and OIDC",
    "ldap": "LDAP and Active Directory",
    "kms": "Encryption keys",
    "cluster": "Cluster",
    "log": "Logging",
    "": "Process",
}
"""The headings of the groups in the help and the documentation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """All settings of one node."""

    listen: ListenSettings = ListenSettings()
    s3: S3Settings = S3Settings()
    storage: StorageSettings = StorageSettings()
    access: AccessSettings = AccessSettings()
    ldap: LdapSettings = LdapSettings()
    kms: KmsSettings = KmsSettings()
    cluster: ClusterSettings = ClusterSettings()
    log: LogSettings = LogSettings()
    workers: int = per_node(
        Kind.COUNT,
        "Number of server processes. 0 chooses one for each available CPU, at most 16 and at most one for each 512 MiB of "
        "memory, or one with `dev` or `witness`. Container and systemd limits count. The main process commits all changes, "
        "and also serves S3 if there are fewer than four processes.",
        default=0,
        danger="Each process uses about 60 MiB of memory when idle. With an explicit number, `max_connections` applies to each.",
        most=64,
    )
    dev: bool = per_node(
        Kind.FLAG,
        "Development mode: the root keys are `objstore` and `objstore-dev`, only loopback addresses are allowed, and data is "
        "temporary unless a directory is given.",
        default=False,
        danger="The keys are public, so every user of this machine has full access.",
    )
    throwaway: bool = per_node(
        Kind.FLAG,
        "Run a server for tests: its data is temporary and never synced, and it accepts any credentials. It takes no directory.",
        default=False,
        danger="Anyone who can reach the server has full access, and all data is deleted when it stops.",
    )


@cache
def setting_rows() -> tuple[SettingRow, ...]:
    """Return all settings in the order of the documentation."""
    return tuple(rows_of(Settings, ""))


def value_of(settings: Settings, row: SettingRow) -> Any:
    return getattr(getattr(settings, row.group) if row.group else settings, row.name)


def build_settings(values: dict[str, Any]) -> Settings:
    """Put values, by name of setting, into a tree; what is not given keeps its default."""
    groups: dict[str, dict[str, Any]] = {}
    for row in setting_rows():
        if row.name in values:
            groups.setdefault(row.group, {})[row.name] = values[row.name]
    top = groups.pop("", {})
    defaults = Settings()
    for group, given in groups.items():
        top[group] = replace(getattr(defaults, group), **given)
    return Settings(**top)
