"""Transactions on a catalog file that holds replicas, with as few SQLite calls as possible.

Calls are costly because each one releases the GIL, and reacquiring it from a busy event loop takes longer than most statements.
So a single statement runs without `BEGIN` and `COMMIT`. Other transactions use a deferred `BEGIN`, so the file locks are taken by
the first statement that needs them. Deferring is safe because the file has no other writer.
"""

from __future__ import annotations

from pathlib import Path

import apsw

from objstore.operating_system import machine

__all__ = ["Transaction"]


class Transaction:
    """The current write transaction of a connection."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._connection = connection
        self._is_synced = True
        self._may_skip_syncs = not machine.reports_errors_at_sync(Path(connection.filename).parent)
        """An unsynced commit must not be lost to a quota (`objstore.sqlite.full_errors`)."""

    def begin(self, *, is_synced: bool, is_one_statement: bool = False) -> None:
        """Begin a transaction. With `is_one_statement`, skip `BEGIN`, so that SQLite commits the next statement by itself.

        If `is_synced` is False, the commit may skip fsync, and the transaction becomes durable with the next synced commit.
        """
        if is_synced is not self._is_synced and self._may_skip_syncs:
            level = "FULL" if is_synced else "NORMAL"
            # This pragma takes effect when it is compiled, so a cached statement would do nothing.
            self._connection.execute(f"PRAGMA synchronous={level}", can_cache=False)
            self._is_synced = is_synced
        if not is_one_statement:
            self._connection.execute("BEGIN")

    def commit(self) -> None:
        """Commit the open transaction. Does nothing if it was a single statement, which SQLite has already committed."""
        if self._connection.in_transaction:
            self._connection.execute("COMMIT")

    def roll_back(self) -> None:
        """Roll back the open transaction, if there is one."""
        if self._connection.in_transaction:
            self._connection.execute("ROLLBACK")
