"""The node mark: a file in each data directory with the ID of the node that serves it.

It is written once, and rewritten only if the drive comes from another node. Stores from older versions have no node mark, and
versions that do not know the file leave it alone.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec
import xxhash

from objstore.model.names import NodeId
from objstore.storage.atomic_files import replace_file
from objstore.storage.layout import NODE_NAME

__all__ = ["read_node", "write_node"]

_FORMAT_VERSION: Final = 1


class _NodeFile(msgspec.Struct, frozen=True):
    format_version: int
    cluster_id: str
    node_id: NodeId
    checksum: str
    """The xxh3-64 checksum, in hex, of three lines of text: format version, cluster ID and node ID."""


def read_node(directory: Path, cluster_id: str) -> NodeId:
    """Return the node ID stored in a data directory, or "" if the ID file is missing, corrupt or from another installation."""
    try:
        record = msgspec.json.decode((directory / NODE_NAME).read_bytes(), type=_NodeFile)
    except (OSError, msgspec.DecodeError):
        return NodeId("")
    return record.node_id if record == _record(cluster_id, record.node_id) else NodeId("")


def write_node(directory: Path, cluster_id: str, node_id: NodeId) -> None:
    """Durably record which node serves a drive. Raises `OSError`."""
    data = msgspec.json.format(msgspec.json.encode(_record(cluster_id, node_id)), indent=2)
    replace_file(directory / NODE_NAME, data + b"\n")


def _record(cluster_id: str, node_id: NodeId) -> _NodeFile:
    text = f"{_FORMAT_VERSION}\n{cluster_id}\n{node_id}\n"
    return _NodeFile(_FORMAT_VERSION, cluster_id, node_id, xxhash.xxh3_64_hexdigest(text.encode()))
