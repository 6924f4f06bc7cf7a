"""Superseded damage: a damaged version that the operator has dealt with, but that the bucket still retains.

Such damage is reported for information only, and raises no alarm. A version that is noncurrent or kept for restore is superseded
if

* the current version has the same ETag and size, and is not a link to the same data;
* the version was replaced or deleted after the scrub had found the damage; or
* the operator has dismissed the alarm (`objstore-node scrub dismiss`).

A current version and an open upload are never superseded. Only a dismissal supersedes a version that a bucket snapshot holds.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import apsw

from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.packed_records import unpacked
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from objstore.model.buckets.snapshots import SnapshotState
from objstore.model.instant import Instant
from objstore.model.names import DataId, origin_of
from objstore.model.restore_window import object_key_of, parse_retired_id

__all__ = ["DISMISSED", "DamageHistory", "former_name", "has_released_upload", "snapshots_of"]

DISMISSED: Final = Instant(0)
"""Stored in place of the time when the scrub found a damaged version, if the operator has dismissed the alarm for it."""

_OF_BUCKET: Final = "shard IN (SELECT number FROM shards WHERE bucket_id=?1 AND partition>=0)"
_OF_KEY: Final = f"{_OF_BUCKET} AND key=?2"
_STATE: Final = "SELECT sequence, last_modified, size, CAST(etag AS BLOB) FROM {} WHERE " + _OF_KEY  # noqa: S608 - constants
_CURRENT: Final = _STATE.format("objects")
_NONCURRENT: Final = _STATE.format("versions") + " AND version_id=?3"
_SUCCESSOR: Final = _STATE.format("versions") + " AND sequence>?3 ORDER BY sequence LIMIT 1"
_REFERS: Final = " UNION ALL ".join(
    f"SELECT 1 FROM {table} WHERE {_OF_KEY} AND version_id=?3 AND instr({unpacked(table)}, ?4)"  # noqa: S608 - constants
    for table in ("objects", "versions")
)
_CURRENT_RECORD: Final = f"SELECT shard, {unpacked('objects')} FROM objects WHERE {_OF_KEY}"  # noqa: S608 - constants
_NONCURRENT_RECORD: Final = (
    f"SELECT shard, {unpacked('versions')} FROM versions WHERE {_OF_KEY} AND version_id=?3"  # noqa: S608 - constants
)
_FIRST_PART: Final = (
    f"SELECT {unpacked('parts')} FROM parts WHERE shard=? AND upload_id=? ORDER BY number LIMIT 1"  # noqa: S608 - constants
)
_SNAPSHOTS: Final = (
    f"SELECT id, name FROM snapshots s WHERE {_OF_BUCKET} AND state!={SnapshotState.DELETING:d} AND coalesce("  # noqa: S608 - constants
    "(SELECT version_id=?3 AND retired_id=?4 AND sequence<s.cut FROM snapshot_entries "
    "WHERE shard=s.shard AND key=?2 AND snapshot>=s.id ORDER BY snapshot LIMIT 1), "
    "(SELECT version_id=?3 AND ?4='' AND sequence<s.cut FROM objects WHERE shard=s.shard AND key=?2))"
)
"""Applies the rule of `objstore.metadata.state_machine.snapshot_entries` to each snapshot."""


class DamageHistory(NamedTuple):
    """`found` maps each damaged object version to the time when the scrub first found the damage. `now` is the current time."""

    found: Mapping[Owner, Instant] = MappingProxyType({})
    now: Instant = Instant(0)

    def is_superseded(self, connection: apsw.Connection, owner: Owner) -> bool:
        """Return whether the operator has dealt with the damaged object version `owner`, by replacing, deleting or dismissing it.

        If so, the scrub raises no alarm. The version records may be damaged, so the check does not depend on them.
        """
        with suppress(*READ_ERRORS):
            damaged: Any = connection.execute(_NONCURRENT, owner).get
            if damaged is None:
                return False
            former = Owner(owner.bucket_id, *former_name(owner.key, owner.version_id))
            current: Any = connection.execute(_CURRENT, former[:2]).get
            names = (owner,) if former.version_id == "null" else (owner, former)
            if DISMISSED in map(self.found.get, names):
                return True
            if snapshots_of(connection, owner):
                return False
            if current and current[2:] == damaged[2:]:
                origin = _first_origin(connection, _NONCURRENT_RECORD, owner)
                return not origin or origin != _first_origin(
                    connection, _CURRENT_RECORD, former[:2]
                )
            if former != owner:
                replaced = parse_retired_id(owner.version_id)[0]
            else:
                replaced = (
                    connection.execute(_SUCCESSOR, (*owner[:2], damaged[0])).get or current
                )[1]
            # All null versions of a key share one ID, so the damage must have been found during this one's lifetime.
            earliest = damaged[1] if former != owner and former.version_id == "null" else DISMISSED
            times = (self.found[name] for name in (owner, former) if name in self.found)
            return any(earliest <= found < replaced <= self.now for found in times)
        return False


def snapshots_of(connection: apsw.Connection, owner: Owner) -> list[str]:
    """Return the bucket snapshots that hold an object version, oldest first: their names, or their IDs if they have none."""
    key, version_id = former_name(owner.key, owner.version_id)
    terms = owner.bucket_id, key, version_id, "" if key == owner.key else owner.version_id
    with suppress(*READ_ERRORS):  # An older file format lacks the tables.
        return [str(name or id_) for id_, name in sorted(connection.execute(_SNAPSHOTS, terms))]
    return []


def _first_origin(connection: apsw.Connection, query: str, terms: tuple[Any, ...]) -> DataId | None:
    """Return the origin of a version's data or of its first part. Return None if that is inline, or if a record is damaged."""
    with suppress(*READ_ERRORS):
        row: Any = connection.execute(query, terms).get
        body = VERSION_CODEC.decode(row[1]).body
        if body.upload_id is not None:
            part: Any = connection.execute(_FIRST_PART, (row[0], body.upload_id)).get
            body = PART_CODEC.decode(part).body
        if body.extent is not None:
            return origin_of(body.extent.data_id, 0)[0]
    return None


def former_name(key: bytes, version_id: str) -> tuple[bytes, str]:
    """Return the key and version ID that an object version had before it was deleted or overwritten.

    Only a version kept for restore or a bucket snapshot is renamed. For any other version, the arguments are returned unchanged.
    """
    if object_key_of(key) != key:
        with suppress(ValueError):
            return object_key_of(key), parse_retired_id(version_id)[1]
    return key, version_id


def has_released_upload(connection: apsw.Connection, owner: Owner, upload_id: str) -> bool:
    """Return whether the object version `owner` no longer uses the parts of `upload_id`. If so, it was overwritten or deleted."""
    return not connection.execute(_REFERS, (*owner, upload_id.encode())).fetchall()
