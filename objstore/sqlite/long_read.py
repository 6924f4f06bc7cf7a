"""A limit on reads that cannot be split into short transactions, such as SQLite's integrity check.

A read transaction prevents the writer from reusing the WAL, which therefore grows with every write until the read ends.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import apsw

from objstore.model.limits import MIB
from objstore.sqlite.opening import wal_size_bytes

__all__ = ["LongReadStopped", "long_read"]

WAL_GROWTH_BYTES_MAX: Final = 256 * MIB
_STEPS_PER_POLL: Final = 10_000


class LongReadStopped(Exception):
    """A read was stopped to let the writer truncate the WAL. This says nothing about the content of the file."""


@contextmanager
def long_read(connection: apsw.Connection) -> Iterator[None]:
    """Make the statements in the block raise `LongReadStopped` once the WAL has grown by 256 MiB."""
    limit_bytes = wal_size_bytes(connection) + WAL_GROWTH_BYTES_MAX

    def poll() -> bool:
        if wal_size_bytes(connection) > limit_bytes:
            raise LongReadStopped
        return False

    connection.set_progress_handler(poll, _STEPS_PER_POLL)
    try:
        yield
    finally:
        connection.set_progress_handler(None)
