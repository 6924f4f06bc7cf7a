"""Superseded damage: a damaged version that the operator has dealt with, but that the bucket still keeps.

It is reported as a note, and raises no alarm. A damaged version is superseded if

* it was overwritten or deleted, and only a restore window keeps it;
* it is noncurrent, and the current version has the same ETag and size; or
* it is noncurrent, and its key was written or deleted after the scrub found the damage.

A current version and an open upload are never superseded.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import apsw

from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.instant import Instant
from objstore.model.restore_window import RETIRED

__all__ = ["DamageHistory", "has_released_upload"]

_OF_KEY: Final = (
    "shard IN (SELECT number FROM shards WHERE bucket_id=?1 AND partition>=0) AND key=?2"
)
_STATE: Final = "SELECT sequence, last_modified, size, CAST(etag AS BLOB) FROM {} WHERE " + _OF_KEY  # noqa: S608 - constants
_CURRENT: Final = _STATE.format("objects")
_NEWEST: Final = _STATE.format("versions") + " ORDER BY sequence DESC LIMIT 1"
_NONCURRENT: Final = _STATE.format("versions") + " AND version_id=?3"
_REFERS: Final = " UNION ALL ".join(
    f"SELECT 1 FROM {table} WHERE {_OF_KEY} AND version_id=?3 AND instr(record, ?4)"  # noqa: S608 - constants
    for table in ("objects", "versions")
)


class DamageHistory(NamedTuple):
    """When the scrub first found each damaged version, and the present time."""

    found: Mapping[Owner, Instant] = MappingProxyType({})
    now: Instant = Instant(0)

    def is_superseded(self, connection: apsw.Connection, owner: Owner) -> bool:
        """Decide from the columns of a catalog file, because the records may be damaged."""
        if owner.key.startswith(RETIRED):
            return True
        with suppress(*READ_ERRORS):
            damaged: Any = connection.execute(_NONCURRENT, owner).get
            latest: Any = (
                connection.execute(_CURRENT, owner[:2]).get
                or connection.execute(_NEWEST, owner[:2]).get
            )
            if damaged is not None and latest[0] != damaged[0]:
                # A merged version can be dated in the future, although it arrived before the damage was found.
                return bool(
                    latest[2:] == damaged[2:]
                    or self.found.get(owner, self.now) < latest[1] <= self.now
                )
        return False


def has_released_upload(connection: apsw.Connection, owner: Owner, upload_id: str) -> bool:
    """Return whether a version no longer refers to the parts of an upload, because it was overwritten or deleted."""
    return not connection.execute(_REFERS, (*owner, upload_id.encode())).fetchall()
