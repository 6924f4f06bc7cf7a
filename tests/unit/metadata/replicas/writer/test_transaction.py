"""Transactions on a replica file."""

from __future__ import annotations

from contextlib import closing

import apsw
import pytest

from objstore.metadata.replicas.writer.transaction import Transaction
from objstore.metadata.sqlite.file import open_catalog_writer

ADD = "INSERT INTO inline VALUES (?, x'', x'')"


@pytest.mark.parametrize("is_one_statement", [False, True])
def test_commit_persists_and_rollback_discards_changes(tmp_path, is_one_statement):
    """A failed round is retried, so it must leave nothing behind. A single statement needs no COMMIT."""
    path = tmp_path / "catalog.sqlite"
    with (
        closing(open_catalog_writer(path)) as connection,
        closing(apsw.Connection(str(path))) as reader,
    ):
        transaction = Transaction(connection)
        transaction.begin(is_synced=True, is_one_statement=is_one_statement)
        connection.execute(ADD, (1,))
        transaction.commit()
        transaction.begin(is_synced=True)
        connection.execute(ADD, (2,))
        transaction.roll_back()
        transaction.roll_back()
        assert reader.execute("SELECT id FROM inline").fetchall() == [(1,)]
