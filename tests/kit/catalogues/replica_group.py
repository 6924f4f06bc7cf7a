"""A replicated catalogue on directories of a test: stores, keeper, and the control store that names leaders."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import ControlStore
from objstore.consensus import Membership, ReplicaId
from objstore.metadata import partitioning
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.replicas.local_coordinator import LocalCoordinator
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.replicas.transfer.transport import LocalTransport
from objstore.model.names import PartitionId

__all__ = ["ReplicaGroup", "open_group"]

_NAMES = ("d0", "d1", "d2")
_RETRY_TIMEOUT_S = 600.0
"""On a busy machine every store looks slow at times. Whoever is to be refused is refused without any patience."""


class ReplicaGroup:
    """Three stores, one for each directory `d0`, `d1`, `d2`, that hold every partition."""

    def __init__(
        self,
        directory: Path,
        control: ControlStore,
        *,
        vfs: str | None = None,
        kept_bytes: int = 0,
        names: Sequence[str] = _NAMES,
    ) -> None:
        self.directory = directory
        self._vfs = vfs
        self._kept_bytes = kept_bytes
        self.names = tuple(map(ReplicaId, names))
        self.transport = LocalTransport()
        self.keeper = LocalCoordinator(control, self.wanted(self.names))
        self.catalog = ReplicatedCatalog(self.keeper, self.keeper.followers)
        self.keeper.retry_timeout_s = self.catalog.retry_timeout_s = _RETRY_TIMEOUT_S

    def wanted(self, names: tuple[ReplicaId, ...]) -> dict[PartitionId, tuple[ReplicaId, ...]]:
        """Return a ring in which these replicas hold every partition."""
        return {PartitionId(number): names for number in range(partitioning.PARTITIONS_COUNT)}

    def open(self, name: str) -> ReplicaStore:
        """Open the store of a directory and start it."""
        path = self.directory / name
        path.mkdir(exist_ok=True)
        store = ReplicaStore(
            path / "catalog.sqlite",
            ReplicaId(name),
            self.transport,
            on_report=self.keeper.on_report,
            on_failure=self.keeper.on_failure,
            vfs=self._vfs,
            kept_bytes=self._kept_bytes,
        )
        store.start()
        return store

    async def found(self, store: ReplicaStore) -> None:
        """Make the founding replicas of a store."""
        members = Membership(tuple(sorted(self.names)))
        await store.bootstrap(
            {PartitionId(number): members for number in range(partitioning.PARTITIONS_COUNT)}
        )

    async def start(self) -> None:
        """Open all stores and name leaders."""
        for name in self.names:
            store = self.open(name)
            await self.found(store)
            self.keeper.add(store)
        await self.keeper.open()


@asynccontextmanager
async def open_group(
    directory: Path, *, vfs: str | None = None, kept_bytes: int = 0, names: Sequence[str] = _NAMES
) -> AsyncIterator[ReplicaGroup]:
    """Open a group for the length of the block; stores that are left are closed."""
    async with SqliteControlStore.open(directory / "control.sqlite") as control:
        group = ReplicaGroup(directory, control, vfs=vfs, kept_bytes=kept_bytes, names=names)
        await group.start()
        jobs = asyncio.gather(group.keeper.run())
        try:
            yield group
        finally:
            jobs.cancel()
            await asyncio.gather(jobs, return_exceptions=True)
            for store in group.keeper.stores:
                await store.close()
