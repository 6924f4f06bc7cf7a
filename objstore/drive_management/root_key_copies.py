"""Comparison of the copies of `root-keys.toml` in the data directories, for the start, `status`, `check` and backups."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import apsw

from objstore.cluster.control.reader import ControlReader
from objstore.config.root_keys import KeyCopy, KeyPair, read_key_copies
from objstore.drive_management.store_key import read_store_keys
from objstore.iam.state.root_rotation import ROTATION_KEY, Rotation, open_rotation
from objstore.model.errors import Corrupt

__all__ = ["REMEDY", "copy_problems", "differing_copies", "inspect_root_keys", "saved_rotation"]

REMEDY: Final = (
    "To replace the root keys, run `objstore-node root-key rotate`. "
    "To keep them, delete the wrong file and restart the server"
)


def differing_copies(copies: Sequence[KeyCopy]) -> str:
    """Return a text that groups the files by their pair, or an empty string if they agree."""
    files: dict[KeyPair, list[str]] = {}
    for copy in copies:
        if copy.pair is not None:
            files.setdefault(copy.pair, []).append(str(copy.file))
    if len(files) < 2:
        return ""
    groups = (
        f"pair {number} ({pair.access_key}) is in {', '.join(names)}"
        for number, (pair, names) in enumerate(files.items(), 1)
    )
    return f"the copies of the root keys differ: {'; '.join(groups)}"


def copy_problems(
    copies: Sequence[KeyCopy], stored: KeyPair | None, rotation: Rotation | None
) -> list[str]:
    """Describe the files that do not hold `stored`, the store's pair. If that is unknown, compare the files with each other.

    A file that cannot be read is left out, because the problems of its drive are reported separately.
    """
    problems = []
    if stored is None and (difference := differing_copies(copies)):
        problems.append(f"{difference}. {REMEDY}")
    for copy in copies:
        if copy.is_damaged:
            problems.append(f"{copy.file} is damaged: {copy.error}. {REMEDY}")
        elif copy.pair is None or stored is None or copy.pair == stored:
            continue
        elif rotation is not None and rotation.has_revoked(copy.pair):
            cause = f" and cannot be written: {copy.error}" if copy.error else ""
            problems.append(
                f"{copy.file} holds revoked root keys{cause}. "
                "The server rejects them, and replaces the file as soon as it can"
            )
        else:
            problems.append(
                f"{copy.file} differs from the root keys of the store, and the server ignores it. {REMEDY}"
            )
    return problems


def saved_rotation(control_file: Path, directories: Sequence[Path]) -> Rotation | None:
    """Return the rotation in a control store file, or None if it has none or cannot be read. Changes nothing; may block."""
    item = None
    with suppress(Corrupt, apsw.Error), closing(ControlReader(control_file)) as reader:
        item = reader.get(ROTATION_KEY)
    if item is None:
        return None
    rotations = (open_rotation(item.value, key) for key in read_store_keys(directories))
    return next(filter(None, rotations), None)


def inspect_root_keys(control_file: Path, directories: Sequence[Path]) -> list[str]:
    """Return the problems of the key files in these directories. Changes nothing; may block."""
    rotation = saved_rotation(control_file, directories)
    stored = None if rotation is None else rotation.pair
    return copy_problems(read_key_copies(directories), stored, rotation)
