"""A production setup file as the test kit and the throwaway server load it.

`objstore.setup.adaptation_for_tests` fits it to their store.

Run as a program, it prints `describe` of the file in its argument, for a kit that cannot import the server.
"""

from __future__ import annotations

import dataclasses
import json
import sys
from pathlib import Path
from typing import Any

from objstore.config.settings import Settings
from objstore.setup.file import (
    Setup,
    SetupError,
    SetupForTests,
    decode_setup,
    load_setup,
    made_up_secret,
)

__all__ = ["describe", "for_tests", "load_test_setup", "read_described", "with_master_keys"]


def load_test_setup(path: Path | str) -> Setup:
    """Load a setup file for a test server. Raises `ValueError` if it is invalid.

    The file's secrets are not read. Each key gets a made-up secret instead, even one that declares no `secret_key`.
    """
    try:
        file = load_setup(path, lambda _: "unread-secret").file
    except SetupError as error:
        raise ValueError(f"invalid setup file {path}:\n{error}") from None
    access_keys = [key.access_key for _section, _holder, key in file.key_pairs()]
    secrets = {access_key: made_up_secret(access_key) for access_key in access_keys}
    return SetupForTests(file, secrets)


def describe(path: str) -> dict[str, Any]:
    """Load a setup file, and return a JSON object with the encoded `setup` and the `credentials` by user, or with an `error`."""
    try:
        setup = load_test_setup(path)
    except ValueError as error:
        return {"error": str(error)}
    return {"setup": setup.encode(), "credentials": setup.credentials()}


def read_described(path: Path) -> Setup:
    """Decode the file in which the kit has stored the encoded `setup` from `describe`."""
    return decode_setup(path.read_text(encoding="ascii"))


def for_tests(settings: Settings, setup: Setup) -> tuple[Settings, Setup]:
    """Return the settings and the setup with which a test server opens its node.

    The settings get the file's master keys. The setup is marked so that a run adapts it to a store that starts empty.
    """
    return with_master_keys(settings, setup), SetupForTests(setup.file, setup.secrets)


def with_master_keys(settings: Settings, setup: Setup) -> Settings:
    """Return the settings with the setup file's master keys added, so that the server creates each at its first use."""
    from objstore.setup.adaptation_for_tests import master_keys  # noqa: PLC0415 - slow, and `describe` does not need it

    key_names = (*settings.kms.kms_keys, *master_keys(setup.file))
    unique_names = tuple(dict.fromkeys(key_names))
    kms = dataclasses.replace(settings.kms, kms_keys=unique_names)
    return dataclasses.replace(settings, kms=kms)


if __name__ == "__main__":
    sys.stdout.write(json.dumps(describe(sys.argv[1])))
