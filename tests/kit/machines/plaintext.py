"""Search of a store's files for bytes that must not be in them."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

__all__ = ["files_with"]


def files_with(directory: Path, *secrets: bytes) -> list[Path]:
    """Return the files below a directory that contain one of the secrets. The store may be running in another process."""
    found = []
    # Unlike rglob, this skips a folder that the running server has just deleted.
    for path in (Path(folder, name) for folder, _, names in os.walk(directory) for name in names):
        with suppress(FileNotFoundError):
            if path.is_file():
                content = path.read_bytes()
                if any(secret in content for secret in secrets):
                    found.append(path)
    return found
