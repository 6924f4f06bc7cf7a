"""Partition export for backups: the leader serves one snapshot of a partition in pages.

An export holds a read transaction on the leader's file, so all its pages show the partition at the same log index. A quorum read
check before the first page guarantees that this state has every acknowledged write. An export that its client abandons is closed
after `IDLE_S`, because an open read transaction keeps the WAL growing.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Generator
from contextlib import closing
from pathlib import Path
from typing import Final

import apsw
import msgspec

from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.partition_rows import read_slices, verify
from objstore.model.errors import Corrupt, CorruptRecord, NotLeader, Unavailable
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.rpc.method import SizedMethod
from objstore.rpc.router import Router

__all__ = ["EXPORT_PARTITION", "ExportPage", "ExportRequest", "PartitionExport"]

IDLE_S: Final = 60.0
PAGE_BYTES: Final = MIB
"""The target size of an export page. Batches of rows are added until the page reaches or exceeds this size."""

_Pages = Generator[list[bytes], None, None]


class ExportRequest(msgspec.Struct, frozen=True):
    """A request for the first or next page of a partition export."""

    partition: PartitionId
    token: str = ""
    """The continuation token from the previous export page, or empty to start a new export of the partition's current state."""


class ExportPage(msgspec.Struct, frozen=True):
    """One page of the rows of an exported partition snapshot. The last page is empty."""

    slices: list[bytes]
    """Batches of the exported partition's rows. Each batch is a `Slice` encoded in MessagePack."""
    token: str = ""
    """A single-use token for the next page. It is empty after the last page."""


EXPORT_PARTITION: Final = SizedMethod[ExportRequest, ExportPage]("led.export", 30.0)
"""The RPC that returns one export page from a partition's leader. After any error, the client must restart the export."""


class PartitionExport:
    """The RPC handler that serves partition snapshots to backups, page by page."""

    def __init__(self, host: NodeHost) -> None:
        self._host = host
        self._open: dict[str, tuple[_Pages, asyncio.TimerHandle]] = {}

    def register(self, router: Router) -> None:
        router.register(EXPORT_PARTITION, self._page)

    async def _page(self, request: ExportRequest) -> ExportPage:
        partition = request.partition
        if not request.token:
            await self._host.check_leadership([partition])
        store = self._host.at(partition)
        pages = self._take(request.token) if request.token else _pages(store.path, partition)
        try:
            slices = await asyncio.to_thread(next, pages, list[bytes]())
        except (Corrupt, apsw.Error) as error:
            await self._host.suspect(store, [partition], error)  # so that the replica is replaced
            raise CorruptRecord(f"the leader cannot read its replica: {error}") from error
        if self._host.at(partition) is not store:  # a former leader may have dropped its rows
            raise NotLeader("another replica is now the leader", partition=partition)
        if not slices:
            return ExportPage([])
        token = os.urandom(8).hex()
        timer = asyncio.get_running_loop().call_later(IDLE_S, lambda: self._take(token).close())
        self._open[token] = pages, timer
        return ExportPage(slices, token)

    def _take(self, token: str) -> _Pages:
        if token not in self._open:
            raise Unavailable("the snapshot has expired")
        pages, timer = self._open.pop(token)
        timer.cancel()
        return pages


def _pages(path: Path, partition: PartitionId) -> _Pages:
    """Yield a partition's rows in pages, with checksums verified, from one read transaction. Uses blocking I/O.

    Closing the generator ends the transaction.
    """
    with closing(open_catalog_reader(path)) as connection:
        connection.execute("BEGIN")
        page, size = list[bytes](), 0
        for piece in read_slices(connection, partition):
            verify(piece)
            page.append(msgspec.msgpack.encode(piece))
            size += len(page[-1])
            if size >= PAGE_BYTES:
                yield page
                page, size = [], 0
    if page:
        yield page
