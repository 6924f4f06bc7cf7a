"""The copies of the etcd mirror in a node's directories, as startup finds them before it asks a peer."""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import apsw

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.lineage import REPAIRS
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.model.errors import ObjstoreError

__all__ = ["FOLDER", "StoredMirror", "cluster_known_in", "has_intact_mirror", "mirror_in"]

FOLDER: Final = "cluster"
"""Name of the folder of a data directory that holds a copy of the etcd mirror, and possibly the data of an etcd member."""


class StoredMirror(NamedTuple):
    """How far a copy of the mirror has advanced, and its cluster. A newer copy sorts later."""

    recoveries: int = 0
    repairs: int = 0
    revision: int = 0
    cluster: str = ""


def mirror_in(directory: Path) -> StoredMirror:
    """Read the mirror in a data directory. A missing or unreadable one is empty. Blocks."""
    path = directory / FOLDER / CONTROL_FILE_NAME
    with suppress(ObjstoreError, apsw.Error, OSError):
        if path.exists():
            with closing(ControlReader(path)) as reader:
                cluster, recoveries = map(reader.get, (CLUSTER_KEY, RECOVERIES_KEY))
                if cluster is not None:
                    return StoredMirror(
                        0 if recoveries is None else int(recoveries.value),
                        len(reader.list(REPAIRS, after="", limit=0)),
                        reader.revision(),
                        cluster.value.decode(),
                    )
    return StoredMirror()


def has_intact_mirror(directory: Path) -> bool:
    """Return whether a data directory has a mirror whose records all match their checksums. Blocks."""
    with (
        suppress(ObjstoreError, apsw.Error, OSError, TypeError, ValueError),
        closing(ControlReader(directory / FOLDER / CONTROL_FILE_NAME)) as reader,
    ):
        return bool(reader.list("", after="", limit=0))
    return False


def cluster_known_in(directory: Path) -> str:
    """Return the cluster ID from the mirror in a data directory, or "" if there is no readable mirror."""
    return mirror_in(directory).cluster
