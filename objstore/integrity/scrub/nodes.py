"""The scrub's view of the cluster: calls to any node, including this one, and the catalog files that each node has."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, NamedTuple, TypeVar

import msgspec

from objstore.cluster.stored_rings import METADATA_RINGS, newest_ring
from objstore.integrity.scrub import calls
from objstore.integrity.scrub.parts import ScrubParts
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import DriveId, PartitionId
from objstore.placement import Ring
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import SizedMethod
from objstore.rpc.router import is_unknown_method

__all__ = ["Nodes", "Survey"]

Request = TypeVar("Request")
Response = TypeVar("Response")


class Survey(NamedTuple):
    """The catalog files that could be reached at one time."""

    files: dict[DriveId, calls.CatalogFile]
    ring: Ring | None
    """None if the catalog has no replicas."""
    silent: dict[str, str]
    """The cause for each node that did not respond, by node ID."""

    def homes(self, partition: PartitionId) -> Sequence[DriveId]:
        """Return the drives that should hold a partition."""
        return list(self.files) if self.ring is None else self.ring.homes(partition)

    def holders(self, partition: PartitionId) -> list[DriveId]:
        """Return the drives that have a replica of a partition. During a rebalance they can differ from `homes`.

        A drive keeps its rows after its replica has moved away. They no longer count once all `homes` have caught up with them.
        """
        found = [drive for drive, file in self.files.items() if partition in file.partitions]
        homes = self.homes(partition)
        if not all(home in found for home in homes):
            return found
        reached = min((self.applied(home, partition) for home in homes), default=0)
        return [one for one in found if one in homes or self.applied(one, partition) > reached]

    def newest_first(self, partition: PartitionId) -> list[DriveId]:
        return sorted(self.holders(partition), key=lambda drive: -self.applied(drive, partition))

    def applied(self, drive: DriveId, partition: PartitionId) -> int:
        file = self.files.get(drive)
        summary = None if file is None else file.partitions.get(partition)
        return 0 if summary is None else summary.applied

    def is_blank(self, drive: DriveId, partition: PartitionId) -> bool:
        """Return whether a drive's file can be read, and has not received a partition yet."""
        file = self.files.get(drive)
        return file is not None and not file.damage and not self.applied(drive, partition)

    def partitions(self) -> list[PartitionId]:
        """Return the partitions that have rows to verify."""
        summaries = (item for file in self.files.values() for item in file.partitions.items())
        return sorted({partition for partition, summary in summaries if summary.has_rows})

    def missing(self) -> dict[DriveId, str]:
        """Return the drives of the ring that were not reached, each with the reason."""
        members = () if self.ring is None else self.ring.members
        return {
            member.drive: self.silent.get(member.node, f"drive {member.drive} is offline")
            for member in members
            if member.drive not in self.files
        }


class Nodes:
    """Sends the scrub's calls. `local` serves a call on this node, by method name."""

    def __init__(self, parts: ScrubParts, local: Callable[[str, Any], Awaitable[Any]]) -> None:
        self._control = parts.control
        self._peers = () if parts.peers is None else parts.peers
        self._has_replicas = parts.host is not None
        self._local = local
        self._owners: dict[DriveId, RemoteNode | None] = {}

    async def call(
        self, drive: DriveId, method: SizedMethod[Request, Response], request: Request
    ) -> Response:
        """Call the node that had a drive at the last survey."""
        if drive not in self._owners:
            raise DriveUnavailable("the drive is offline")
        return await self._call(self._owners[drive], method, request)

    async def slices(
        self, survey: Survey, partition: PartitionId, start: calls.RowPosition
    ) -> AsyncIterator[calls.RowSlice]:
        """Yield the rows after a position from the newest replica. A position in a bucket limits them to that bucket."""
        drive = next(iter(survey.newest_first(partition)), DriveId(""))
        after: calls.RowPosition | None = start
        while after is not None:
            request = calls.SliceRequest(drive, partition, after, start.bucket_id, 2**62)
            found = await self.call(drive, calls.READ_SLICE, request)
            yield found
            after = found.end

    async def survey(self, bucket_id: bytes = b"") -> Survey:
        ring = await newest_ring(self._control, METADATA_RINGS) if self._has_replicas else None
        survey, owners = Survey({}, ring, {}), {}
        for node, response in (
            await self._call_all(calls.SURVEY, calls.SurveyRequest(bucket_id))
        ).items():
            if not isinstance(response, ObjstoreError):
                for drive, file in response.items():
                    path = file.path if node is None else f"{node.address} {file.path}"
                    survey.files[drive] = msgspec.structs.replace(file, path=path)
                    owners[drive] = node
            elif node is not None:
                is_old = is_unknown_method(response)
                state = (
                    "is starting or runs a version without the scrub"
                    if is_old
                    else "does not respond"
                )
                survey.silent[node.node_id] = f"node {node.address} {state}"
        self._owners = owners
        return survey

    async def _call_all(
        self, method: SizedMethod[Request, Response], request: Request
    ) -> dict[RemoteNode | None, Response | ObjstoreError]:
        async def attempt(node: RemoteNode | None) -> Response | ObjstoreError:
            try:
                return await self._call(node, method, request)
            except ObjstoreError as error:
                return error

        nodes = [None, *self._peers]
        return dict(zip(nodes, await asyncio.gather(*map(attempt, nodes)), strict=True))

    async def _call(
        self, node: RemoteNode | None, method: SizedMethod[Request, Response], request: Request
    ) -> Response:
        if node is None:
            response: Response = await self._local(method.name, request)
            return response
        if not node.is_connected:
            raise DriveUnavailable(f"node {node.address} does not respond")
        # Slices and rows are too large for the framed connection, which also carries the heartbeats.
        return await method.call(node, request, framed_bytes_max=-1)
