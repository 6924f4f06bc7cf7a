"""Where packages come from, as this machine's settings of pip and uv tell.

Index, links, certificates, proxy and credentials hold for the set-up, from the environment and from every file that pip and uv
read. Everything else that people set for projects of their own (hashes, dates, target folders, user installs, another Python)
does not: the lock files say exactly what belongs into an environment.
"""

from __future__ import annotations

import configparser
import json
import os
import re
import sys
import tomllib
from pathlib import Path
from typing import Any

from refusals import say

OF_PIP = (
    "index-url",
    "extra-index-url",
    "find-links",
    "no-index",
    "trusted-host",
    "cert",
    "client-cert",
    "proxy",
    "keyring-provider",
    "timeout",
    "default-timeout",
    "retries",
)
OF_UV = (
    "index",
    "index-url",
    "extra-index-url",
    "find-links",
    "no-index",
    "allow-insecure-host",
    "keyring-provider",
    "native-tls",
    "system-certs",
    "offline",
)
MADE_FOR_OTHERS = re.compile(r"(PIP|UV)_|PYTHON|(VIRTUAL_ENV|CONDA_PREFIX|__PYVENV_LAUNCHER__)$")
VARIABLES_OF_UV = re.compile(
    r"UV_((DEFAULT_|EXTRA_)?INDEX(_URL)?|INDEX_\w+_(USERNAME|PASSWORD)|FIND_LINKS|NO_INDEX|INSECURE_HOST"
    r"|KEYRING_PROVIDER|NATIVE_TLS|SYSTEM_CERTS|OFFLINE|HTTP_\w+|CONCURRENT_\w+|CREDENTIALS_DIR)$"
)


def pip_settings() -> dict[str, str]:
    """Return pip's settings about sources; later files win over earlier ones, the environment over all."""
    found: dict[str, str] = {}
    for file in _pip_files():
        parser = configparser.RawConfigParser(strict=False)
        try:
            parser.read_string(file.read_bytes().decode("utf-8-sig", "replace"))
        except configparser.Error as error:
            say(f"skipping {file}, which cannot be read: {str(error).splitlines()[0]}")
        except OSError:
            continue
        for section in ("global", "install"):
            items = parser.items(section) if parser.has_section(section) else []
            found |= {name.replace("_", "-"): " ".join(value.split()) for name, value in items}
    for name in OF_PIP:
        found[name] = os.environ.get("PIP_" + name.upper().replace("-", "_")) or found.get(name, "")
    return {name: found[name] for name in OF_PIP if found[name]}


def pip_environment(settings: dict[str, str]) -> dict[str, str]:
    """Return the environment for pip: no settings but these."""
    environment = _own_environment() | {
        "PIP_" + name.upper().replace("-", "_"): value for name, value in settings.items()
    }
    return environment | {"PIP_CONFIG_FILE": os.devnull, "PIP_ROOT_USER_ACTION": "ignore"}


def uv_environment(settings: dict[str, str]) -> dict[str, str]:
    """Return the environment for uv: its own variables about sources, and what pip keeps outside of its index."""
    environment = _own_environment() | {
        name: value for name, value in os.environ.items() if VARIABLES_OF_UV.match(name)
    }
    bundles = (settings.get("cert"), *map(os.environ.get, ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")))
    proxy = settings.get("proxy", "")
    if proxy and "://" not in proxy:
        proxy = f"http://{proxy}"
    for name, value in {
        "SSL_CERT_FILE": next(filter(None, bundles), ""),
        "SSL_CLIENT_CERT": settings.get("client-cert", ""),
        "HTTP_PROXY": proxy,
        "HTTPS_PROXY": proxy,
        "UV_HTTP_TIMEOUT": "180",
    }.items():
        if value and name not in environment:
            environment[name] = value
    return environment | {
        "UV_PYTHON_DOWNLOADS": "never",
        "UV_LINK_MODE": "copy",
        "UV_INDEX_STRATEGY": "unsafe-best-match",  # hashes decide what is right, not the order
    }


def uv_settings(settings: dict[str, str]) -> dict[str, Any]:
    """Return what uv's configuration shall hold: pip's sources, and over them those of uv's own files."""
    links = [
        str(home()) + link[1:] if link.startswith("~/") else link
        for link in settings.get("find-links", "").split()
    ]
    found: dict[str, Any] = {
        "index-url": settings.get("index-url"),
        "extra-index-url": settings.get("extra-index-url", "").split(),
        # pip passes over folders that are not there, uv refuses them.
        "find-links": [link for link in links if "://" in link or Path(link).exists()],
        "no-index": settings.get("no-index", "").lower() in {"1", "true", "yes", "on"},
        "allow-insecure-host": settings.get("trusted-host", "").split(),
    }
    for file in _uv_files():
        try:
            told = tomllib.loads(file.read_bytes().decode("utf-8-sig", "replace"))
        except tomllib.TOMLDecodeError as error:
            say(f"skipping {file}, which cannot be read: {error}")
            continue
        except OSError:
            continue
        told = told.get("pip", {}) | told
        found |= {name: told[name] for name in OF_UV if name in told}
    return {name: value for name, value in found.items() if value}


def home() -> Path:
    """Return the user's home, which need not exist."""
    try:
        return Path.home()
    except RuntimeError:  # neither HOME nor an entry in the list of users, as in some containers
        return Path("/nonexistent")


def as_toml(value: Any) -> str:
    """Write a value as TOML, in one line."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{name} = {as_toml(item)}" for name, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(as_toml, value)) + "]"
    return json.dumps(value)


def _own_environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not MADE_FOR_OTHERS.match(name)}


def _folders(kind: str) -> list[Path]:
    """Return the folders of settings, the machine's before the user's."""
    machine = os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg"
    user = os.environ.get("XDG_CONFIG_HOME") or home() / ".config"
    return [Path(folder, kind) for folder in (*reversed(machine.split(":")), user)]


def _pip_files() -> list[Path]:
    named = os.environ.get("PIP_CONFIG_FILE", "")
    if named == os.devnull:
        return []
    *machine, user = _folders("pip")
    environment = Path(sys.executable).parent.parent
    folders = [*machine, Path("/etc"), home() / ".pip", user, environment]
    return [folder / "pip.conf" for folder in folders] + ([Path(named)] if named else [])


def _uv_files() -> list[Path]:
    if named := os.environ.get("UV_CONFIG_FILE"):
        return [Path(named)]
    if os.environ.get("UV_NO_CONFIG"):
        return []
    return [Path("/etc/uv/uv.toml"), *(folder / "uv.toml" for folder in _folders("uv"))]
