"""Detects files that a newer release wrote in a newer format. This release must neither interpret nor change them."""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import apsw
import msgspec

from objstore.cluster.control import writer as control_file
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.metadata.sqlite import file as catalog_file
from objstore.sqlite.opening import forget_cached, open_reader
from objstore.storage.layout import IDENTITY_FORMATS, IDENTITY_NAME, MARK_NAME, NODE_NAME
from objstore.storage.store_mark import MARK_FORMAT

__all__ = ["newer_file"]

_JSON: Final = {IDENTITY_NAME: max(IDENTITY_FORMATS.values()), MARK_NAME: MARK_FORMAT, NODE_NAME: 1}
_SQLITE: Final = {
    CONTROL_FILE_NAME: control_file.FORMAT.newest,
    catalog_file.CATALOG_FILE_NAME: catalog_file.FORMAT.newest,
}
CACHE_KIB: Final = 64


class _Formatted(msgspec.Struct):
    """The version field that every JSON file in a data directory has, in all format versions."""

    format_version: int


def newer_file(directory: Path) -> str:
    """Return the name of a file in a data directory whose format is too new for this release, or "". Skips unreadable files."""
    for name, newest in _JSON.items():
        with suppress(OSError, msgspec.DecodeError):
            record = msgspec.json.decode((directory / name).read_bytes(), type=_Formatted)
            if record.format_version > newest:
                return name
    for name, newest in _SQLITE.items():
        with suppress(OSError, apsw.Error):
            if _format_of(directory / name) > newest:
                return name
    return ""


def _format_of(path: Path) -> int:
    if not path.exists():
        return 0
    forget_cached(path)
    with closing(open_reader(path, cache_kib=CACHE_KIB)) as connection:
        return int(connection.pragma("user_version"))
