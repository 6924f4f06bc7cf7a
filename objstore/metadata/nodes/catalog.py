"""The cluster catalog: sends each request to the leader of its partition, on this node or another.

A call that finds no leader, or loses its connection, is retried with the same operation ID until the retry timeout, so a client
sees only latency. A listing of a spread bucket requests a page from each node that leads some of it, and merges the pages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from functools import partial
from time import monotonic
from typing import Any, Final, TypeVar

from msgspec.msgpack import Decoder, encode

from objstore.consensus import ReplicaId
from objstore.metadata.catalog import (
    DueItem,
    ListPage,
    PartitionState,
    UploadsPage,
    VersionsPage,
    VersionState,
)
from objstore.metadata.lookups import SqlCatalog, sum_usages
from objstore.metadata.nodes.bucket_read import BucketRead
from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.nodes.local_partitions import (
    GATHER,
    READ,
    SUBMIT,
    GatherRequest,
    LocalPartitions,
    PartitionRequest,
    Submitted,
    Votes,
)
from objstore.metadata.nodes.partition_map import PartitionMap
from objstore.metadata.nodes.quorum_read import Claim
from objstore.metadata.nodes.requests import LARGE, Walk, position_bytes, position_of
from objstore.metadata.pages import (
    CURRENT_PAGES,
    UPLOAD_PAGES,
    VERSION_PAGES,
    PageKind,
    PageRequest,
    merged_page,
)
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.replicas.catalog import given_up, turned_away
from objstore.metadata.replicas.host import RETRY_TIMEOUT_S
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.reference_walk import Reference, ReferencePosition
from objstore.metadata.state_machine.commands import Command, CommandResult, Garbage
from objstore.metadata.state_machine.records import RepairItem, RepairPosition
from objstore.model.changes import LogPage
from objstore.model.errors import NotLeader, SlowDown, StorageFull, Unavailable
from objstore.model.instant import Instant
from objstore.model.names import BucketId, ObjectKey, PartitionId, UploadId, VersionId
from objstore.model.objects import (
    BucketRecord,
    Extent,
    ObjectVersion,
    Part,
    Upload,
    Usage,
    Versioning,
)
from objstore.rpc.client import RemoteNode

__all__ = ["ClusterCatalog"]

T = TypeVar("T")

LOOK_S: Final = 0.05
"""How often it is asked again while a leader is about to begin."""
RPC_BYTES_MAX: Final = 256 * 1024
"""A longer request would delay heartbeats."""
FRAMED_ROWS_MAX: Final = 16
"""A page of so few entries stays below `RPC_BYTES_MAX`."""

_STATE: Final = Decoder(VersionState)
_LIST: Final = Decoder(ListPage)
_VERSIONS: Final = Decoder(VersionsPage)
_UPLOADS: Final = Decoder(UploadsPage)
_UPLOAD: Final = Decoder(Upload)
_PARTS: Final = Decoder(list[Part])
_VERSIONING: Final = Decoder(Versioning)
_USAGE: Final = Decoder(Usage)
_PARTITION_STATES: Final = Decoder(list[PartitionState])
_LOG_PAGES: Final = Decoder(list[LogPage])
_EXTENTS: Final = Decoder(tuple[list[Extent], bytes])
_REFERENCES: Final = Decoder(tuple[list[Reference], bytes])


class ClusterCatalog:
    """Satisfies `Catalog`."""

    def __init__(self, partitions: PartitionMap, host: NodeHost, led: LocalPartitions) -> None:
        self.retry_timeout_s = RETRY_TIMEOUT_S
        self._map = partitions
        self._host = host
        self._led = led
        self._writes = SqlCatalog(_Writers(self.submit_to))

    # --- what concerns a key

    async def find(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        version_id: VersionId | None = None,
        *,
        with_data: bool = True,
    ) -> VersionState:
        """See `Catalog`."""
        return await self._of_key(
            "find", _STATE, bucket, key, version_id=version_id, with_data=with_data
        )

    async def find_upload(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId
    ) -> Upload:
        """See `Catalog`."""
        return await self._of_key("find_upload", _UPLOAD, bucket, key, upload_id=upload_id)

    async def list_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, *, after: int, limit: int
    ) -> Sequence[Part]:
        """See `Catalog`."""
        shape = {"upload_id": upload_id, "after": after, "limit": limit}
        return await self._of_key("list_parts", _PARTS, bucket, key, **shape)

    async def find_parts(
        self, bucket: BucketRecord, key: ObjectKey, upload_id: UploadId, numbers: Sequence[int]
    ) -> Sequence[Part]:
        """See `Catalog`."""
        wanted = {"upload_id": upload_id, "numbers": numbers}
        return await self._of_key("find_parts", _PARTS, bucket, key, **wanted)

    async def submit(self, bucket: BucketRecord, key: ObjectKey, command: Command) -> CommandResult:
        """See `Catalog`."""
        return await self._writes.submit(bucket, key, command)

    async def submit_all(self, bucket: BucketRecord, make: type[Command], **fields: Any) -> None:
        """See `Catalog`."""
        await self._writes.submit_all(bucket, make, **fields)

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        """See `Catalog`."""

        async def submit() -> CommandResult:
            node = self._leader(partition)
            if node is None:
                return await self._led.submit(partition, command)
            request = Submitted(partition, command)  # type: ignore[arg-type]  # every command is one of `AnyCommand`
            call = SUBMIT.call(node, request, framed_bytes_max=RPC_BYTES_MAX)
            return await self._unless_moved([partition], call)

        return await self._retrying([partition], submit)

    # --- what concerns a bucket

    async def list_current(
        self, bucket: BucketRecord, *, prefix: bytes, delimiter: bytes, after: bytes, limit: int
    ) -> ListPage:
        """See `Catalog`."""
        shape = {"prefix": prefix, "delimiter": delimiter, "after": after, "limit": limit}
        return await self._list("list_current", _LIST, CURRENT_PAGES, bucket, shape)

    async def list_versions(
        self,
        bucket: BucketRecord,
        *,
        prefix: bytes,
        delimiter: bytes,
        after: tuple[bytes, VersionId | None],
        limit: int,
        with_arrivals: bool = False,
    ) -> VersionsPage:
        """See `Catalog`."""
        shape = {"prefix": prefix, "delimiter": delimiter, "after": after, "limit": limit}
        shape["with_arrivals"] = with_arrivals
        return await self._list("list_versions", _VERSIONS, VERSION_PAGES, bucket, shape)

    async def list_uploads(
        self,
        bucket: BucketRecord,
        *,
        prefix: bytes,
        delimiter: bytes,
        after: tuple[bytes, UploadId | None],
        limit: int,
    ) -> UploadsPage:
        """See `Catalog`."""
        shape = {"prefix": prefix, "delimiter": delimiter, "after": after, "limit": limit}
        return await self._list("list_uploads", _UPLOADS, UPLOAD_PAGES, bucket, shape)

    async def usage(self, bucket: BucketRecord) -> Usage:
        """See `Catalog`."""
        if bucket.spread == 1:
            return await self._of_first_partition("usage", _USAGE, bucket)
        return sum_usages(await self._of_all_leaders("usage", _USAGE, bucket))

    async def partition_states(self, bucket: BucketRecord) -> Sequence[PartitionState]:
        """See `Catalog`."""
        found = await self._of_all_leaders("partition_states", _PARTITION_STATES, bucket)
        return [state for of_node in found for state in of_node]

    async def versioning(self, bucket: BucketRecord) -> Versioning:
        """See `Catalog`."""
        return await self._of_first_partition("versioning", _VERSIONING, bucket)

    # --- what waits for somebody: each node sees to what it leads

    async def garbage(
        self, *, before_ms: int, limit: int, after: Mapping[PartitionId, int] | None = None
    ) -> Sequence[tuple[PartitionId, Garbage]]:
        """See `Catalog`; of what is led here."""
        shape = {"before_ms": before_ms, "limit": limit, "after": after or {}}
        found: Sequence[tuple[PartitionId, Garbage]] = await self._led.read("garbage", (), shape)
        return found

    async def repairs(
        self, *, limit: int, after: Mapping[PartitionId, RepairPosition] | None = None
    ) -> Sequence[tuple[PartitionId, RepairItem]]:
        """See `Catalog`; of what is led here."""
        shape = {"limit": limit, "after": after or {}}
        found: Sequence[tuple[PartitionId, RepairItem]] = await self._led.read("repairs", (), shape)
        return found

    async def changes(
        self, bucket: BucketRecord, after: Mapping[PartitionId, int], limit: int
    ) -> Sequence[LogPage]:
        """See `Catalog`."""
        partitions, arguments = list(after), {"bucket": bucket, "after": after, "limit": limit}
        if len(partitions) == 1:
            return await self._of_partition("changes", _LOG_PAGES, partitions[0], arguments)

        async def look() -> Sequence[list[LogPage]]:
            read, weights = self._bucket_read("changes", _LOG_PAGES, partitions)
            return await read.call(dict.fromkeys(range(len(weights)), arguments))

        return [page for of_node in await self._retrying(partitions, look) for page in of_node]

    async def local_changes(
        self, bucket_id: BucketId, partition: PartitionId, after: int, limit: int
    ) -> LogPage:
        """See `Catalog`."""
        if not self._map.is_local(partition):
            raise NotLeader("another node leads the partition", partition=partition)
        return await self._led.catalog.local_changes(bucket_id, partition, after, limit)

    async def local_versions(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        names: Sequence[tuple[ObjectKey, VersionId]],
    ) -> Sequence[ObjectVersion | None]:
        """See `Catalog`."""
        if not self._map.is_local(partition):
            raise NotLeader("another node leads the partition", partition=partition)
        return await self._led.catalog.local_versions(bucket_id, partition, names)

    async def local_version_names(
        self,
        bucket_id: BucketId,
        partition: PartitionId,
        after: tuple[bytes, int] | None,
        limit: int,
    ) -> Sequence[tuple[ObjectKey, VersionId, int]]:
        """See `Catalog`."""
        if not self._map.is_local(partition):
            raise NotLeader("another node leads the partition", partition=partition)
        return await self._led.catalog.local_version_names(bucket_id, partition, after, limit)

    async def change_logs(self) -> Sequence[LogPage]:
        """See `Catalog`."""
        return await self._led.catalog.change_logs()

    async def due(self, *, lane: int, until: Instant, limit: int) -> Sequence[DueItem]:
        """See `Catalog`."""
        shape = {"lane": lane, "until": until, "limit": limit}
        found: Sequence[DueItem] = await self._led.read("due", (), shape)
        return found

    # --- walks through a partition

    async def references(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """See `Catalog`."""
        return await self._walk("references", _EXTENTS, partition, after, limit)

    async def extents(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Extent], ReferencePosition | None]:
        """See `ReplicatedCatalog`."""
        return await self._walk("extents", _EXTENTS, partition, after, limit)

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        """See `ReplicatedCatalog`."""
        return await self._walk("readable", _REFERENCES, partition, after, limit)

    async def _walk(
        self,
        name: str,
        decoder: Decoder[tuple[list[T], bytes]],
        partition: PartitionId,
        after: ReferencePosition | None,
        limit: int,
    ) -> tuple[Sequence[T], ReferencePosition | None]:
        """Go on through a partition at whoever leads it now."""

        async def look() -> tuple[Sequence[T], ReferencePosition | None]:
            node = self._leader(partition)
            if node is None:
                arguments = {"partition": partition, "after": after, "limit": limit}
                local: tuple[Sequence[T], ReferencePosition | None] = await self._led.read(
                    name, [partition], arguments
                )
                return local
            walk = encode(Walk(partition, position_bytes(after), limit))
            request = PartitionRequest(name, (partition,), walk)
            call = READ.call(node, request, framed_bytes_max=0)
            found, further = decoder.decode(await self._unless_moved([partition], call))
            return found, position_of(further)

        return await self._retrying([partition], look)

    # --- routing and retries

    async def _of_key(
        self,
        name: str,
        decoder: Decoder[T],
        bucket: BucketRecord,
        key: ObjectKey,
        **more: Any,
    ) -> T:
        """Ask whoever leads a key."""
        partition = partition_of(bucket.bucket_id, bucket.spread, key)
        arguments = {"bucket": bucket, "key": key, **more}
        return await self._of_partition(name, decoder, partition, arguments)

    async def _of_partition(
        self, name: str, decoder: Decoder[T], partition: PartitionId, arguments: Mapping[str, Any]
    ) -> T:
        async def look() -> T:
            return await self._read(self._leader(partition), name, [partition], decoder, arguments)

        return await self._retrying([partition], look)

    async def _of_first_partition(
        self, name: str, decoder: Decoder[T], bucket: BucketRecord, **more: Any
    ) -> T:
        partition = partitions_of(bucket.bucket_id, bucket.spread)[0]
        return await self._of_partition(name, decoder, partition, {"bucket": bucket, **more})

    async def _of_all_leaders(
        self, name: str, decoder: Decoder[T], bucket: BucketRecord
    ) -> Sequence[T]:
        """Return one result for each node that leads partitions of a spread bucket."""
        partitions = partitions_of(bucket.bucket_id, bucket.spread)

        async def look() -> Sequence[T]:
            read, weights = self._bucket_read(name, decoder, partitions)
            return await read.call({node: {"bucket": bucket} for node in range(len(weights))})

        return await self._retrying(partitions, look)

    async def _list(
        self,
        name: str,
        decoder: Decoder[T],
        kind: PageKind[T],
        bucket: BucketRecord,
        shape: Mapping[str, Any],
    ) -> T:
        if bucket.spread == 1:
            return await self._of_first_partition(name, decoder, bucket, **shape)
        partitions = partitions_of(bucket.bucket_id, bucket.spread)

        async def look() -> T:
            read, weights = self._bucket_read(name, decoder, partitions)

            async def fetch(requests: Sequence[PageRequest]) -> Sequence[T]:
                return await read.call(
                    {
                        source: {**shape, "bucket": bucket, "after": after, "limit": limit}
                        for source, after, limit in requests
                    }
                )

            return await merged_page(kind, weights, fetch, shape["after"], shape["limit"])

        return await self._retrying(partitions, look)

    def _bucket_read(
        self, name: str, decoder: Decoder[T], partitions: Sequence[PartitionId]
    ) -> tuple[BucketRead[T], Sequence[int]]:
        """Prepare a read from the current leaders. Also return how many of the partitions each node leads."""
        names, ring = self._map.names, self._map.ring
        claims = [Claim(p, (named := names[p]).epoch, named.leader) for p in partitions]
        by_replica: dict[ReplicaId, list[PartitionId]] = {}
        for claim in claims:
            by_replica.setdefault(claim.leader, []).append(claim.partition)
        led: dict[RemoteNode | None, list[PartitionId]] = {}
        for group in by_replica.values():
            led.setdefault(self._leader(group[0]), []).extend(group)
        # If at most one node is left out, the responses include a majority of every three voters.
        if ring is None or len({member.node for member in ring.members}) > len(led) + 1:
            claims = []
        nodes = [partial(self._gather, node, name, group, decoder) for node, group in led.items()]
        return BucketRead(nodes, claims), [len(group) for group in led.values()]

    async def _gather(
        self,
        node: RemoteNode | None,
        name: str,
        partitions: Sequence[PartitionId],
        decoder: Decoder[T],
        arguments: Mapping[str, Any],
        claims: Sequence[Claim],
    ) -> tuple[T, Votes]:
        if node is None:
            return await self._led.gather(name, partitions, arguments, claims)
        request = GatherRequest(
            PartitionRequest(name, tuple(partitions), encode(arguments)), claims
        )
        is_large = arguments.get("limit", 0) > (0 if name == "changes" else FRAMED_ROWS_MAX)
        call = GATHER.call(node, request, framed_bytes_max=0 if is_large else RPC_BYTES_MAX)
        response = await self._unless_moved(partitions, call)
        return decoder.decode(response.result), response.votes

    def _leader(self, partition: PartitionId) -> RemoteNode | None:
        """Return the other node that leads a partition, None for this one; raise `NotLeader` where nobody can be asked."""
        if self._map.is_local(partition):
            return None
        node = self._map.home_of(self._map.names[partition].leader)
        if node is None or not node.is_connected:
            raise NotLeader("the leader cannot be reached", partition=partition)
        return node

    async def _read(
        self,
        node: RemoteNode | None,
        name: str,
        partitions: Sequence[PartitionId],
        decoder: Decoder[T],
        arguments: Mapping[str, Any],
    ) -> T:
        if node is None:
            local = self._led.read(name, partitions, arguments)
            return await local  # type: ignore[no-any-return]  # what the port says
        request = PartitionRequest(name, tuple(partitions), encode(arguments))
        call = READ.call(node, request, framed_bytes_max=0 if name in LARGE else RPC_BYTES_MAX)
        return decoder.decode(await self._unless_moved(partitions, call))

    async def _unless_moved(
        self, partitions: Iterable[PartitionId], call: Coroutine[Any, Any, T]
    ) -> T:
        """Return the response, or raise `NotLeader` once another leader is assigned: an isolated node may never respond."""
        task = asyncio.get_running_loop().create_task(call)
        self._map.give_up_with(partitions, task)
        try:
            return await task
        except asyncio.CancelledError:
            caller = asyncio.current_task()
            if caller is not None and caller.cancelling():
                raise
            raise NotLeader("another leader was assigned; the outcome is unknown") from None

    async def _retrying(
        self, partitions: Sequence[PartitionId], call: Callable[[], Awaitable[T]]
    ) -> T:
        """Make a call again and again until it is answered, or refused for lack of room."""
        until = monotonic() + self.retry_timeout_s
        failure: Exception | None = None
        while True:
            try:
                return await call()
            except (SlowDown, StorageFull) as error:
                raise turned_away(error, after=failure) from failure
            except (Unavailable, NotLeader, TimeoutError) as error:
                failure = error
            left_s = until - monotonic()
            if left_s <= 0:
                raise given_up(failure)
            waiting = self._host if all(map(self._map.is_local, partitions)) else self._map
            await waiting.wait_for_change(min(left_s, LOOK_S))


class _Writers:
    """Lets `SqlCatalog` make commands for partitions that are anywhere."""

    def __init__(self, submit: Callable[[PartitionId, Command], Awaitable[CommandResult]]) -> None:
        self.submit = submit

    @property
    def writer(self) -> _Writers:
        """See `Store`."""
        return self

    @property
    def reader(self) -> CatalogReader:
        """See `Store`."""
        raise NotImplementedError

    def at(self, _partition: PartitionId) -> _Writers:
        """See `Stores`."""
        return self

    def scans(self) -> Iterable[tuple[CatalogReader, PartitionId]]:
        """See `Stores`."""
        return ()
