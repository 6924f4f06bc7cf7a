"""The versioning state of a bucket, which each of its partitions stores.

In a spread bucket a change has a generation above all stored ones, and each partition keeps the latest change that it has seen.
If a change is interrupted, the partitions differ until it is written to the rest:

* A read does that before it responds, so it never reports a state that is not in force for every key.
* The bucket recovery job does it without a client. It finds the change by an item in the control store, which exists while the
  change is in flight.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from objstore.cluster.control.keys import VERSIONING_CHANGES
from objstore.cluster.control.store import ControlStore, Item
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.bucket_partitions import versioning_rank
from objstore.metadata.state_machine.commands import AdvanceVersioning, SetVersioning
from objstore.model.errors import NoSuchBucket, Unavailable
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord, Versioning
from objstore.service.ports import Ids

__all__ = ["BucketVersioning"]


class BucketVersioning:
    """Reads and changes the versioning state."""

    def __init__(self, control: ControlStore, catalog: Catalog, ids: Ids) -> None:
        self._control = control
        self._catalog = catalog
        self._ids = ids

    async def get(self, bucket: BucketRecord, now: Instant) -> Versioning:
        """Return the state, after completing any change that has reached only some partitions."""
        if bucket.spread == 1:
            return await self._catalog.versioning(bucket)
        states = await self._catalog.partition_states(bucket)
        changes = {(state.generation, state.versioning) for state in states}
        generation, versioning = max(changes, key=lambda change: versioning_rank(*change))
        if len(changes) > 1:
            await self._advance(bucket, generation, versioning, now)
        return versioning

    async def put(self, bucket: BucketRecord, versioning: Versioning, now: Instant) -> None:
        """Change the state. It is in force for every write that begins afterwards."""
        if bucket.spread == 1:
            await self._catalog.submit_all(
                bucket, SetVersioning, op_id=self._ids.op(), at=now, versioning=versioning
            )
            return
        latest = max(state.generation for state in await self._catalog.partition_states(bucket))
        key = VERSIONING_CHANGES + self._ids.op().hex()
        await self._control.put(key, bucket.name.encode())
        await self._advance(bucket, latest + 1, versioning, now)
        with suppress(Unavailable):  # The recovery job deletes it.
            await self._control.delete(key)

    async def unfinished(self) -> Sequence[Item]:
        """Return the items of the changes that are in flight or were interrupted."""
        return await self._control.list(VERSIONING_CHANGES)

    async def finish(self, item: Item, bucket: BucketRecord | None, now: Instant) -> None:
        """Complete an interrupted change, if it reached any partition. `bucket` is the one that the item names."""
        if bucket is not None:
            with suppress(NoSuchBucket):
                await self.get(bucket, now)
        await self._control.delete(item.key)

    async def _advance(
        self, bucket: BucketRecord, generation: int, versioning: Versioning, now: Instant
    ) -> None:
        await self._catalog.submit_all(
            bucket,
            AdvanceVersioning,
            op_id=self._ids.op(),
            at=now,
            versioning=versioning,
            generation=generation,
        )
