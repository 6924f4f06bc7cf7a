"""MinIO's `MINIO_IDENTITY_LDAP_*` variables, translated into settings."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Final

from objstore.config.minio.variables import MinioVariables
from objstore.config.settings import Secret

__all__ = ["LDAP_TEXTS", "ldap_settings"]

_PREFIX: Final = "MINIO_IDENTITY_LDAP_"
LDAP_TEXTS: Final = {
    "lookup_bind_dn": "ldap_bind_dn",
    "user_dn_search_base_dn": "ldap_user_base_dn",
    "user_dn_search_filter": "ldap_user_filter",
    "group_search_base_dn": "ldap_group_base_dn",
    "group_search_filter": "ldap_group_filter",
}
"""MinIO's keys whose values need no translation, each with its setting."""


def ldap_settings(variables: MinioVariables, certs_dir: Path) -> dict[str, Any]:
    """Return the settings by name. As in MinIO, the certificates in `CAs` are trusted, and the default port is always 636."""
    if variables.is_disabled(f"{_PREFIX}SERVER_ADDR"):
        return {}
    variables.is_on(f"{_PREFIX}ENABLE")  # Rejects other values.
    settings: dict[str, Any] = {
        setting: variables.text(_PREFIX + key.upper()) for key, setting in LDAP_TEXTS.items()
    }
    if password := variables.secret(f"{_PREFIX}LOOKUP_BIND_PASSWORD"):
        settings["ldap_bind_password"] = Secret(password)
    servers = variables.text(f"{_PREFIX}SERVER_ADDR").replace(",", " ").split()
    settings["ldap_servers"] = tuple(
        server if server.rpartition(":")[2].isdecimal() else f"{server}:636" for server in servers
    )
    settings["ldap_tls_skip_verify"] = variables.is_on(f"{_PREFIX}TLS_SKIP_VERIFY", default="off")
    if variables.is_on(f"{_PREFIX}SERVER_INSECURE", default="off"):
        settings["ldap_tls"] = "none"
    if variables.is_on(f"{_PREFIX}SERVER_STARTTLS", default="off"):
        settings["ldap_tls"] = "starttls"
    if servers and os.access(certs_dir / "CAs", os.F_OK):
        settings["ldap_ca_file"] = certs_dir / "CAs"
    return {name: value for name, value in settings.items() if value}
