"""The users that own files and processes. On Windows, every file and process has the user ID 0."""

from __future__ import annotations

import os
import sys
from pathlib import Path

if sys.platform != "win32":
    import pwd

__all__ = ["set_mode", "set_owner", "user_id", "user_name"]


def user_id() -> int:
    """Return the effective user ID of this process."""
    if sys.platform == "win32":
        return 0
    return os.geteuid()


def user_name(uid: int) -> str:
    """Return a user's name, or the numeric ID if it has none, as in many containers."""
    if sys.platform == "win32":
        return os.environ.get("USERNAME", str(uid))
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def set_owner(file: Path | int, uid: int, gid: int = -1) -> None:
    """Change the owner of a path or an open file, without following a symbolic link. Raises `OSError`."""
    if sys.platform == "win32":
        return
    if isinstance(file, int):
        os.fchown(file, uid, gid)
    else:
        os.lchown(file, uid, gid)


def set_mode(descriptor: int, mode: int) -> None:
    """Change the permissions of an open file. On Windows, a file has those of its folder. Raises `OSError`."""
    if sys.platform != "win32":
        os.fchmod(descriptor, mode)
