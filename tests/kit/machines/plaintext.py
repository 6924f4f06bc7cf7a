"""Search of a store's files for bytes that must not be in them."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

__all__ = ["files_with"]


def files_with(directory: Path, *secrets: bytes) -> list[Path]:
    """Return the files below a directory that contain one of the secrets. The store may be running in another process."""
    found = []
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            if path.is_file():
                content = path.read_bytes()
                if any(secret in content for secret in secrets):
                    found.append(path)
    return found
