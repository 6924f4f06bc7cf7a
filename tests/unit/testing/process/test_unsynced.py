"""A process that syncs nothing."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import os, sys
from objstore.testing.process.unsynced import is_unsynced, stop_syncing
assert not is_unsynced()
stop_syncing()
assert is_unsynced()
os.fsync(99_999)
import apsw
connection = apsw.Connection(sys.argv[1])
connection.execute("PRAGMA journal_mode=WAL")
connection.execute("PRAGMA synchronous=FULL")
assert connection.pragma("synchronous") == 0
assert connection.pragma("journal_mode") == "wal"
"""


def test_whoever_wants_a_sync_is_overheard(tmp_path):
    """The catalogue switches syncs on and off as it goes: one statement that gets through would make tests slow again."""
    subprocess.run([sys.executable, "-c", PROGRAM, str(tmp_path / "a.sqlite")], check=True)
