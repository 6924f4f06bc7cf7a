"""One etcd executable for each minor version, for tests of upgrades and of clusters with mixed versions.

`make etcd-versions` puts them at `.tools/etcd/3.N/etcd`. `OBJSTORE_ETCD_VERSIONS` names another directory with `3.N/etcd`.
tests/needs.py imports this module before the environment exists, so it uses only the standard library.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

__all__ = ["MINORS", "etcd_path", "etcd_programs"]

MINORS: Final = (4, 5, 6, 7)
_DEFAULT: Final = Path(__file__).resolve().parents[3] / ".tools" / "etcd"


def etcd_path(minor: int) -> Path:
    """Return the path of the executable of etcd 3.`minor`, which may not exist."""
    directory = Path(os.environ.get("OBJSTORE_ETCD_VERSIONS") or _DEFAULT)
    return directory.absolute() / f"3.{minor}" / "etcd"


def etcd_programs() -> dict[int, Path]:
    """Return the executables that exist, by minor version."""
    return {minor: path for minor in MINORS if (path := etcd_path(minor)).is_file()}
