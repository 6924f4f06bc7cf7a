"""Reads a node's on-disk copy of the cluster's control store, so that startup learns the cluster ID without asking a peer."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Final

import apsw

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.model.errors import ObjstoreError

__all__ = ["FOLDER", "cluster_known_in"]

FOLDER: Final = "cluster"
"""Name of the folder that holds a node's local copy of the cluster's control store. It is in the node's first data directory."""


def cluster_known_in(directory: Path) -> str:
    """Return the cluster ID from the control store mirror in a data directory, or "" if there is no readable mirror."""
    path = directory / FOLDER / CONTROL_FILE_NAME
    try:
        if not path.exists():
            return ""
        with closing(ControlReader(path)) as reader:
            item = reader.get(CLUSTER_KEY)
    except (ObjstoreError, apsw.Error, OSError):
        return ""
    return "" if item is None else item.value.decode()
