"""Access to files that a running server may remove or replace."""

from __future__ import annotations

from pathlib import Path

__all__ = ["read_if_present"]


def read_if_present(path: Path) -> bytes | None:
    """Return the contents of a file, or None. A separate `exists()` check would race with the server."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
