"""The statements of a replicated catalog: its log, and the copy of a partition into another file."""

from __future__ import annotations

from contextlib import closing

from objstore.consensus import Entry, HardState, Membership, Ready, ReplicaImage, encode_membership
from objstore.metadata.replicas.log import ReplicaLog, log_ends
from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.applier import Applier
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_writer
from objstore.metadata.sqlite.image_stage import ImageStage, doomed, staged
from objstore.metadata.sqlite.partition_rows import PartitionScan
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.sqlite.row_changes import RowChanges
from tests.cost.filled_store import HOT, PARTITION, FilledStore
from tests.cost.meter import Meter

_MEMBERS = Membership(("a", "b", "c"))
_COPY = ("a", 1)


def measure_replica(meter: Meter, store: FilledStore) -> None:
    """Call this last: it stops the store, and uses its file as the source."""
    store.store.stop()
    (home := store.store.home / "replica").mkdir()
    with (
        closing(open_catalog_writer(store.file)) as source,
        closing(open_catalog_writer(home / CATALOG_FILE_NAME)) as target,
    ):
        with meter.measuring("opening a file"):
            stage = ImageStage(target, InlineIds(source))
            Applier(source, PARTITION, InlineIds(source))
        with target:
            _copy(meter, source, stage)
            _install(meter, stage)
            _use_log(meter, target, store.size)


def _copy(meter: Meter, source, stage: ImageStage) -> None:
    scan, changes = PartitionScan(PARTITION), RowChanges(source)
    stage.begin(PARTITION, _COPY)
    changes.take(1, PARTITION)
    with meter.measuring("copy of the rows"):
        for piece in scan.unread(source):
            if piece.table != "results":  # Their number depends on the speed of the machine.
                stage.add(PARTITION, _COPY, piece)
            meter.pause()
    source.execute("UPDATE objects SET size=size WHERE key=?", (HOT,))
    with meter.measuring("copy of changed rows"):
        for piece in scan.corrections(source, changes.take(1, PARTITION)):
            stage.add(PARTITION, _COPY, piece)
        changes.stop(1)


def _install(meter: Meter, stage: ImageStage) -> None:
    with meter.measuring("installation of a copy"):
        stage.has_staged(PARTITION, stage.cursor_of(PARTITION))
        assert stage.has_long_queues(PARTITION, 100)
        assert stage.leftovers() == [staged(PARTITION)]
        meter.pause()
        while stage.move_queues(PARTITION):
            meter.pause()
        stage.swap_buckets(PARTITION)
    stage.swap_buckets(PARTITION)
    with meter.measuring("deletion of a replaced copy"):
        while stage.purge_queues(PARTITION) or stage.purge(doomed(PARTITION)):
            meter.pause()


def _use_log(meter: Meter, connection, size: int) -> None:
    log = ReplicaLog(connection)
    log.create()
    log.bootstrap({PARTITION: _MEMBERS})
    entries = [Entry(1, index, bytes(100)) for index in range(1, size + 3)]
    log.persist(PARTITION, Ready(entries=entries[:-1]))
    connection.execute(sql.PUT_PARTITION, (PARTITION, 1, size, 1, 0, b""))
    vote = HardState(2, "a", size)
    steps = {
        "start": log.create,
        "bootstrap": lambda: log.bootstrap({PARTITION + 1: _MEMBERS}),
        "load": lambda: log.load(PARTITION),
        "ends": lambda: log_ends(connection),
        "append": lambda: log.persist(PARTITION, Ready(entries=entries[-1:], hard_state=vote)),
        "truncate": lambda: log.persist(PARTITION, Ready(truncate_from=size + 1)),
        "membership": lambda: log.set_membership(PARTITION, encode_membership(_MEMBERS)),
        "read": lambda: log.entries_after(PARTITION, size // 2, upto=size),
        "compact": lambda: log.compact(PARTITION, size),
        "reset": lambda: log.persist(PARTITION, Ready(image=ReplicaImage(2 * size, 2, _MEMBERS))),
    }
    for name, step in steps.items():
        with meter.measuring(f"log {name}"):
            step()
