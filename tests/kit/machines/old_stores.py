"""Sample stores in the first released formats, as written by `tests/samples/write_stores.py`."""

from __future__ import annotations

import tarfile
from functools import cache
from pathlib import Path

__all__ = ["contents_then", "unpack_store"]

SAMPLES = Path(__file__).parents[2] / "samples" / "stores-v1.tar.xz"


@cache
def _files() -> dict[str, bytes]:
    """Return the files of all stores by name; unpacked once."""
    with tarfile.open(SAMPLES) as archive:
        members = ((member.name, archive.extractfile(member)) for member in archive)
        return {name: file.read() for name, file in members if file is not None}


def contents_then(count: int) -> bytes:
    """Return what clients read in the store of so many directories, as JSON."""
    return _files()[f"{count}/contents.json"]


def unpack_store(folder: Path, count: int) -> list[Path]:
    """Put the store of so many directories into a folder, and return them."""
    for name, data in _files().items():
        if name.startswith(f"{count}/"):
            path = folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
    return [folder / str(count) / name for name in "abcdef"[:count]]
