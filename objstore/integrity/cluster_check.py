"""The server side of `objstore-node cluster check`: verifies shards and compares catalog replicas.

The command walks the catalog in slices and sends its position with each request. Nodes keep no state, so the check ends with the
command.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

import apsw
import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.cluster.peers.peers import Peers
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.remote_drives import ClusterDrives
from objstore.integrity.extent_check import DriveFindings, ExtentCheck
from objstore.integrity.remedies import version_name
from objstore.integrity.scrub.findings import SUPERSEDED, Finding, Findings, history_of
from objstore.metadata.cluster_catalog.assembly import CatalogNode
from objstore.metadata.cluster_catalog.read_encoding import position_bytes, position_of
from objstore.metadata.replicas.inspection.comparison import (
    ReplicaReading,
    compare_replicas,
    read_replicas,
)
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.metadata.sqlite.superseded_damage import DamageHistory
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import CorruptRecord, DriveUnavailable, ObjstoreError, ShardMissing
from objstore.model.names import BucketId, DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.operating_system.clock import SystemClock
from objstore.replication.data_rings import DataRings
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.storage import ShardId
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["SLICE", "CheckRequest", "ClusterCheck", "SeenSlice"]

_REFERENCES: Final = 8
"""Extents per slice. A small number keeps the progress display moving."""
_NO_NODE: Final = "no online node has this drive"
_DAMAGED_RECORD: Final = "an object with damaged metadata in catalog partition {} (the rest of that partition was not checked)"


BucketNames = Callable[[], Awaitable[Mapping[BucketId, str]]]


class CheckRequest(msgspec.Struct, frozen=True):
    """The position of the next slice to check."""

    partition: PartitionId = PartitionId(0)
    after: bytes = b""
    """`after` of the previous response; empty at the start of a partition."""


class SeenSlice(msgspec.Struct, kw_only=True):
    """The findings of one slice."""

    partitions: int
    """The total number of partitions."""
    after: bytes = b""
    """The position of the next slice; empty at the end of the partition."""
    drives: dict[str, DriveFindings] = msgspec.field(default_factory=dict)
    """By node address and directory."""
    unreadable: list[str] = msgspec.field(default_factory=list)
    """Objects with too few intact shards to be read."""
    agreement: str = ""
    """The result of comparing the replicas. Set only in the first slice of a partition."""
    finding: str = ""
    superseded: list[str] = msgspec.field(default_factory=list)
    """Unreadable versions that the operator has dealt with."""


SLICE: Final = Method[CheckRequest, SeenSlice]("cluster.check", 3_600.0)
"""Verifies a slice of the catalog and its shards. It can include the largest objects."""
_REPLICA: Final = Method[PartitionId, dict[DriveId, ReplicaReading]]("cluster.check_replica", 600.0)
"""Reads a node's replicas of a partition."""


class ClusterCheck:
    """The RPC handlers of `cluster check` on one node."""

    def __init__(  # noqa: PLR0913, PLR0917 - the components of a node
        self,
        node: CatalogNode,
        drives: ClusterDrives,
        rings: DataRings,
        sites: DataDirectories,
        peers: Peers,
        bucket_names: BucketNames,
        control: ControlStore,
    ) -> None:
        self._superseded = Findings(control, SUPERSEDED)
        self._catalog = node.catalog
        self._partitions = node.map
        self._drives = drives
        self._rings = rings
        self._sites = sites
        self._peers = peers
        self._bucket_names = bucket_names

    def register(self, router: Router) -> None:
        router.register(SLICE, self.look)
        router.register(_REPLICA, self._read_replicas)

    async def look(self, look: CheckRequest) -> SeenSlice:
        """Check one slice. A damaged record ends the check of its partition, and other catalog errors propagate."""
        ring = self._partitions.ring
        seen = SeenSlice(partitions=0 if ring is None else ring.partitions_count)
        if not look.after:
            seen.agreement, seen.finding = await self._compare(look.partition, seen)
        after = position_of(look.after)
        try:
            found, further = await self._catalog.readable(look.partition, after, limit=_REFERENCES)
        except CorruptRecord:
            seen.unreadable.append(_DAMAGED_RECORD.format(look.partition))
            return seen
        checks = await asyncio.gather(*(self._verify(one.extent, seen) for one in found))
        if any(check.has_faults for check in checks):
            # An extent that was deleted or moved meanwhile is not a fault.
            now, _ = await self._catalog.readable(look.partition, after, limit=_REFERENCES)
            names = await self._bucket_names()
            settled = [finding for _, finding in await self._superseded.page()]
            for reference, check in zip(found, checks, strict=True):
                if reference not in now:
                    continue
                if not check.is_readable and _is_superseded(reference, settled):
                    seen.superseded.append(_name(reference, names))
                    continue
                check.report()
                if not check.is_readable:
                    seen.unreadable.append(_name(reference, names))
        seen.after = position_bytes(further)
        return seen

    async def _verify(self, extent: Extent, seen: SeenSlice) -> ExtentCheck:
        await self._rings.catch_up(extent.ring_version)
        check, names = ExtentCheck(extent, self._rings), self._places()
        for block in check.blocks():
            errors = await asyncio.gather(
                *(self._state(place.shard, place.slot) for place in block)
            )
            for place, error in zip(block, errors, strict=True):
                name = names.get(place.slot, f"drive {place.slot}") if place.slot else "no drive"
                drive = seen.drives.setdefault(name, DriveFindings())
                if isinstance(error, DriveUnavailable):
                    drive.problem = str(error)
                else:
                    check.record(place, drive, error)
        return check

    async def _state(self, shard: ShardId, slot: DriveId | None) -> ObjstoreError | None:
        """Verify a shard, and return its error or None."""
        if slot is None:
            return ShardMissing()
        if slot not in self._drives:
            return DriveUnavailable(_NO_NODE)
        try:
            await self._drives[slot].verify(shard)
        except ObjstoreError as error:
            return error
        return None

    def _places(self) -> Mapping[DriveId, str]:
        """Return the node address and directory of each drive, by slot and by drive ID."""
        address = next(view.address for view in self._peers.views() if view.state == "self")
        sites = [
            *((site.slot, site.drive_id, site.directory) for site in self._drives.others()),
            *((site.slot, site.drive_id, f"{address} {site.path}") for site in self._sites.listed),
        ]
        return {name: place for slot, drive, place in sites for name in (slot, drive)}

    # --- catalog replicas

    async def _compare(self, partition: PartitionId, seen: SeenSlice) -> tuple[str, str]:
        """Compare the replicas of a partition. Return the `Agreement` value and an explanation, and add drives to `seen`."""
        ring = self._partitions.ring
        if ring is None:
            return "", ""
        local = await self._read_replicas(partition)
        # Replicas on nodes that do not respond count as missing.
        remote, _ = await _REPLICA.broadcast(self._peers.others, partition)
        readings = {
            drive: {partition: reading}
            for told in (local, *remote.values())
            for drive, reading in told.items()
        }
        homes = {partition: frozenset(ring.homes(partition))}
        for drive in homes[partition]:
            problem = "" if drive in readings else await self._why_offline(drive)
            # No shard brings a catalog drive into the report.
            if problem or is_catalog_drive(drive):
                place = self._places().get(drive, f"drive {drive}")
                seen.drives[place] = DriveFindings(problem=problem)
        for _, agreement, text in compare_replicas(homes, readings):
            return agreement.value, self._as_people_say(text)
        return "", ""

    async def _why_offline(self, drive: DriveId) -> str:
        """Return "" for a drive that is in service, and may still be waiting for its replica."""
        slots = {site.drive_id: site.slot for site in self._drives.others()}
        slots |= {site.drive_id: site.slot for site in self._sites.listed}
        if drive not in slots or (found := self._drives.get(slots[drive])) is None:
            return _NO_NODE
        try:
            if isinstance(found, OfflineDrive):
                await found.ping()
        except DriveUnavailable as error:
            return str(error)
        return ""

    def _as_people_say(self, text: str) -> str:
        for drive, place in self._places().items():
            text = text.replace(drive, place)
        return text

    async def _read_replicas(self, partition: PartitionId) -> dict[DriveId, ReplicaReading]:
        """Open only the files that should have the partition: on a large node, opening all would take most of the time."""
        ring = self._partitions.ring
        files = {
            site.drive_id: site.directory / CATALOG_FILE_NAME
            for site in self._sites.listed
            if site.drive is not None and (ring is None or site.drive_id in ring.homes(partition))
        }
        history = history_of(await self._superseded.page(), SystemClock().now())
        return await asyncio.to_thread(lambda: dict(_read(files, partition, history)))


def _read(
    files: Mapping[DriveId, Path], partition: PartitionId, history: DamageHistory
) -> Iterator[tuple[DriveId, ReplicaReading]]:
    """Read the replicas of a partition; blocks."""
    for drive, path in files.items():
        try:
            found = read_replicas(path, partition, history)
        except (ObjstoreError, apsw.Error) as error:
            yield drive, ReplicaReading(0, b"", b"", str(error))
        else:
            yield from ((drive, reading) for reading in found.values())


def _is_superseded(reference: Reference, settled: Iterable[Finding]) -> bool:
    """The node that runs the check may have no replica to decide from, so it relies on the scrub's list."""
    return any(
        one.data_id == reference.extent.data_id or one.subject.upload_id == reference.upload_id
        for one in settled
    )


def _name(reference: Reference, buckets: Mapping[BucketId, str]) -> str:
    """Return the printable name of the object or upload that an extent belongs to."""
    bucket = "" if reference.bucket_id is None else buckets.get(reference.bucket_id, "?")
    if reference.upload_id:
        return f"{bucket}: part of upload {reference.upload_id}"
    return version_name(bucket, reference.key, reference.version_id or "")
