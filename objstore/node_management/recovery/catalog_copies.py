"""The catalog files that `cluster recover` reads: those in service, quarantined ones, and those of misplaced or outdated disks.

All functions block. They open the files themselves, because the replica stores are closed while a node waits for etcd.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from time import monotonic
from typing import Any, Final

import apsw

from objstore.consensus import (
    Entry,
    EntryKind,
    Epoch,
    Membership,
    Ready,
    ReplicaId,
    encode_membership,
)
from objstore.drive_management.startup.discovery import is_filesystem
from objstore.drive_management.startup.labels import read_labels
from objstore.metadata.replicas.inspection.unapplied import read_unapplied
from objstore.metadata.replicas.log import ReplicaLog, log_ends
from objstore.metadata.sqlite.file import (
    CATALOG_FILE_NAME,
    open_catalog_reader,
    open_catalog_writer,
)
from objstore.metadata.sqlite.image_stage import ImageStage
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.sqlite.partition_rows import read_slices
from objstore.metadata.sqlite.reference_scan_by_key import ReferencePosition, read_references
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.model.objects import Extent
from objstore.node_management.recovery.plan import CatalogFile, NodeSurvey
from objstore.node_management.recovery.report import ShardLoss
from objstore.replication.locations import ShardLocations, located
from objstore.storage.layout import QUARANTINE_NAME, quarantine_files, read_identity
from objstore.storage.posix_drive import is_served

__all__ = ["count_loss", "import_partitions", "set_aside", "survey_node"]

COUNT_S: Final = 20.0
"""How long a node counts objects. It extrapolates the rest."""
_BATCH: Final = 500
_UNREADABLE: Final = (ObjstoreError, apsw.Error, OSError)
_LOG: Final = "SELECT * FROM replica_log WHERE partition=?"


def survey_node(address: str, node: NodeId, directories: Sequence[Path]) -> NodeSurvey:
    """Read the log positions in all catalog files of the node's store. An unreadable file is left out."""
    survey, labels = NodeSurvey(address, node, {}), read_labels(directories)
    own = [label for label in labels.values() if label.node == node] or [*labels.values()]
    is_one_copy = all(label.is_copied and not label.mark.is_closed for label in own)
    for directory in directories:
        with suppress(*_UNREADABLE):
            path, label = str(directory.absolute()), labels.get(directory)
            if label is None and read_identity(directory, is_shared=True) is None:
                survey.vacant[path] = 0 if is_filesystem(directory) else directory.stat().st_ino
            elif (
                label and label.node in {"", node} and not (directory / CATALOG_FILE_NAME).exists()
            ):
                survey.vacant[path] = 0
    for directory, label in labels.items():
        if label.store != own[0].store:
            continue
        is_live_copy = label.is_copied and not label.mark.is_closed and not is_one_copy
        with suppress(*_UNREADABLE):
            run = 0 if is_live_copy else label.mark.run
            survey.files.append(_read(directory / CATALOG_FILE_NAME, label.drive, run))
            if label in own:
                survey.logs[ReplicaId(label.drive)] = survey.files[-1].logs
        with suppress(OSError):
            for file in (directory / QUARANTINE_NAME).glob(f"*-{CATALOG_FILE_NAME}"):
                with suppress(*_UNREADABLE):
                    survey.files.append(_read(file, DriveId(file.name.partition("-")[0]), None))
    return survey


def _read(path: Path, drive: DriveId, run: int | None) -> CatalogFile:
    with closing(open_catalog_reader(path)) as connection:
        return CatalogFile(str(path.absolute()), drive, run, log_ends(connection))


def set_aside(file: CatalogFile) -> None:
    """Quarantine the catalog of a drive that is not in service, so that it can return only under a new ID.

    The WAL moves first: if this is interrupted, the database is still in place, and a repetition reunites them.
    """
    if is_served(directory := Path(file.path).parent):
        raise Unavailable(f"{directory} is in service again")
    names = [CATALOG_FILE_NAME + end for end in ("-shm", "-wal", "")]
    quarantine_files(directory, names, mark=file.drive)


def import_partitions(
    source: Path,
    target: Path,
    replica: ReplicaId,
    epochs: Mapping[PartitionId, Epoch],
    permit: PackingPermit,
) -> list[PartitionId]:
    """Copy partitions with their logs into the closed catalog file of `replica`, and make it their only voter at `epochs`.

    Return the partitions that are unreadable in `source`. Raises `apsw.Error` if the target fails.
    """
    unreadable = []
    with closing(open_catalog_reader(source)) as old, closing(open_catalog_writer(target)) as new:
        stage, copy = ImageStage(new, InlineIds(new), permit), (replica, 0)
        alone = encode_membership(Membership((replica,)))
        for partition, epoch in epochs.items():
            try:  # A trial read tells the errors of the two files apart.
                entry = log_ends(old, partition)[partition].entry + 1
                for rows in (read_slices(old, partition), old.execute(_LOG, (partition,))):
                    sum(1 for _ in rows)
            except _UNREADABLE:
                unreadable.append(partition)
                continue
            with new:
                stage.begin(partition, copy)
                for piece in read_slices(old, partition):
                    stage.add(partition, copy, piece)
                stage.install(partition)
                new.execute("DELETE FROM replica_log WHERE partition=?", (partition,))
                new.executemany(
                    "INSERT INTO replica_log VALUES (?,?,?,?,?)", old.execute(_LOG, (partition,))
                )
                state: Any = old.execute(
                    "SELECT * FROM replicas WHERE partition=?", (partition,)
                ).fetchone()
                row = (partition, epoch, replica, *state[3:])
                new.execute("INSERT OR REPLACE INTO replicas VALUES (?,?,?,?,?,?,?)", row)
                forced = Entry(epoch, entry, alone, EntryKind.MEMBERSHIP)
                ReplicaLog(new).persist(partition, Ready(entries=[forced]))
    return unreadable


def count_loss(
    files: Mapping[str, Sequence[PartitionId]], lost: Mapping[DriveId, str], rings: ShardLocations
) -> ShardLoss:
    """Count the objects in some partitions of each file that have too few shards without the `lost` slots.

    `lost` has the address of each slot's node, or "" if the shards are missing anyway. Memory is bounded by one batch.
    """

    def needed(extent: Extent) -> set[str]:
        nodes = set()
        for block in range(extent.blocks_count):
            slots = [slot for slot in located(rings, extent, block) if slot is not None]
            if sum(slot not in lost for slot in slots) < extent.scheme.k:
                nodes |= {lost[slot] for slot in slots if lost.get(slot)}
        return nodes

    loss, total, deadline = ShardLoss(), Counter[str](), monotonic() + COUNT_S
    work = [(Path(path), each) for path, partitions in files.items() for each in partitions]
    for path, partition in work:
        counts, previous, scale = Counter[str](), dict[object, set[str]](), 1.0
        try:
            for extents, scale in _batches(path, partition, deadline):  # noqa: B007 - the last scale applies
                batch: dict[object, set[str]] = {}
                for owner, extent in extents:
                    known = batch.setdefault(owner, previous.get(owner, set()))
                    if nodes := needed(extent):
                        counts.update({"", *nodes} - known)
                        known |= {"", *nodes}
                previous = batch
        except _UNREADABLE:
            loss.uncounted_partitions += 1
        loss.is_estimate |= scale > 1
        total.update({node: round(count * scale) for node, count in counts.items()})
    loss.objects, loss.by_node = total.pop("", 0), dict(total)
    return loss


def _batches(
    path: Path, partition: PartitionId, deadline: float
) -> Iterator[tuple[Collection[tuple[object, Extent]], float]]:
    """Yield a partition's extents with their owners. The number is the factor by which to extrapolate if the walk ends there."""
    writes = read_unapplied(path, [partition], [path])
    yield [(tuple(writes.resolve([e.data_id])[0]), e) for e in writes.with_applied(())], 1.0
    with closing(open_catalog_reader(path)) as file:
        rows_count = file.execute(
            "SELECT total(max(objects, versions)) FROM shards WHERE partition=?", (partition,)
        ).get
        position: ReferencePosition | None = ReferencePosition()
        seen = 0
        while position is not None and (not seen or monotonic() < deadline):
            found, position = read_references(
                file.execute, partition, position, _BATCH, with_garbage=False
            )
            seen += _BATCH
            scale = 1.0 if position is None else max(1.01, rows_count / seen)
            yield [(reference[1:], reference.extent) for reference in found], scale
