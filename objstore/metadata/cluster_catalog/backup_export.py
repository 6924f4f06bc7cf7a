"""Catalog export for backups: leaders serve their partitions in pages, from read transactions.

A backup takes a *cut* of all partitions in the way that a bucket snapshot does. First every node holds new commands (`HOLD`).
When all do, each node opens a read transaction on its files, and resumes (`CUT`). A command in the cut thus arrived before the
last hold began. Every write that a client had seen by then is in the cut too, because the transactions begin later, and a quorum
read check confirms that the same leaders served throughout.

Older releases export only one partition at a time, each at another moment. An export that its client abandons is closed after
`IDLE_S`, because an open read transaction keeps the WAL growing.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import apsw
import msgspec

from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.cluster_catalog.write_hold import HOLD_S, WriteHold
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.partition_rows import read_slices, verify
from objstore.model.errors import Corrupt, CorruptRecord, NotLeader, Unavailable
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.rpc.method import Method, SizedMethod
from objstore.rpc.router import Router

__all__ = [
    "CUT",
    "EXPORT_PARTITION",
    "HOLD",
    "LED",
    "RELEASE",
    "ExportPage",
    "ExportRequest",
    "PartitionExport",
]

IDLE_S: Final = 60.0
PAGE_BYTES: Final = MIB
"""The target size of an export page. Batches of rows are added until the page reaches or exceeds this size."""

_Pages = Generator[tuple[PartitionId, list[bytes]], None, None]
_Leaders = Mapping[PartitionId, tuple[ReplicaStore, object]]
"""The store that leads each partition, and its promise, which names the epoch."""


class ExportRequest(msgspec.Struct, frozen=True):
    """A request for the first or next page of an export."""

    partition: PartitionId
    token: str = ""
    """A token from a cut or from the previous page, or empty to start a new export of the partition's current state."""


class ExportPage(msgspec.Struct, frozen=True):
    """One page of the rows of an exported partition. The last page is empty."""

    slices: list[bytes]
    """Batches of the exported partition's rows. Each batch is a `Slice` encoded in MessagePack."""
    token: str = ""
    """A single-use token for the next page. It is empty after the last page."""
    partition: PartitionId = PartitionId(0)
    """The partition of the rows. The export of a cut has several; older releases do not send the field."""


EXPORT_PARTITION: Final = SizedMethod[ExportRequest, ExportPage]("led.export", 30.0)
"""The RPC that returns one export page. After any error, the client must restart the export."""
LED: Final = Method[None, list[PartitionId]]("led.partitions", 2.0)
"""The RPC that lists the partitions which a node leads."""
HOLD: Final = Method[str, list[PartitionId]]("led.hold", HOLD_S)
"""The RPC that holds a node's writes for the cut with this ID. It returns the partitions that the node will export."""
CUT: Final = Method[str, list[str]]("led.cut", 5.0)
"""The RPC that starts the exports of a cut and ends its hold. It returns a token for each catalog file."""
RELEASE: Final = Method[str, None]("led.release", 2.0)
"""The RPC that ends the hold and the exports of a cut that has failed."""


class _Export(NamedTuple):
    pages: _Pages
    store: ReplicaStore
    cut: str


class PartitionExport:
    """The RPC handlers that serve the catalog to backups."""

    def __init__(self, host: NodeHost, hold: WriteHold) -> None:
        self._host = host
        self._hold = hold
        self._held: _Leaders = {}
        self._open: dict[str, tuple[_Export, asyncio.TimerHandle]] = {}

    def register(self, router: Router) -> None:
        router.register(EXPORT_PARTITION, self._page)
        router.register(LED, self._led)
        router.register(HOLD, self._begin_hold)
        router.register(CUT, self._cut)
        router.register(RELEASE, self._release)

    async def _led(self, _request: None) -> list[PartitionId]:
        return list(self._leaders())

    async def _begin_hold(self, cut: str) -> list[PartitionId]:
        self._hold.begin(cut)
        self._held = self._leaders()
        return list(self._held)

    async def _cut(self, cut: str) -> list[str]:
        try:
            tokens = await self._start_all(cut, self._held)
        except BaseException:
            await self._release(cut)
            raise
        self._hold.end(cut)
        return tokens

    async def _start_all(self, cut: str, leaders: _Leaders) -> list[str]:
        await self._host.check_leadership(list(leaders))
        tokens = []
        for store in {store for store, _ in leaders.values()}:
            own = [partition for partition in leaders if leaders[partition][0] is store]
            tokens.append(self._offer(await self._start(store, own, cut)))
        if self._hold.cut != cut:
            raise Unavailable(f"the cut took longer than {HOLD_S:g} s")
        if not leaders.items() <= self._leaders().items():
            raise NotLeader("a leader has changed during the cut")
        return tokens

    async def _release(self, cut: str) -> None:
        self._hold.end(cut)
        for token in [token for token, (export, _) in self._open.items() if export.cut == cut]:
            self._close(token)

    async def _page(self, request: ExportRequest) -> ExportPage:
        if request.token:
            export = self._take(request.token)
        else:
            await self._host.check_leadership([request.partition])
            export = await self._start(self._host.at(request.partition), [request.partition], "")
            if (
                self._host.at(request.partition) is not export.store
            ):  # It may have dropped its rows.
                raise NotLeader("another replica is now the leader", partition=request.partition)
        partition, slices = await self._next(export)
        return ExportPage(slices, self._offer(export), partition) if slices else ExportPage([])

    def _leaders(self) -> _Leaders:
        led = filter(self._host.is_serving, map(PartitionId, range(PARTITIONS_COUNT)))
        stores = {partition: self._host.at(partition) for partition in led}
        return {p: (store, store.promises.get(p)) for p, store in stores.items()}

    async def _start(
        self, store: ReplicaStore, partitions: Sequence[PartitionId], cut: str
    ) -> _Export:
        """Open the read transaction of an export."""
        export = _Export(_pages(store.path, partitions), store, cut)
        await self._next(export)
        return export

    async def _next(self, export: _Export) -> tuple[PartitionId, list[bytes]]:
        try:
            return await asyncio.to_thread(next, export.pages, (PartitionId(0), list[bytes]()))
        except _ReadError as error:
            # So that the replica is replaced.
            await self._host.suspect(export.store, error.partitions, error.cause)
            raise CorruptRecord(f"the leader cannot read its replica: {error.cause}") from error

    def _offer(self, export: _Export) -> str:
        token = os.urandom(8).hex()
        loop = asyncio.get_running_loop()
        self._open[token] = export, loop.call_later(IDLE_S, self._close, token)
        return token

    def _close(self, token: str) -> None:
        self._take(token).pages.close()

    def _take(self, token: str) -> _Export:
        if token not in self._open:
            raise Unavailable("the export has expired")
        export, timer = self._open.pop(token)
        timer.cancel()
        return export


class _ReadError(Exception):
    def __init__(self, partitions: Sequence[PartitionId], cause: Exception) -> None:
        super().__init__(cause)
        self.partitions = partitions
        self.cause = cause


def _pages(path: Path, partitions: Sequence[PartitionId]) -> _Pages:
    """Yield an empty page once a read transaction is open, then the rows in pages, with checksums verified. Blocks.

    Closing the generator ends the transaction.
    """
    suspects = partitions
    try:
        with closing(open_catalog_reader(path)) as connection:
            connection.execute("BEGIN; SELECT 1 FROM partitions LIMIT 1").fetchall()
            yield partitions[0], []
            for partition in partitions:
                suspects, page, size = [partition], list[bytes](), 0
                for piece in read_slices(connection, partition):
                    verify(piece)
                    page.append(msgspec.msgpack.encode(piece))
                    size += len(page[-1])
                    if size >= PAGE_BYTES:
                        yield partition, page
                        page, size = [], 0
                if page:
                    yield partition, page
    except (Corrupt, apsw.Error) as error:
        raise _ReadError(suspects, error) from error
