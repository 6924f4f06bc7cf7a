"""Drive labels: the store, node and drive that a directory is marked with, and the rules for disks in the wrong place.

Reading a label opens no database, so it leaves the disk of another node or store untouched.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from objstore.cluster.drive_records import DriveRecord
from objstore.model.errors import DriveUnavailable
from objstore.model.names import DriveId, NodeId
from objstore.operating_system.hung_directories import responding
from objstore.storage.layout import read_identity
from objstore.storage.node_mark import read_node
from objstore.storage.store_mark import StoreMark, read_mark

__all__ = [
    "DriveLabel",
    "copies_among",
    "main_store",
    "misplacement",
    "of_main_store",
    "read_labels",
]


class DriveLabel(NamedTuple):
    """The contents of a directory's identity file, node mark and store mark."""

    store: str
    node: NodeId
    drive: DriveId
    mark: StoreMark
    is_copied: bool


def read_labels(directories: Iterable[Path]) -> dict[Path, DriveLabel]:
    """Return the label of each directory that holds a readable drive. Blocks."""
    labels = {}
    for directory in responding(directories):
        try:
            identity = read_identity(directory)
        except DriveUnavailable:
            continue
        if identity is not None:
            store, drive = identity.cluster_id, identity.drive_id
            unmarked = StoreMark(drive, 0, is_closed=True, directories=()), False
            mark = read_mark(directory, drive) or unmarked
            labels[directory] = DriveLabel(store, read_node(directory, store), drive, *mark)
    return labels


def main_store(labels: Mapping[Path, DriveLabel]) -> str:
    """Return the store that more than half of the drives belong to, or "" if there is none."""
    counts = Counter(label.store for label in labels.values())
    return next((store for store, count in counts.items() if 2 * count > len(labels)), "")


def of_main_store(directories: Sequence[Path]) -> list[Path]:
    """Leave out the directories that hang, or hold a stray disk of another store. Blocks."""
    directories = responding(directories)
    labels = read_labels(directories)
    store = main_store(labels)
    return [at for at in directories if not store or at not in labels or labels[at].store == store]


def misplacement(
    label: DriveLabel,
    store: str,
    node: NodeId,
    records: Mapping[DriveId, DriveRecord],
    addresses: Mapping[NodeId, str],
) -> str:
    """Say where a disk belongs, or return "" if it belongs to this `store` and `node`. A standalone server passes no node."""
    if label.store != store:
        paths = ", ".join(label.mark.paths) or "unknown"
        return f"it holds a drive of a different store ({label.store}, with the directories {paths}): move the disk back"
    record = records.get(label.drive)
    holder = label.node if record is None else record.node
    if not node or holder in {"", node}:
        return ""
    name = addresses.get(holder) or holder
    if record is None:
        return f"it holds a former drive of node {name}, which was replaced: move its files aside to use it here"
    return f"it holds the drive of node {name} at {record.path}: move the disk there"


def copies_among(
    labels: Mapping[Path, DriveLabel], records: Mapping[DriveId, DriveRecord]
) -> dict[Path, str]:
    """Return a message for each directory with a copy of a drive that is also in another directory.

    The original is the one that was used last. If the marks do not show that, it is the one at the drive's recorded path.
    """

    def rank(directory: Path) -> tuple[int, bool, bool, bool]:
        label = labels[directory]
        is_in_place = label.drive in records and records[label.drive].path == str(
            directory.absolute()
        )
        return label.mark.run, label.mark.is_closed, not label.is_copied, is_in_place

    return {
        directory: f"it and {other} contain the same drive, and this one is the copy: move its files aside to use it"
        for directory, label in labels.items()
        for other in labels
        if labels[other].drive == label.drive and rank(other) > rank(directory)
    }
