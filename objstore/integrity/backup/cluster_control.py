"""The control store of a cluster backup: the cluster's buckets and identities, with the layout of a one-drive store."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from objstore.cluster.control.keys import CONFIGURATIONS, IN_BACKUP, declaration_of
from objstore.cluster.control.reader import digest_of
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.writer import open_control_writer
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.rings import DATA_RINGS, ring_key
from objstore.config.root_keys import RootKeys
from objstore.model.names import BucketId, DriveId, NodeId
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.placement import DATA_PARTITIONS, ONE_ZONE, Member, Ring, assign, with_weights
from objstore.replication.data_rings import DataRings
from objstore.service.registry import BUCKETS, configuration_prefix

__all__ = ["ControlExport", "write_control"]

_BUCKET: Final = RecordCodec(BucketRecord, version=1)


class ControlExport(NamedTuple):
    """The control store of a cluster at one revision."""

    cluster: str
    content: Mapping[str, bytes]
    keys: RootKeys
    warning: str = ""
    """Why recent changes may be missing."""

    def buckets(self) -> list[BucketRecord]:
        return [_BUCKET.decode(value) for value in self._below(BUCKETS).values()]

    def data_rings(self) -> DataRings:
        rings = map(Ring.decode, self._below(DATA_RINGS).values())
        return DataRings({ring.version: ring for ring in rings})

    def user_items(self, buckets: Collection[BucketId]) -> dict[str, bytes]:
        """Return the items that do not depend on the cluster's layout, with these buckets only."""
        kept = [bucket for bucket in self.buckets() if bucket.bucket_id in buckets]
        owners = {BUCKETS + bucket.name for bucket in kept} | {*map(configuration_prefix, kept)}
        items = {}
        for key, value in self.content.items():
            name = declaration_of(key)
            owner = "/".join(key.split("/")[:2]) + "/" if name == CONFIGURATIONS else key
            if IN_BACKUP.get(name) and (name not in {BUCKETS, CONFIGURATIONS} or owner in owners):
                items[key] = value
        for bucket in kept:
            if bucket.settings_revision:
                # The partitions were read before the record, so the restored server sends them its settings again.
                pending = msgspec.structs.replace(bucket, settings_applied=0)
                items[BUCKETS + bucket.name] = _BUCKET.encode(pending)
        return items

    def _below(self, prefix: str) -> dict[str, bytes]:
        return {key: value for key, value in self.content.items() if key.startswith(prefix)}


def write_control(
    directory: Path,
    items: Mapping[str, bytes],
    drives: Sequence[DriveRecord],
    capacities: Mapping[DriveId, int],
) -> Ring:
    """Create the control store of a store with these items and one copy of its data, and return its data ring. Blocks."""
    members = tuple(Member(drive.drive_id, NodeId("node-1"), ONE_ZONE) for drive in drives)
    members = with_weights(members, capacities, width=1)
    ring = assign(members, None, partitions_count=DATA_PARTITIONS, width=1, version=1)
    layout = {
        **{DRIVES + drive.drive_id: msgspec.json.encode(drive) for drive in drives},
        ring_key(DATA_RINGS, ring.version): ring.encode(),
    }
    with closing(open_control_writer(directory / CONTROL_FILE_NAME)) as connection:
        connection.pragma("journal_mode", "DELETE")
        with connection:
            for revision, (key, value) in enumerate({**items, **layout}.items(), 1):
                row = (key, value, revision, digest_of(key, value))
                for table in ("items", "changes"):
                    connection.execute(
                        f"INSERT INTO {table} (key, value, revision, digest) VALUES (?,?,?,?)",  # noqa: S608 - constants
                        row,
                    )
    return ring
