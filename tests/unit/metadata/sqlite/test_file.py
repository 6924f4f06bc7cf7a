"""The catalog file: its schema, format checks, and startup without SQLAlchemy."""

from __future__ import annotations

import hashlib
import subprocess
import sys
from pathlib import Path

import apsw
import pytest

from objstore.metadata.sqlite import file as catalog_file
from objstore.metadata.sqlite.file import FORMAT_VERSION, open_catalog_reader, open_catalog_writer
from objstore.metadata.sqlite.schema import generated_files
from objstore.model.errors import UnknownFormat

SCHEMA_SHA256 = "e427d3aa0d18b369f8841cb65371ab83a35ec6a83393d6bd9775c36820b4eb1c"
"""Digest of the schema of format 1, which must not change."""
SCHEMA_FILE = Path(catalog_file.__file__).with_name("catalog-1.sql")


def test_format_1_schema_is_unchanged():
    """A changed table needs a new format number, or existing files would fail at the first statement."""
    assert hashlib.sha256(SCHEMA_FILE.read_bytes()).hexdigest() == SCHEMA_SHA256


def test_generated_files_match_the_schema():
    """`python -m objstore.metadata.sqlite.schema` regenerates them."""
    generated = generated_files()
    assert SCHEMA_FILE in generated
    assert {path: path.read_text(encoding="utf-8") for path in generated} == generated


def test_startup_does_not_import_sqlalchemy(tmp_path):
    """The import would take a quarter of the startup time budget."""
    path = tmp_path / "catalog.sqlite"
    program = (
        "import sys; from pathlib import Path;"
        "from objstore.metadata.catalog_files import CatalogStore;"
        "CatalogStore(Path(sys.argv[1]), on_fatal=print);"
        "sys.exit('sqlalchemy' in sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", program, str(path)], check=False)
    assert done.returncode == 0


def test_catalog_in_newer_format_is_rejected(tmp_path):
    """An older release must not write to a format that it does not know."""
    path = tmp_path / "catalog.sqlite"
    open_catalog_writer(path).close()
    connection = apsw.Connection(str(path))
    connection.execute(f"PRAGMA user_version={FORMAT_VERSION + 1}")
    connection.close()
    with pytest.raises(UnknownFormat):
        open_catalog_writer(path)
    with pytest.raises(UnknownFormat):
        open_catalog_reader(path)


def test_catalog_that_is_being_created_is_not_blamed_on_another_version(tmp_path):
    path = tmp_path / "catalog.sqlite"
    path.touch()
    with pytest.raises(UnknownFormat, match="has no tables yet"):
        open_catalog_reader(path)
