"""Commands as somebody types them, beside a server or on a store without one."""

from __future__ import annotations

import uuid

import pytest
from click.testing import CliRunner

from objstore.cli.admin import client as store
from objstore.cli.main import cli


@pytest.fixture
def name():
    """A name that no other test uses."""
    return f"cli-{uuid.uuid4().hex[:10]}"


@pytest.fixture
def command(monkeypatch, http_server, tmp_path, closed_address):
    """Run a command; with `data` on a store without a server, else beside the running one."""

    def run(line, *words, data=None, stdin=None):
        if data is None:
            monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", http_server.access_key)
            monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", http_server.secret_key)
            where = ["--url", http_server.endpoint_url]
        else:
            monkeypatch.setenv("OBJSTORE_ADDRESS", closed_address)
            where = ["--data", str(data)]
        monkeypatch.chdir(tmp_path)
        monkeypatch.setattr(
            store, "configure_logs", lambda _settings: None
        )  # it lasts for the process
        return CliRunner().invoke(
            cli, [*line.split(), *words, *where], input=stdin, standalone_mode=False
        )

    return run
