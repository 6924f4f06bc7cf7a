"""Repetition of the catalog commands that remove one batch of rows (`objstore.metadata.state_machine.purge`)."""

from __future__ import annotations

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import Purged, PurgeShard, PurgeTombstones
from objstore.model.names import PartitionId
from objstore.service.ports import Ids

__all__ = ["purge"]


async def purge(
    catalog: Catalog, ids: Ids, partition: PartitionId, command: PurgeShard | PurgeTombstones
) -> None:
    """Submit a command, and repeat it under new operation IDs until no rows are left."""
    while await catalog.submit_to(partition, command) == Purged(is_complete=False):
        command = replace(command, op_id=ids.op())
