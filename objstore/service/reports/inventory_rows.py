"""The rows of an inventory report, read page by page.

Most columns come from the listing index. Each version is looked up only if a requested column needs its record.
"""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

from objstore.metadata.catalog import Catalog
from objstore.model.instant import MS_PER_DAY, MS_PER_SECOND
from objstore.model.lifecycle.actions import rules_for
from objstore.model.lifecycle.rules import Lifecycle
from objstore.model.names import NULL_VERSION, ObjectKey, VersionId
from objstore.model.object_lock import LATEST_DATE, ObjectLock
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.authorization.acl import grants_of, takes_acls
from objstore.s3.configurations.inventory import MAP_FIELDS, OPTIONAL_FIELDS, Inventory
from objstore.s3.objects.object_lock import status_text

__all__ = ["InventoryRows", "Marker", "ReadReplicationStatus", "columns_of"]

Marker = tuple[bytes, VersionId | None]
ReadReplicationStatus = Callable[[BucketRecord, ObjectVersion], Awaitable[str | None]]

_PAGE: Final = 1000
_CONCURRENT_LOOKUPS: Final = 32


class _Listed(NamedTuple):
    key: bytes
    modified: int
    etag: str
    size: int
    storage_class: str
    checksum_algorithm: str | None
    checksum_type: str | None
    owner: str
    version_id: str = ""
    is_latest: bool = True
    is_delete_marker: bool = False


_OF_ANY_ROW: Final[dict[str, Callable[[_Listed], object]]] = {
    "Key": lambda row: row.key.decode("utf-8", "replace"),
    "VersionId": lambda row: None if row.version_id == NULL_VERSION else row.version_id,
    "IsLatest": lambda row: bool(row.is_latest),
    "IsDeleteMarker": lambda row: bool(row.is_delete_marker),
    "LastModifiedDate": lambda row: row.modified - row.modified % MS_PER_SECOND,
}
_OF_OBJECT: Final[dict[str, Callable[[_Listed], object]]] = {
    "Size": lambda row: row.size,
    "ETag": lambda row: row.etag,
    "StorageClass": lambda row: row.storage_class,
    "IsMultipartUploaded": lambda row: "-" in row.etag,
    "ChecksumAlgorithm": lambda row: row.checksum_algorithm and row.checksum_algorithm.upper(),
}
_OF_RECORD: Final = frozenset(
    {
        *("EncryptionStatus", "BucketKeyStatus", "ObjectAccessControlList"),
        *("ObjectLockRetainUntilDate", "ObjectLockMode", "ObjectLockLegalHoldStatus"),
        *("LifecycleExpirationDate", "ReplicationStatus", *MAP_FIELDS),
    }
)


def columns_of(inventory: Inventory) -> list[str]:
    versions = ["VersionId", "IsLatest", "IsDeleteMarker"] if inventory.versions == "All" else []
    return ["Bucket", "Key", *versions, *(f for f in OPTIONAL_FIELDS if f in inventory.fields)]


class InventoryRows:
    """Reads the rows of one report. Times are in milliseconds, and None is an empty field."""

    def __init__(
        self,
        catalog: Catalog,
        bucket: BucketRecord,
        inventory: Inventory,
        lifecycle: Lifecycle | None,
        replication_status: ReadReplicationStatus,
    ) -> None:
        self._catalog = catalog
        self._bucket = bucket
        self._inventory = inventory
        self._lifecycle = lifecycle
        self._replication_status = replication_status
        self._columns = columns_of(inventory)

    async def page(self, after: Marker) -> tuple[list[list[Any]], Marker | None]:
        """Return the next rows as one list for each column, and the next marker or None at the end."""
        rows, marker = await self._list(after)
        details: list[dict[str, object]] = []
        if not _OF_RECORD.isdisjoint(self._columns):
            for start in range(0, len(rows), _CONCURRENT_LOOKUPS):
                batch = rows[start : start + _CONCURRENT_LOOKUPS]
                details += await asyncio.gather(*map(self._details, batch))
        return [self._column(name, rows, details) for name in self._columns], marker

    async def _list(self, after: Marker) -> tuple[list[_Listed], Marker | None]:
        bucket, prefix = self._bucket, (self._inventory.filter_prefix or "").encode()
        if self._inventory.versions == "All":
            versions = await self._catalog.list_versions(
                bucket, prefix=prefix, delimiter=b"", after=after, limit=_PAGE
            )
            return [_Listed(*row[:11]) for row in versions.rows], versions.next_marker
        page = await self._catalog.list_current(
            bucket, prefix=prefix, delimiter=b"", after=after[0], limit=_PAGE
        )
        marker = None if page.next_after is None else (page.next_after, None)
        return [_Listed(*row[:8]) for row in page.rows], marker

    def _column(
        self, name: str, rows: Sequence[_Listed], details: Sequence[dict[str, object]]
    ) -> list[Any]:
        if name in _OF_ANY_ROW:
            return list(map(_OF_ANY_ROW[name], rows))
        if name in _OF_OBJECT:
            return [None if row.is_delete_marker else _OF_OBJECT[name](row) for row in rows]
        if name in _OF_RECORD:
            return [found.get(name) for found in details]
        if name == "ObjectOwner":
            return [self._owner(row) for row in rows]
        return [self._bucket.name if name == "Bucket" else None] * len(rows)

    def _owner(self, row: _Listed) -> str:
        return row.owner if takes_acls(self._bucket) else self._bucket.owner

    async def _details(self, row: _Listed) -> dict[str, object]:
        """Return the columns that need the record. They stay empty for a version that was replaced since it was listed."""
        if row.is_delete_marker:
            return {}
        version_id = VersionId(row.version_id) if row.version_id else None
        key = ObjectKey(row.key)
        version = (await self._catalog.find(self._bucket, key, version_id, with_data=False)).version
        if version is None or version.etag != row.etag:
            return {}
        encryption, lock = version.encryption, version.lock or ObjectLock()
        retention, hold = lock.retention, lock.legal_hold
        has_acl = "ObjectAccessControlList" in self._columns
        replication = None
        if "ReplicationStatus" in self._columns:
            replication = await self._replication_status(self._bucket, version)
        return {
            "ReplicationStatus": replication and str(replication),
            "EncryptionStatus": "NOT-SSE" if encryption is None else encryption.mode.value,
            "BucketKeyStatus": "ENABLED" if encryption and encryption.bucket_key else "DISABLED",
            "ObjectLockRetainUntilDate": retention and retention.until,
            "ObjectLockMode": retention and retention.mode.value,
            "ObjectLockLegalHoldStatus": None if hold is None else status_text(hold),
            "ObjectAccessControlList": self._acl(row, version) if has_acl else None,
            "LifecycleExpirationDate": self._expiration(version) if row.is_latest else None,
            "ObjectTags": dict(version.tags),
            "UserMetadata": dict(version.user),
        }

    def _expiration(self, version: ObjectVersion) -> int | None:
        lifecycle = self._lifecycle
        rules = lifecycle and rules_for(lifecycle, version.key, day_ms=MS_PER_DAY)
        due = rules.expiration(version) if rules else None
        return None if due is None or due.at > LATEST_DATE else due.at

    def _acl(self, row: _Listed, version: ObjectVersion) -> str:
        others = grants_of(version.acl) if takes_acls(self._bucket) else ()
        grants = [
            {"uri": grantee, "type": "Group", "permission": permission}
            if grantee.startswith("http://")
            else {"canonicalId": grantee, "type": "CanonicalUser", "permission": permission}
            for grantee, permission in dict.fromkeys([(self._owner(row), "FULL_CONTROL"), *others])
        ]
        document = {"version": "2022-11-10", "status": "AVAILABLE", "grants": grants}
        return base64.b64encode(json.dumps(document).encode()).decode()
