"""An environment without this machine's proxy and AWS settings."""

from __future__ import annotations

import os

import pytest


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
def environ(monkeypatch, tmp_path):
    """Return a function that sets variables."""

    def update(**variables):
        for name, value in variables.items():
            monkeypatch.setenv(name, str(value))

    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    update(
        AWS_CONFIG_FILE=tmp_path / "config",
        AWS_SHARED_CREDENTIALS_FILE=tmp_path / "credentials",
        BOTO_CONFIG=tmp_path / "boto",
        AWS_EC2_METADATA_DISABLED="true",
    )
    return update
