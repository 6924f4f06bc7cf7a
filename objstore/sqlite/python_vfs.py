"""The base class of the SQLite VFSs that open a database at a path which the operator chose."""

from __future__ import annotations

import os

import apsw

__all__ = ["PythonVfs"]


class PythonVfs(apsw.VFS):
    """A VFS that can open a database below a symbolic link."""

    def xFullPathname(self, name: str) -> str:  # noqa: N802 - SQLite's name
        """Resolve symbolic links. SQLite's own method reports them with `SQLITE_OK_SYMLINK`, which APSW raises as an error."""
        return os.path.realpath(name)
