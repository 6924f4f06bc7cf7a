"""MinIO's `MINIO_IDENTITY_OPENID_*` variables, translated into settings."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any, Final

from objstore.config.minio.variables import MinioVariables
from objstore.config.oidc import OidcSettings, provider_problems
from objstore.model.startup import StartupError

__all__ = ["openid_settings"]

_PREFIX: Final = "MINIO_IDENTITY_OPENID_"
_CONFIGURATION: Final = re.compile(_PREFIX + r"(?:CONFIG_URL|CLIENT_ID)(_.+?)??(?:_FILE)?")
"""Its group is the suffix of a named configuration."""


def openid_settings(variables: MinioVariables, certs_dir: Path) -> dict[str, Any]:
    """Return the settings by name. As in MinIO, the certificates in `CAs` are trusted."""
    found = filter(None, map(_CONFIGURATION.fullmatch, variables.names()))
    providers = tuple(
        _provider(variables, suffix)
        for suffix in sorted({one[1] or "" for one in found})
        if variables.is_on(f"{_PREFIX}ENABLE{suffix}")
    )
    if problems := [f"{_PREFIX}*: {problem}" for problem in provider_problems(providers)]:
        raise StartupError(*problems)
    has_cas = providers and os.access(certs_dir / "CAs", os.F_OK)
    return {"oidc_providers": providers, "issuer_ca_file": certs_dir / "CAs" if has_cas else None}


def _provider(variables: MinioVariables, suffix: str) -> OidcSettings:
    def text(key: str) -> str:
        return variables.text(_PREFIX + key + suffix)

    if not (text("CONFIG_URL") and text("CLIENT_ID")):
        raise StartupError(f"set both {_PREFIX}CONFIG_URL{suffix} and {_PREFIX}CLIENT_ID{suffix}")
    if text("VENDOR") not in ("", "off"):
        raise StartupError(
            f"{_PREFIX}VENDOR{suffix} is not supported: objstore does not ask Keycloak for removed users, "
            "so their sessions last until they expire",
            next_step="unset it, and limit the sessions with MINIO_STS_DURATION",
        )
    roles = tuple(filter(None, map(str.strip, text("ROLE_POLICY").split(","))))
    is_dynamic = variables.is_on(f"{_PREFIX}REDIRECT_URI_DYNAMIC{suffix}", default="off")
    console = variables.text("MINIO_BROWSER_REDIRECT_URL").rstrip("/")
    callback = text("REDIRECT_URI") or (console and f"{console}/oauth_callback")
    return OidcSettings(
        config_url=text("CONFIG_URL"),
        client_id=text("CLIENT_ID"),
        client_secret=text("CLIENT_SECRET"),
        claim_name=("" if roles else text("CLAIM_PREFIX")) + (text("CLAIM_NAME") or "policy"),
        claim_userinfo=variables.is_on(f"{_PREFIX}CLAIM_USERINFO{suffix}", default="off"),
        role_policies=roles,
        role_region=variables.region(),
        display_name=text("DISPLAY_NAME") or suffix[1:] or "SSO",
        scopes=tuple((text("SCOPES") or "profile,email").replace(",", " ").split()),
        redirect_uri="" if is_dynamic else callback,
    )
