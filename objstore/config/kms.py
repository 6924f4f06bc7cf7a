"""The KMS settings: parsing of the secret keys that encrypt the key ring, and validation."""

from __future__ import annotations

import base64
import re
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from objstore.config.settings import KmsSettings, Settings
from objstore.config.sources import first_line
from objstore.config.text import decode, plain, unquoted
from objstore.model.key_ids import KEY_NAME_RULE, is_key_name
from objstore.model.limits import KIB

__all__ = ["is_header_value", "kms_problems", "parse_secret_keys", "read_secret_keys"]

_FILE_BYTES_MAX: Final = 64 * KIB
_HEX_KEY: Final = re.compile(r"[0-9A-Fa-f]{64}")
_BASE64_KEY: Final = re.compile(r"[A-Za-z0-9+/_-]{43}=?")
_GENERATE: Final = "`openssl rand -base64 32` generates one"
_PATH: Final = re.compile(r"/?[\w-][\w.-]*(?:/[\w-][\w.-]*)*/?", re.ASCII)
_HEADER_VALUE: Final = re.compile(r"[!-~]+")


def parse_secret_keys(text: str) -> list[bytes]:
    """Return the 256-bit keys in lines of the form `[NAME:]KEY`. Raises `ValueError`, which never shows a key."""
    keys = []
    for number, line in enumerate(map(plain, text.splitlines()), 1):
        if not line or line.startswith("#"):
            continue
        digits = plain(unquoted(line).rpartition(":")[2])
        if _HEX_KEY.fullmatch(digits):
            keys.append(bytes.fromhex(digits))
        elif _BASE64_KEY.fullmatch(digits):
            standard = digits.replace("-", "+").replace("_", "/")
            keys.append(base64.b64decode(standard.rstrip("=") + "="))
        else:
            raise ValueError(f"line {number} is not a 32-byte key in base64 or hex; {_GENERATE}")
    if not keys:
        raise ValueError(f"it contains no key; {_GENERATE}")
    return keys


def read_secret_keys(kms: KmsSettings) -> list[bytes]:
    """Return the configured secret keys, with the one for new data first; blocks. Raises `ValueError`."""
    file = kms.kms_secret_key_file
    try:
        if file is not None:
            return parse_secret_keys(decode(_read(file)))
        return parse_secret_keys(kms.kms_secret_key.reveal()) if kms.kms_secret_key else []
    except ValueError as error:
        source = "kms_secret_key" if file is None else f"kms_secret_key_file: {file}"
        raise ValueError(f"{source}: {error}") from error


def is_header_value(text: str) -> bool:
    return _HEADER_VALUE.fullmatch(text) is not None


def kms_problems(settings: Settings) -> Iterator[str]:
    """Yield the errors in the KMS settings. This does not contact Vault."""
    kms = settings.kms
    for name in (kms.kms_default_key, *kms.kms_keys):
        if not is_key_name(name):
            setting = "kms_keys" if name in kms.kms_keys else "kms_default_key"
            yield f"{setting}: {name!r} is not a key name: {KEY_NAME_RULE}"
    if kms.kms_secret_key and kms.kms_secret_key_file is not None:
        yield "kms_secret_key and kms_secret_key_file are both set: remove one"
    try:
        read_secret_keys(kms)
    except ValueError as error:
        yield str(error)
    if kms.vault_address:
        yield from _vault_location(kms)
        yield from _vault_credentials(kms)
    elif kms.vault_token or kms.vault_token_file or kms.vault_role_id:
        yield "vault_address: it must be set together with Vault's credentials"


def _read(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            content = stream.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"it cannot be read: {error.strerror}") from error
    if len(content) > _FILE_BYTES_MAX:
        raise ValueError("it is too large for a key file")
    return content


def _vault_location(kms: KmsSettings) -> Iterator[str]:
    if not _is_origin(kms.vault_address):
        yield "vault_address: it is not http(s)://HOST[:PORT], without credentials or a path"
    for name, path in (
        ("vault_mount", kms.vault_mount),
        ("vault_approle_mount", kms.vault_approle_mount),
        ("vault_namespace", kms.vault_namespace or "none"),
    ):
        if not _PATH.fullmatch(path):
            yield f"{name}: {path!r} is not a path of letters, digits, `.`, `_` and `-`"
    if kms.vault_ca_file is not None:
        try:
            ssl.create_default_context(cafile=kms.vault_ca_file)
        except OSError as error:
            yield f"vault_ca_file: {kms.vault_ca_file} is not a readable PEM certificate: {error.strerror}"


def _is_origin(address: str) -> bool:
    try:
        url = urlsplit(address)
        has_port = url.port != 0
    except ValueError:
        return False
    has_extras = url.path.strip("/") or url.query or url.fragment or "@" in url.netloc
    is_http = url.scheme in {"http", "https"} and bool(url.hostname) and has_port
    return is_http and not has_extras and is_header_value(address)


def _vault_credentials(kms: KmsSettings) -> Iterator[str]:
    if sum(map(bool, (kms.vault_token, kms.vault_token_file, kms.vault_role_id))) != 1:
        yield "vault_address: set exactly one of vault_token, vault_token_file and vault_role_id"
    if bool(kms.vault_role_id) != bool(kms.vault_secret_id):
        yield "vault_role_id and vault_secret_id must be set together"
    if kms.vault_token and not is_header_value(kms.vault_token.reveal()):
        yield "vault_token: a token consists of printable ASCII characters, without spaces"
    if kms.vault_token_file is not None:
        try:
            first_line(str(kms.vault_token_file))
        except ValueError as error:
            yield f"vault_token_file: {error}"
