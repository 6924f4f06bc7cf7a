"""The credentials of admin commands besides the configured root keys. Only variables and local files are read."""

from __future__ import annotations

import configparser
import os
import re
from pathlib import Path
from typing import NamedTuple

from objstore.config.root_keys import DEV_ACCESS_KEY, DEV_SECRET_KEY, stored_root_keys
from objstore.config.settings import AccessSettings, Secret
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import reachable

__all__ = ["Credentials", "aws_credentials", "trial_credentials"]


class Credentials(NamedTuple):
    """A key pair that is used only with a running server. `source` names it in errors."""

    access_key: str
    secret_key: Secret
    source: str
    token: str = ""
    url: str | None = None
    ca_file: str | None = None


def aws_credentials(profile: str | None) -> Credentials | None:
    """Return the keys of the given profile, else of the AWS variables, else of AWS_PROFILE."""
    values = variables = {name.lower(): value for name, value in os.environ.items() if value}
    source = "AWS_ACCESS_KEY_ID"
    if profile is not None or "aws_access_key_id" not in variables:
        if profile is None:
            profile = variables.get("aws_profile")
        if profile is None:
            return None
        values = _profile(profile)
        source = f"the AWS profile {profile}"
    if not (values.get("aws_access_key_id") and values.get("aws_secret_access_key")):
        step = "set both keys, unset the AWS_* variables, or pass --data for the root keys; SSO and roles are not supported"
        raise StartupError(f"no access key with a secret key was found in {source}", next_step=step)
    pair = values["aws_access_key_id"], Secret(values["aws_secret_access_key"])
    url = variables.get("aws_endpoint_url_s3") or variables.get("aws_endpoint_url")
    token = values.get("aws_session_token", "")
    ca_file = variables.get("aws_ca_bundle")
    if not re.fullmatch("[!-~]+", pair[0] + token):
        raise StartupError(f"the access key or session token from {source} has invalid characters")
    return Credentials(*pair, source, token, url or values.get("endpoint_url"), ca_file)


def _profile(name: str) -> dict[str, str]:
    values: dict[str, str] = {}
    for variable, default, section in (
        ("AWS_CONFIG_FILE", "~/.aws/config", name if name == "default" else f"profile {name}"),
        ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials", name),
    ):
        file = os.environ.get(variable) or default
        parser = configparser.RawConfigParser()
        try:
            parser.read(os.path.expanduser(file), encoding="utf-8-sig")  # noqa: PTH111 - never raises
        except (configparser.Error, UnicodeError):  # Their messages can quote a secret key.
            raise StartupError(f"{file} is not a valid INI file", next_step="correct it") from None
        values |= parser.items(section) if parser.has_section(section) else ()
    return values


def trial_credentials(*, has_target: bool) -> list[Credentials]:
    """Return the keys of the servers that `make run` and `serve --dev` start."""
    keys = [] if has_target else stored_root_keys(AccessSettings(), reachable([Path("data")]))
    found = [Credentials(one.access_key, one.secret_key, "./data") for one in keys]
    return [*found, Credentials(DEV_ACCESS_KEY, Secret(DEV_SECRET_KEY), "development mode")]
