"""The catalog files that a process can access, and the mapping from metadata partitions to those files."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path
from typing import Protocol, Self

from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.shared_reader import SharedReader
from objstore.metadata.state_machine.commands import Command, CommandResult
from objstore.metadata.unreplicated.writer import CatalogWriter
from objstore.model.names import PartitionId
from objstore.observability.catalog_stats import CatalogStats

__all__ = ["CatalogStore", "FixedStores", "Store", "Stores", "Writer"]


class Writer(Protocol):
    """Commits commands to a catalog file: `CatalogWriter`, or a proxy for the process that owns the file."""

    def submit(self, partition: PartitionId, command: Command) -> Awaitable[CommandResult]:
        """Queue a catalog command. The awaitable returns the command's result once the commit is durable."""
        ...


class Store(Protocol):
    """This process's access to one catalog file: a writer and a reader."""

    @property
    def writer(self) -> Writer: ...

    @property
    def reader(self) -> CatalogReader:
        """The reader of the catalog file. In a server, it is a `SharedReader`."""
        ...


class Stores(Protocol):
    """Maps each partition to the catalog file that currently serves its reads and writes.

    If a read fails or hangs, the file that `at` or `scans` has returned last is blamed. So a lookup must not keep a reader while
    it asks for another one. It must call `at` again when it returns to a file.
    """

    def at(self, partition: PartitionId) -> Store:
        """Return the writer and reader of the catalog file that serves a partition. Raises `Unavailable` if no file does."""
        ...

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        """Return each partition that this process can read, with its catalog file's reader. Empty partitions may be omitted."""
        ...


class FixedStores:
    """Maps partitions to a fixed number of catalog files, by partition number modulo the number of files."""

    def __init__(self, stores: Sequence[Store]) -> None:
        self._stores = tuple(stores)

    def at(self, partition: PartitionId) -> Store:
        return self._stores[partition % len(self._stores)]

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        for store in self._stores:
            for partition in store.reader.partitions():
                yield store.reader, partition


class CatalogStore:
    """An unreplicated catalog file, with its writer and its reader."""

    def __init__(
        self,
        path: Path,
        *,
        on_fatal: Callable[[Exception], None],
        is_dedicated: bool = False,
        kept_bytes: int = 0,
        reserve_bytes: int | None = 0,
        allows_large_pages: bool = False,
    ) -> None:
        """Open the catalog file. For the keyword arguments, see `CatalogWriter.__init__` and `CatalogWriter.start`."""
        self.writer = CatalogWriter(
            path,
            on_fatal=on_fatal,
            kept_bytes=kept_bytes,
            reserve_bytes=reserve_bytes,
            allows_large_pages=allows_large_pages,
        )
        self.reader = SharedReader(path)
        self._is_dedicated = is_dedicated

    @property
    def stats(self) -> CatalogStats:
        return self.writer.stats

    async def __aenter__(self) -> Self:
        self.writer.start(is_dedicated=self._is_dedicated)
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self.reader.close()
        await self.writer.close()
