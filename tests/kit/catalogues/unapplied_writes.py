"""Stores whose replicas have logged writes that none of them has applied, as in a database copy made during a commit."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import apsw

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.testing import S3Server

__all__ = ["left_unapplied"]

_ADD_LOG = """
ATTACH ? AS later;
INSERT OR IGNORE INTO replica_log SELECT * FROM later.replica_log;
UPDATE replicas SET (epoch, leader) =
    (SELECT epoch, leader FROM later.replicas l WHERE l.partition = replicas.partition);
"""


@contextmanager
def left_unapplied(server: S3Server, logged_in: Sequence[Path] | None = None) -> Iterator[Any]:
    """Yield an S3 client; afterwards the server is stopped, and what the client wrote is in the logs only.

    The catalogs are put back to their state before the block. Those in `logged_in` (default: all) get the new log entries.
    """
    server.stop()
    for directory in server.directories:
        with (
            closing(apsw.Connection(str(directory / CATALOG_FILE_NAME))) as source,
            closing(apsw.Connection(str(_earlier(directory)))) as target,
            target.backup("main", source, "main") as backup,
        ):
            backup.step()
    server.start()
    yield server.client()
    server.stop()
    for directory in server.directories:
        if logged_in is None or directory in logged_in:
            with closing(apsw.Connection(str(_earlier(directory)))) as connection:
                connection.execute(_ADD_LOG, (str(directory / CATALOG_FILE_NAME),))
        for suffix in ("-wal", "-shm"):
            (directory / f"{CATALOG_FILE_NAME}{suffix}").unlink(missing_ok=True)
        _earlier(directory).replace(directory / CATALOG_FILE_NAME)


def _earlier(directory: Path) -> Path:
    return directory.with_name(f"{directory.name}.earlier.sqlite")
