"""The root key pair: configured by the operator, read from its file, or generated once.

Each directory that holds the catalog has a copy of the file, with mode 0600. It is written durably (temporary file, sync, link,
directory sync), so the pair shown at the first startup stays valid for all later ones. Configured keys take precedence while they
are set; the file is then neither read nor changed.
"""

from __future__ import annotations

import contextlib
import secrets
import string
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from objstore.config.settings import AccessSettings, Secret
from objstore.config.text import decode
from objstore.model.startup import StartupError
from objstore.storage.publish import create_file

__all__ = [
    "ROOT_KEYS_FILE",
    "STORE_KEY_FILE",
    "KeyOrigin",
    "RootKeys",
    "copy_root_keys",
    "find_root_keys",
    "find_root_keys_on",
    "root_key_files",
    "stored_root_keys",
]

ROOT_KEYS_FILE = "root-keys.toml"
"""Name of the file within a data directory."""

STORE_KEY_FILE = "store-key"
"""Name of the file with the key that seals the secrets of users, within each data directory."""

DEV_ACCESS_KEY = "objstore"
DEV_SECRET_KEY = "objstore-dev"  # noqa: S105 - public by design: development mode listens on loopback only

_ACCESS_KEY_LENGTH = 20
_SECRET_KEY_LENGTH = 40
_ACCESS_KEY_LETTERS = string.ascii_uppercase + string.digits
_SECRET_KEY_LETTERS = string.ascii_letters + string.digits
_FILE_TEXT = """\
# The root keys of this store, generated at its first start. They grant full access.
# The settings root_access_key and root_secret_key override this file.
access_key = "{access_key}"
secret_key = "{secret_key}"
"""


_NONE = Secret("")


class KeyOrigin(Enum):
    """Where the root keys of this start came from."""

    GIVEN = "given by the settings"
    STORED = "from the file in the data directories"
    MADE = "made at this start"
    DEVELOPMENT = "the fixed keys of development mode"


@dataclass(frozen=True, slots=True)
class RootKeys:
    """The pair that may do everything, and where it came from."""

    access_key: str
    secret_key: Secret
    origin: KeyOrigin
    file: Path | None = None
    """Where the pair is kept, if it is kept by the store."""
    store_key: Secret = _NONE
    """In hex. It opens the secrets of all users."""


def find_root_keys(access: AccessSettings, directory: Path, *, is_dev: bool) -> RootKeys:
    """Return the root pair; makes and keeps one where none is given or stored.

    `directory` must exist. Raises `StartupError` when the file cannot be read or written.
    """
    if access.root_access_key:
        return RootKeys(access.root_access_key, access.root_secret_key, KeyOrigin.GIVEN)
    if is_dev:
        return RootKeys(DEV_ACCESS_KEY, Secret(DEV_SECRET_KEY), KeyOrigin.DEVELOPMENT)
    file = directory / ROOT_KEYS_FILE
    try:
        return _read(file)
    except FileNotFoundError:
        return _make(file)
    except OSError as error:
        raise StartupError(f"cannot read the root keys in {file}: {error.strerror}") from error


def find_root_keys_on(
    access: AccessSettings, directories: Sequence[Path], *, is_dev: bool
) -> RootKeys:
    """Return the root pair of a node that keeps a copy of the file in each of its directories.

    Copies that are missing are written; a directory that cannot take one does without. Raises `StartupError`.
    """
    holders = [d for d in directories if (d / ROOT_KEYS_FILE).exists()]
    keys = find_root_keys(access, (holders or list(directories))[0], is_dev=is_dev)
    copy_root_keys(keys, directories)
    return keys


def stored_root_keys(access: AccessSettings, directories: Sequence[Path]) -> RootKeys | None:
    """Return the pair that is given or stored, and make none; None where there is none."""
    if access.root_access_key:
        return RootKeys(access.root_access_key, access.root_secret_key, KeyOrigin.GIVEN)
    for directory in directories:
        with contextlib.suppress(OSError):
            return _read(directory / ROOT_KEYS_FILE)
    return None


def root_key_files(keys: RootKeys) -> dict[str, str]:
    """Return the content of the key files of a data directory, by file name."""
    files = {STORE_KEY_FILE: f"{keys.store_key.reveal()}\n"} if keys.store_key else {}
    if keys.file is not None:
        pair = {"access_key": keys.access_key, "secret_key": keys.secret_key.reveal()}
        files[ROOT_KEYS_FILE] = _FILE_TEXT.format(**pair)
    return files


def copy_root_keys(keys: RootKeys, directories: Sequence[Path]) -> None:
    """Write the key files into each directory that lacks them. Write errors are ignored."""
    for directory in directories:
        for name, text in root_key_files(keys).items():
            if not (directory / name).exists():
                with contextlib.suppress(OSError):
                    create_file(directory / name, text.encode())


def _read(file: Path) -> RootKeys:
    try:
        pair = tomllib.loads(decode(file.read_bytes()))
        access_key, secret_key = _value(pair, "access_key"), _value(pair, "secret_key")
    except ValueError as error:
        raise StartupError(
            f"the root keys in {file} cannot be used: {error}",
            next_step="restore the file, or set root_access_key and root_secret_key",
        ) from error
    return RootKeys(access_key, Secret(secret_key), KeyOrigin.STORED, file)


def _value(pair: Mapping[str, object], name: str) -> str:
    if value := str(pair.get(name, "")):
        return value
    raise ValueError(f"{name} is missing or empty")


def _make(file: Path) -> RootKeys:
    access_key = "".join(secrets.choice(_ACCESS_KEY_LETTERS) for _ in range(_ACCESS_KEY_LENGTH))
    secret_key = "".join(secrets.choice(_SECRET_KEY_LETTERS) for _ in range(_SECRET_KEY_LENGTH))
    try:
        create_file(file, _FILE_TEXT.format(access_key=access_key, secret_key=secret_key).encode())
    except FileExistsError:
        return _read(file)  # another process was faster: its pair is the pair
    except OSError as error:
        raise StartupError(f"cannot save the root keys in {file}: {error.strerror}") from error
    return RootKeys(access_key, Secret(secret_key), KeyOrigin.MADE, file)
