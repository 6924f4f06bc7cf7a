"""Runs the import command in the test's process."""

from __future__ import annotations

import json
import uuid
from typing import NamedTuple

import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.importer import iam_admin
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.clients.importing import import_environment
from tests.kit.clients.minio_admin import cheap_key

WITHOUT_ARGON2 = """
from objstore.api.minio import app
from tests.kit.clients.minio_admin import cheap_key

app.derive_key = cheap_key
"""


class Outcome(NamedTuple):
    code: int
    output: str
    failures: dict[str, str]
    """Reasons by key."""
    summary: dict
    differences: dict[str, list[str]]


@pytest.fixture
def target():
    """The name of a bucket that does not exist yet."""
    return f"copy-{uuid.uuid4().hex[:12]}"


@pytest.fixture
def iam_server(monkeypatch, tmp_path_factory):
    """Return a factory of destinations for identities. Both sides omit Argon2, which takes 0.1 seconds for each request."""
    folder = tmp_path_factory.mktemp("site")
    (folder / "sitecustomize.py").write_text(WITHOUT_ARGON2)
    monkeypatch.setattr(iam_admin, "derive_key", cheap_key)
    return lambda **variables: TinyServer(environment=variables | {"PYTHONPATH": str(folder)})


@pytest.fixture
def run_import(server, target, tmp_path):
    def run(source, *options, to=None, **variables):
        report = tmp_path / "report.jsonl"
        report.unlink(missing_ok=True)
        to = to or f"{server.endpoint_url}/{target}"
        arguments = ["import", source, "--to", to, "--report", report, "--retries", 1, *options]
        result = CliRunner().invoke(
            cli,
            list(map(str, arguments)),
            env=import_environment(server, server, tmp_path / "state") | variables,
            standalone_mode=False,
        )
        if getattr(result.exception, "exit_code", None):
            return Outcome(result.exception.exit_code, str(result.exception), {}, {}, {})
        if result.exception:
            raise result.exception
        rows = (
            [json.loads(line) for line in report.read_text().splitlines()]
            if report.exists()
            else [{}]
        )
        failures = {row["key"]: row["reason"] for row in rows if row.get("type") == "failure"}
        differences = {row["key"]: row["differences"] for row in rows[:-1] if "differences" in row}
        return Outcome(result.return_value, result.output, failures, rows[-1], differences)

    return run
