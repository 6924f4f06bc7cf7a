"""A production setup file as the test kit and the throwaway server load it. `objstore.setup.stand_ins` fits it to their store.

Run as a program, it prints `describe` of the file in its argument, for a kit that cannot import the server.
"""

from __future__ import annotations

import dataclasses
import json
import sys
from pathlib import Path
from typing import Any

from objstore.config.settings import Settings
from objstore.setup.file import Setup, SetupError, SetupForTests, decode_setup, load_setup
from objstore.setup.stand_ins import made_up_secret, master_keys

__all__ = ["describe", "for_tests", "read_described"]


def describe(path: str) -> dict[str, Any]:
    """Return the encoded `setup` and the `credentials` by user, or an `error`. No secret is read: each key gets a test secret."""
    try:
        file = load_setup(path, lambda _: "unread-secret").file
    except SetupError as error:
        return {"error": f"invalid setup file {path}:\n{error}"}
    secrets, credentials = {}, dict[str, tuple[str, str]]()
    for _, name, key in file.key_pairs():
        secrets[key.access_key] = secret = made_up_secret(key.access_key)
        credentials.setdefault(name, (key.access_key, secret))
    return {"setup": Setup(file, secrets).encode(), "credentials": credentials}


def read_described(path: Path) -> Setup:
    return decode_setup(path.read_text(encoding="ascii"))


def for_tests(settings: Settings, setup: Setup) -> tuple[Settings, Setup]:
    """Return what a test server opens its node with. It creates the file's master keys at their first use."""
    keys = dict.fromkeys((*settings.kms.kms_keys, *master_keys(setup.file)))
    kms = dataclasses.replace(settings.kms, kms_keys=tuple(keys))
    return dataclasses.replace(settings, kms=kms), SetupForTests(setup.file, setup.secrets)


if __name__ == "__main__":
    sys.stdout.write(json.dumps(describe(sys.argv[1])))
