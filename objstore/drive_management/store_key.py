"""Finds the correct copy of the store key, which encrypts the secrets of access keys, and repairs the other copies from it.

Each data directory has a copy in the file `store-key`. The control store holds the key's fingerprint. If no copy matches the
fingerprint, as in a store from an earlier release, the correct copy is the one that decrypts the secrets. A new key is generated
only if nothing is encrypted, or if the operator has declared the old one lost. A replaced key file is moved to the data
directory's quarantine folder.

See `docs/formats/store-key.md`.
"""

from __future__ import annotations

import asyncio
import hmac
import os
import secrets
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw
import structlog
from msgspec.structs import replace

from objstore.cluster.control.keys import FINGERPRINT_KEY, IAM
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import ControlStore, Item
from objstore.config.root_keys import STORE_KEY_FILE
from objstore.config.settings import Secret
from objstore.config.text import decode, plain
from objstore.iam.state.records import (
    ACCOUNTS,
    ENTITIES,
    SERVICE_ACCOUNTS,
    SHARES,
    AccessKey,
    Kind,
    kind_of,
)
from objstore.iam.state.sealing import KEY_BYTES, Sealer
from objstore.model.errors import Corrupt, CorruptRecord, DriveUnavailable, StorageFull, Unavailable
from objstore.model.startup import StartupError
from objstore.model.versioned import RecordCodec
from objstore.operating_system.hung_directories import attempt
from objstore.storage.atomic_files import create_file
from objstore.storage.layout import quarantine_files

__all__ = [
    "FINGERPRINT_KEY",
    "RESET_FILE",
    "KeyReport",
    "adopt_store_key",
    "find_store_key",
    "inspect_store_key",
    "is_reset_requested",
    "open_store_key",
    "read_store_keys",
]

RESET_FILE: Final = f"{STORE_KEY_FILE}.reset"
"""Name of the file that an operator creates in a data directory to let the next startup replace a lost encryption key."""

_MISSING: Final = "is missing"
_CODECS: Final[dict[Kind | None, RecordCodec[Any]]] = {
    Kind.USER: ENTITIES,
    Kind.ACCOUNT: ACCOUNTS,
    Kind.SHARE: SHARES,
    Kind.SERVICE_ACCOUNT: SERVICE_ACCOUNTS,
}

_log = structlog.get_logger("objstore.keys")


class _Copy(NamedTuple):
    """One data directory's copy of the store key, which encrypts the secrets of access keys."""

    path: Path
    key: bytes | None
    problem: str = "does not hold the key of this store"
    """The error text to report if this key file turns out to be missing, damaged or different from the correct key."""
    is_unreadable: bool = False

    def __repr__(self) -> str:
        return f"{self.path} {self.problem}"


class KeyReport(NamedTuple):
    """The result of checking the files that hold copies of the store key, which encrypts the secrets of access keys."""

    problems: list[str]
    is_lost: bool = False
    intact: Path | None = None
    """A file that has the correct key."""


async def open_store_key(control: ControlStore, directories: Sequence[Path]) -> Secret:
    """Load the key that encrypts S3 secret keys, repair its copies on disk and record its fingerprint. Raises `StartupError`."""
    key = await find_store_key(control, directories)
    if not await adopt_store_key(control, directories, key):
        raise StartupError(
            f"the store key cannot be written to {directories[0] / STORE_KEY_FILE}",
            next_step="free some space on its drive, or fix the error that is logged as `store_key_not_written`",
        )
    fingerprint = _fingerprint(bytes.fromhex(key.reveal()))
    recorded = await control.get(FINGERPRINT_KEY)
    if recorded is None or recorded.value != fingerprint:
        with suppress(StorageFull):  # a full store has to start, so that objects can be deleted
            await control.put(FINGERPRINT_KEY, fingerprint)
    return key


async def find_store_key(control: ControlStore, directories: Sequence[Path]) -> Secret:
    """Find the store key, which encrypts S3 secret keys, or generate a new one if that is safe. Writes no key file.

    If no correct copy is found, a new key is safe only if nothing is encrypted and no key file is unreadable. Otherwise this
    raises `StartupError`, unless the operator has created `RESET_FILE`: then it deactivates all access keys and generates a new
    key.
    """
    copies = await asyncio.to_thread(_read_copies, directories)
    recorded = await control.get(FINGERPRINT_KEY)
    key = _by_fingerprint(copies, recorded)
    if key is not None:
        return Secret(key.hex())
    sealed = _access_keys(await control.list(IAM))
    if sealed or recorded is None:
        key = _by_secrets(copies, sealed)
    if key is not None:
        if sealed and (lost := [one.access_key for one in sealed if _open(one, copies) is None]):
            _log.error("access_keys_unusable", access_keys=lost, next_step="replace these keys")
        return Secret(key.hex())
    if sealed or any(copy.is_unreadable for copy in copies):
        if not is_reset_requested(directories):
            raise _lost(copies, len(sealed))
        await _change_access_keys(control, lambda one: replace(one, is_active=False))
        _log.warning("store_key_reset", deactivated=[one.access_key for one in sealed])
    elif recorded is not None:
        _log.warning("store_key_replaced", cause="no intact copy is left, and nothing is sealed")
    return Secret(secrets.token_hex(KEY_BYTES))


async def adopt_store_key(control: ControlStore, directories: Sequence[Path], key: Secret) -> bool:
    """Write the store key, which encrypts access key secrets, to each directory that lacks a correct copy.

    Before a file with a different key is replaced, the secrets that it decrypts are re-encrypted with `key`. Such secrets exist
    because earlier releases used the first key file that they found.

    Return whether any directory has the key afterwards. Raises `StartupError`.
    """
    correct = bytes.fromhex(key.reveal())
    copies = await asyncio.to_thread(_read_copies, directories)
    bad = [copy for copy in copies if copy.key != correct]
    if others := [copy for copy in bad if copy.key is not None]:
        sealer = Sealer(correct, os.urandom)

        def reseal(one: AccessKey) -> AccessKey:
            secret = _open(one, others)
            return (
                one if secret is None else replace(one, secret=sealer.seal(secret, one.access_key))
            )

        await _change_access_keys(control, reseal)
    repaired = [await asyncio.to_thread(_repair, copy, correct) for copy in bad]
    for directory in directories:
        with suppress(OSError):
            await asyncio.to_thread(attempt, directory, (directory / RESET_FILE).unlink)
    return len(bad) < len(copies) or any(repaired)


def is_reset_requested(directories: Iterable[Path]) -> bool:
    return any(os.path.lexists(directory / RESET_FILE) for directory in directories)


def inspect_store_key(control_file: Path, directories: Sequence[Path]) -> KeyReport:
    """Check the key file in each data directory, and return the problems that startup would find. Changes nothing; may block."""
    try:
        with closing(ControlReader(control_file)) as reader:
            recorded = reader.get(FINGERPRINT_KEY)
            sealed = _access_keys(reader.list(IAM, after="", limit=0))
    except (Corrupt, apsw.Error) as error:
        return KeyReport([f"the store key cannot be verified: {control_file}: {error}"])
    copies = _read_copies(directories)
    key = _by_fingerprint(copies, recorded)
    if key is None and (sealed or recorded is None):
        key = _by_secrets(copies, sealed)
    if key is None and sealed:
        return KeyReport(list(_lost(copies, len(sealed)).causes), is_lost=True)
    # Earlier versions kept no copy in some directories.
    bad = [
        c for c in copies if (key is None or c.key != key) and (recorded or c.problem != _MISSING)
    ]
    intact = next((copy.path for copy in copies if key is not None and copy.key == key), None)
    return KeyReport([f"{copy!r}; the next start replaces it" for copy in bad], intact=intact)


def read_store_keys(directories: Iterable[Path]) -> list[Secret]:
    """Return the keys in the files of these directories, whether they are correct or not. May block."""
    return [Secret(copy.key.hex()) for copy in _read_copies(directories) if copy.key is not None]


# --- choosing a copy


def _read_copies(directories: Iterable[Path]) -> list[_Copy]:
    return [_read_copy(directory / STORE_KEY_FILE) for directory in directories]


def _read_copy(path: Path) -> _Copy:
    try:
        return _Copy(path, bytes.fromhex(plain(decode(path.read_bytes()))))
    except FileNotFoundError:
        return _Copy(path, None, _MISSING)
    except OSError as error:
        return _Copy(path, None, f"cannot be read: {error.strerror}", is_unreadable=True)
    except ValueError:
        return _Copy(path, None, f"is damaged: it must hold {2 * KEY_BYTES} hexadecimal digits")


def _fingerprint(key: bytes) -> bytes:
    return hmac.digest(key, b"objstore secrets: fingerprint", "sha256").hex().encode("ascii")


def _by_fingerprint(copies: Iterable[_Copy], recorded: Item | None) -> bytes | None:
    keys = (copy.key for copy in copies if copy.key is not None)
    return next((key for key in keys if recorded and _fingerprint(key) == recorded.value), None)


def _by_secrets(copies: Sequence[_Copy], sealed: Sequence[AccessKey]) -> bytes | None:
    """Choose the store key, which encrypts the secrets of the access keys in `sealed`, among the keys in `copies`.

    Keys are ranked by full length, then by the number of secrets that they decrypt, then by their number of copies. The first
    wins a tie. A truncated key, which earlier releases accepted, qualifies only if it decrypts a secret.

    Return None if no key qualifies, or if `sealed` is not empty and no key decrypts any of its secrets.
    """
    counts = Counter(copy.key for copy in copies if copy.key is not None)
    opened = {key: sum(_open_with(key, one) is not None for one in sealed) for key in counts}
    if sealed and not any(opened.values()):
        return None
    usable = [key for key in counts if len(key) == KEY_BYTES or opened[key]]
    return max(usable, key=lambda k: (len(k) == KEY_BYTES, opened[k], counts[k]), default=None)


def _lost(copies: Sequence[_Copy], sealed_count: int) -> StartupError:
    folder = copies[0].path.parent if copies else Path("DIR")
    return StartupError(
        f"no intact copy of the store key was found (access keys and share links sealed with it: {sealed_count})",
        *map(repr, copies),
        next_step=f"copy the file {STORE_KEY_FILE} from a backup, or another directory or node of this store, into {folder}. "
        f"If it is permanently lost, create the empty file {folder / RESET_FILE} and start again: objects, users and policies "
        "stay, but these access keys are deactivated and must be replaced, and share links and sessions end",
    )


def _repair(copy: _Copy, key: bytes) -> bool:
    try:
        if copy.problem != _MISSING:
            quarantine_files(copy.path.parent, [STORE_KEY_FILE], mark=secrets.token_hex(4))
        create_file(copy.path, f"{key.hex()}\n".encode("ascii"))
    except (DriveUnavailable, OSError) as error:
        _log.error("store_key_not_written", file=str(copy.path), cause=str(error))
        return False
    if copy.problem != _MISSING:
        _log.warning("store_key_repaired", file=str(copy.path), cause=f"it {copy.problem}")
    return True


# --- sealed secrets


def _records(items: Iterable[Item]) -> Iterator[tuple[Item, RecordCodec[Any], Any]]:
    for item in items:
        if codec := _CODECS.get(kind_of(item.key)[1]):
            with suppress(Corrupt):  # skip corrupt records
                yield item, codec, codec.decode(item.value)


def _access_keys(items: Iterable[Item]) -> list[AccessKey]:
    return [one for _, _, record in _records(items) for one in record.keys]


def _open(one: AccessKey, copies: Iterable[_Copy]) -> str | None:
    keys = {copy.key for copy in copies if copy.key is not None}
    return next(filter(None, (_open_with(key, one) for key in keys)), None)


def _open_with(key: bytes, one: AccessKey) -> str | None:
    try:
        return Sealer(key, os.urandom).open(one.secret, one.access_key)
    except CorruptRecord:
        return None


async def _change_access_keys(
    control: ControlStore, change: Callable[[AccessKey], AccessKey]
) -> None:
    """Apply `change` to every access key in the control store. `change` must be idempotent, because conflicts are retried."""
    try:
        pending = list(await control.list(IAM))
        while pending:
            for item, codec, record in _records([pending.pop()]):
                keys = tuple(map(change, record.keys))
                if keys == record.keys:
                    continue
                value = codec.encode(replace(record, keys=keys))
                if await control.put(item.key, value, expected_revision=item.revision) is None:
                    pending += filter(None, [await control.get(item.key)])
    except Unavailable as error:
        raise StartupError(
            f"access keys cannot be updated to match the file {STORE_KEY_FILE}: {error}",
            next_step="free some space on the drives or bring the missing ones online, and start again",
        ) from error
