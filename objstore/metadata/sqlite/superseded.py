"""Superseded damage: a damaged version that the operator has dealt with, but that the bucket still retains.

Such damage is reported for information only, and raises no alarm. A version that is noncurrent or kept for restore is superseded
if

* the current version has the same ETag and size;
* the version was replaced or deleted after the scrub had found the damage; or
* the operator has dismissed the alarm (`objstore-node scrub dismiss`).

A current version and an open upload are never superseded.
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
from objstore.model.instant import Instant
from objstore.model.restore_window import object_key_of, parse_retired_id

__all__ = ["DISMISSED", "DamageHistory", "former_name", "has_released_upload"]

DISMISSED: Final = Instant(0)
"""Stored in place of the time when the scrub found a damaged version, if the operator has dismissed the alarm for it."""

_OF_KEY: Final = (
    "shard IN (SELECT number FROM shards WHERE bucket_id=?1 AND partition>=0) AND key=?2"
)
_STATE: Final = "SELECT sequence, last_modified, size, CAST(etag AS BLOB) FROM {} WHERE " + _OF_KEY  # noqa: S608 - constants
_CURRENT: Final = _STATE.format("objects")
_NONCURRENT: Final = _STATE.format("versions") + " AND version_id=?3"
_SUCCESSOR: Final = _STATE.format("versions") + " AND sequence>?3 ORDER BY sequence LIMIT 1"
_REFERS: Final = " UNION ALL ".join(
    f"SELECT 1 FROM {table} WHERE {_OF_KEY} AND version_id=?3 AND instr({unpacked(table)}, ?4)"  # noqa: S608 - constants
    for table in ("objects", "versions")
)


class DamageHistory(NamedTuple):
    """`found` maps each damaged object version to the time when the scrub first found the damage. `now` is the current time."""

    found: Mapping[Owner, Instant] = MappingProxyType({})
    now: Instant = Instant(0)

    def is_superseded(self, connection: apsw.Connection, owner: Owner) -> bool:
        """Return whether the operator has dealt with the damaged object version `owner`, by replacing, deleting or dismissing it.

        If so, the scrub raises no alarm. The check reads only plain table columns, because the version records may be damaged.
        """
        with suppress(*READ_ERRORS):
            damaged: Any = connection.execute(_NONCURRENT, owner).get
            if damaged is None:
                return False
            former = Owner(owner.bucket_id, *former_name(owner.key, owner.version_id))
            current: Any = connection.execute(_CURRENT, former[:2]).get
            if (current and current[2:] == damaged[2:]) or self.found.get(owner) == DISMISSED:
                return True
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
