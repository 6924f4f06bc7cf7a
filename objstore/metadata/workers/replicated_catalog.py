"""The replicated catalog of a worker process: it reads the leader's file directly and sends commands to the main process.

The worker looks up that file in a shared memory page before each read; `serving_board` explains why this one check keeps reads
linearizable. A file is opened on first use, and closed when it fails. `ReplicatedCatalog` waits while a partition has no leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import apsw

from objstore.metadata.catalog_files import Store
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.hosting.damaged_replicas import is_unreadable
from objstore.metadata.sqlite.file import identity_of
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.shared_reader import SharedReader
from objstore.metadata.workers.serving_board import (
    FILES,
    SERVING_WORD,
    SUSPECT,
    ServedFile,
    Suspicion,
    is_full,
)
from objstore.metadata.workers.writer import RemoteWriter
from objstore.model.errors import DriveUnavailable, ObjstoreError, StorageFull, Unavailable
from objstore.model.names import PartitionId
from objstore.operating_system.hung_directories import attempt_untested
from objstore.rpc.framed_transport import FramedConnection
from objstore.rpc.shared_page import Words

__all__ = ["WorkerReplicas", "WorkerStore"]

POLL_S: Final = 0.02
"""How often a request that waits for a partition to get a leader checks again."""


@dataclass(frozen=True, slots=True)
class WorkerStore:
    """A worker process's access to a catalog file: it reads the file directly, and sends writes to the main process."""

    number: int
    reader: CatalogReader
    writer: RemoteWriter


class WorkerReplicas:
    """A worker process's view of which catalog file holds the leader of each partition. Use it from one event loop."""

    def __init__(self, page: Words, main: FramedConnection) -> None:
        self._page = self.words = page
        self._main = main
        self._writer = RemoteWriter(main)
        self._open: dict[int, WorkerStore] = {}
        self._hanging: dict[int, WorkerStore] = {}
        """The catalog files that must not be read, because an earlier read of them still hangs."""
        self._opening = asyncio.Lock()

    async def open(self) -> bool:
        """Open the catalog files that the main process lists, and close the others. Return whether all could be opened."""
        async with self._opening:
            files = {file.number: file for file in await FILES.call(self._main, None)}
            for number in [number for number in self._open if number not in files]:
                self._drop(number)
            for number, file in files.items():
                if number not in self._open and number not in self._hanging:
                    await self._add(file)
            return files.keys() == self._open.keys()

    def close(self) -> None:
        for number in list(self._open):
            self._drop(number)

    def file(self, number: int) -> WorkerStore | None:
        return self._open.get(number)

    def at(self, partition: PartitionId) -> WorkerStore:
        store = self._open.get(self._page[SERVING_WORD + partition])
        if store is None:
            raise DriveUnavailable("the partition currently has no leader", partition=partition)
        return store

    def is_serving(self, partition: PartitionId) -> bool:
        return self._page[SERVING_WORD + partition] in self._open

    def refusal(self, partition: PartitionId) -> StorageFull | None:
        is_stuck = is_full(self._page, partition)
        return StorageFull("the catalog's drives are full") if is_stuck else None

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        """Yield the partitions that currently have a leader, each with the reader of that leader's catalog file."""
        for partition in map(PartitionId, range(PARTITIONS_COUNT)):
            if self.is_serving(partition):
                yield self.at(partition).reader, partition

    async def wait_for_change(self, timeout_s: float) -> None:
        """Sleep for one poll interval, but at most `timeout_s`, before the caller checks again for a partition leader.

        If a leader is in a catalog file that this worker has not opened yet, that file is opened first.
        """
        serving = {self._page[SERVING_WORD + number] for number in range(PARTITIONS_COUNT)}
        if serving - self._open.keys() - self._hanging.keys() - {0}:
            with suppress(TimeoutError, Unavailable):
                async with asyncio.timeout(timeout_s):
                    await self.open()
        await asyncio.sleep(min(timeout_s, POLL_S))

    async def suspect(
        self, store: object, partitions: Sequence[PartitionId], error: Exception
    ) -> bool:
        """Report a failed catalog read to the main process, and return whether the caller should retry the read.

        After a SQLite error the catalog file is closed. It is reopened later if it still holds a partition's leader replica.
        """
        number = next((number for number, known in self._open.items() if known is store), None)
        if number is None:
            return True
        if isinstance(error, apsw.Error):
            self._drop(number)
        suspicion = Suspicion(number, tuple(partitions), is_unreadable(error), str(error))
        try:
            return await SUSPECT.call(self._main, suspicion)
        except Unavailable:
            return True

    def hangs(self, store: Store) -> None:
        """Stop using a catalog file because a read of it hangs.

        Nothing is reported, because the main process detects the stall itself and moves the partition leaders to other files.
        """
        for number in [number for number, known in self._open.items() if known is store]:
            self._hanging[number] = self._open.pop(number)

    def goes_on(self, store: Store) -> None:
        for number in [number for number, known in self._hanging.items() if known is store]:
            self._open[number] = self._hanging.pop(number)

    async def _add(self, file: ServedFile) -> None:
        directory, work = Path(file.path).parent, partial(_open, file)
        try:
            reader = await asyncio.to_thread(attempt_untested, directory, work, SharedReader.close)
        except (apsw.Error, ObjstoreError, OSError):
            return  # the next request retries, until the main process detects that the file is lost
        self._open[file.number] = WorkerStore(file.number, reader, self._writer)

    def _drop(self, number: int) -> None:
        self._open.pop(number).reader.close()


def _open(file: ServedFile) -> SharedReader:
    """Open a reader of a catalog file. Raises `DriveUnavailable` unless it is the file that the main process has open."""
    path = Path(file.path)
    before = identity_of(path)
    reader = SharedReader(path)
    is_same = False
    try:
        reader.partitions()  # opens WAL and index
        is_same = before == identity_of(path) == file.identity
    finally:
        if not is_same:
            reader.close()
    if not is_same:
        raise DriveUnavailable("the catalog file was replaced", drive=file.path)
    return reader
