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
    """No secret is read. Each key gets a test secret, also one without `secret_key`. Raises `ValueError`."""
    try:
        file = load_setup(path, lambda _: "unread-secret").file
    except SetupError as error:
        raise ValueError(f"invalid setup file {path}:\n{error}") from None
    keys = (key.access_key for _, _, key in file.key_pairs())
    return SetupForTests(file, {key: made_up_secret(key) for key in keys})


def describe(path: str) -> dict[str, Any]:
    """Return the encoded `setup` and the `credentials` by user, or an `error`."""
    try:
        setup = load_test_setup(path)
    except ValueError as error:
        return {"error": str(error)}
    return {"setup": setup.encode(), "credentials": setup.credentials()}


def read_described(path: Path) -> Setup:
    return decode_setup(path.read_text(encoding="ascii"))


def for_tests(settings: Settings, setup: Setup) -> tuple[Settings, Setup]:
    """Return the settings and the setup with which a test server opens its node."""
    return with_master_keys(settings, setup), SetupForTests(setup.file, setup.secrets)


def with_master_keys(settings: Settings, setup: Setup) -> Settings:
    """Declare the master keys that the file names, so that the server creates them at their first use."""
    from objstore.setup.adaptation_for_tests import master_keys  # noqa: PLC0415 - slow, and `describe` does not need it

    keys = dict.fromkeys((*settings.kms.kms_keys, *master_keys(setup.file)))
    kms = dataclasses.replace(settings.kms, kms_keys=tuple(keys))
    return dataclasses.replace(settings, kms=kms)


if __name__ == "__main__":
    sys.stdout.write(json.dumps(describe(sys.argv[1])))
