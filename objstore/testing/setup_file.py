"""A production setup file as a test server applies it: with test secrets, and without the rules that send data elsewhere."""

from __future__ import annotations

import dataclasses
import hashlib
import json
import re
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from objstore.config.settings import Settings
from objstore.model.key_ids import key_name
from objstore.setup.file import Setup, SetupError, load_setup
from objstore.setup.schema import SecretSource

__all__ = ["load_test_setup", "with_master_keys"]

_UNREAD: Final = SecretSource(env="UNREAD")


def load_test_setup(path: Path | str) -> Setup:
    """No secret is read. Keys without `secret_key` get one too, because the store is new. Raises `ValueError`."""
    try:
        file = load_setup(path, lambda _: "unread-secret").file
    except SetupError as error:
        raise ValueError(f"invalid setup file {path}:\n{error}") from None
    for name, bucket in file.buckets.items():
        file.buckets[name] = replace(bucket, notification=None, replication=None)
    for name, user in file.users.items():
        first = user.secret_key if user.access_key == "" else _UNREAD
        second = replace(user.second_key, secret_key=_UNREAD) if user.second_key else None
        file.users[name] = replace(user, secret_key=first, second_key=second)
    for name, account in file.service_accounts.items():
        file.service_accounts[name] = replace(account, secret_key=_UNREAD)
    keys = [key.access_key for _, _, key in file.key_pairs()]
    return Setup(
        file, {key: f"test-{hashlib.sha256(key.encode()).hexdigest()[:20]}" for key in keys}
    )


def with_master_keys(settings: Settings, setup: Setup) -> Settings:
    """Declare the master keys that the buckets name, so that the server creates them at their first use."""
    documents = json.dumps([bucket.encryption for bucket in setup.file.buckets.values()])
    names = filter(None, map(key_name, re.findall(r'"KMSMasterKeyID": "([^"]+)"', documents)))
    kms = dataclasses.replace(
        settings.kms, kms_keys=(*settings.kms.kms_keys, *dict.fromkeys(names))
    )
    return dataclasses.replace(settings, kms=kms)
