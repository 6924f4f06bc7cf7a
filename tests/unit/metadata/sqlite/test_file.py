"""Creating the file, refusing foreign and newer ones, and starting without SQLAlchemy."""

from __future__ import annotations

import hashlib
import subprocess
import sys
from pathlib import Path

import apsw
import pytest

from objstore.metadata.sqlite import file as catalog_file
from objstore.metadata.sqlite.file import (
    FORMAT_VERSION,
    open_catalog_reader,
    open_catalog_writer,
)
from objstore.metadata.sqlite.schema import generated_files
from objstore.model.errors import UnknownFormat

SCHEMA_SHA256 = "e427d3aa0d18b369f8841cb65371ab83a35ec6a83393d6bd9775c36820b4eb1c"
"""Of the file that has created catalogues since format 1: there is no reason to change it."""
SCHEMA_FILE = Path(catalog_file.__file__).with_name("catalog-1.sql")


def test_the_schema_of_a_format_never_changes():
    """A changed table under an old format number would meet old files at the first statement: it needs a new number."""
    assert hashlib.sha256(SCHEMA_FILE.read_bytes()).hexdigest() == SCHEMA_SHA256


def test_generated_files_match_the_schema():
    """`python -m objstore.metadata.sqlite.schema` regenerates them."""
    generated = generated_files()
    assert SCHEMA_FILE in generated
    assert {path: path.read_text(encoding="utf-8") for path in generated} == generated


def test_a_start_does_not_import_sqlalchemy(tmp_path):
    """Its import takes a quarter of the time that a server may take to start."""
    path = tmp_path / "catalog.sqlite"
    program = (
        "import sys; from pathlib import Path;"
        "from objstore.metadata import CatalogStore;"
        "CatalogStore(Path(sys.argv[1]), on_fatal=print);"
        "sys.exit('sqlalchemy' in sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", program, str(path)], check=False)
    assert done.returncode == 0


def test_a_newer_format_is_refused(tmp_path):
    """An old program must not write into what it does not understand."""
    path = tmp_path / "catalog.sqlite"
    open_catalog_writer(path).close()
    connection = apsw.Connection(str(path))
    connection.execute(f"PRAGMA user_version={FORMAT_VERSION + 1}")
    connection.close()
    with pytest.raises(UnknownFormat):
        open_catalog_writer(path)
    with pytest.raises(UnknownFormat):
        open_catalog_reader(path)
