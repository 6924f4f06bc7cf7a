"""The comparison of one stored version with its replica. It only reads."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Literal, TypeAlias

from objstore.bucket_replication.extras import ENCRYPTION, LOCK, has_lock
from objstore.bucket_replication.keys import is_unusual
from objstore.bucket_replication.replicas import (
    Headers,
    Replicas,
    has_tags,
    lock_differences,
    metadata_differences,
    minio_version_id,
)
from objstore.bucket_replication.transfer import SMALL_BYTES_MAX, VERSION_HEADER
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import NULL_VERSION
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import Query
from objstore.s3.objects.encryption import SSE_HEADER
from objstore.s3.syntax.dates import parse_http_date

__all__ = ["OTHER_CONTENT", "Comparison", "Differences", "Kind", "StoreKind"]

Kind: TypeAlias = Literal[
    "missing",
    "extra",
    "content",
    "metadata",
    "tags",
    "lock",
    "date",
    "order",
    "catalog",
    "unverified",
]
Differences: TypeAlias = dict[Kind, str]
"""The reason for each kind of difference."""
StoreKind: TypeAlias = Literal["objstore", "minio", "s3"]

OTHER_CONTENT: Final[Differences] = {"content": "the content differs"}
_MISSING: Final[Differences] = {"missing": "the destination does not have it"}
_NOT_CURRENT: Final[Differences] = {"order": "another version is current at the destination"}


class Comparison:
    """Reasons name what differs, but never its values, which the caller may not be allowed to read."""

    def __init__(
        self,
        replicas: Replicas,
        store: StoreKind,
        now: Instant,
        may_drop: Collection[str],
        *,
        deep: bool,
    ) -> None:
        """A replica may lack the protections in `may_drop`."""
        self._may_drop = may_drop
        self.replicas = replicas
        self.store = store
        self._now = now
        self._deep = deep
        self._adds_retention: bool | None = None

    def selector(self, version: ObjectVersion) -> Query:
        """Return the query that names a version's replica. A plain S3 store can only show its current object."""
        if self.store == "minio":
            return {"versionId": minio_version_id(version.key, version.version_id)}
        return {} if self.store == "s3" else {"versionId": version.version_id}

    async def compare(self, version: ObjectVersion, *, is_latest: bool) -> tuple[Differences, bool]:
        """Return the differences, and whether the content is large and must still be read."""
        query, key = self.selector(version), version.key
        if not query and not is_latest:
            reason = (
                "the destination has its own version IDs, so only current versions can be compared"
            )
            return {"unverified": reason}, False
        if self.store != "objstore" and is_unusual(key) and not await self._is_listed(key):
            return ({} if version.is_delete_marker and not query else _MISSING), False
        if version.is_delete_marker:
            return await self._compare_marker(key, query, is_latest=is_latest), False
        found: Differences = {}
        headers, is_same = await self._fetch(version, {} if is_latest else query)
        shown = headers and headers.get(VERSION_HEADER, NULL_VERSION)
        if is_latest and query and shown != query["versionId"]:
            found |= _NOT_CURRENT
            headers, is_same = await self._fetch(version, query)
        if headers is None:
            return _MISSING, False
        if not headers:
            return {"content": "the destination has a delete marker with this ID"}, False
        if is_same is False:
            found |= OTHER_CONTENT
        return found | await self._compare_attributes(version, headers, query), is_same is None

    async def compare_catalog(self, version: ObjectVersion) -> Differences:
        """Compare the current catalog object of a warehouse. Its replica has another version ID and date."""
        try:
            _, is_same = await self.replicas.read(version, {})
        except OutboundError as error:
            if error.status != 404:
                raise
            return {"catalog": "the Iceberg catalog is missing, so the destination has no tables"}
        return (
            {}
            if is_same
            else {
                "catalog": "the Iceberg catalog of the destination is stale, or has changes of its own"
            }
        )

    async def _is_listed(self, key: bytes) -> bool:
        """A read cannot tell, because it may return the object of another key."""
        try:
            rows, _ = await self.replicas.page(key, {"max-keys": "1"}, versions=self.store != "s3")
        except OutboundError as error:
            if not error.code.startswith("XMinioInvalid"):
                raise
            return False
        return any(listed == key for listed, _ in rows)

    async def _compare_marker(self, key: bytes, query: Query, *, is_latest: bool) -> Differences:
        if query:
            headers = await self.replicas.head(key, query)
            if headers is None:
                return _MISSING
            if headers:
                return {"content": "the destination has an object with this delete marker's ID"}
        if is_latest and await self.replicas.head(key, {}):
            return _NOT_CURRENT if query else {"missing": "the destination has not deleted the key"}
        return {}

    async def _fetch(
        self, version: ObjectVersion, query: Query
    ) -> tuple[Headers | None, bool | None]:
        """Return the replica's headers, and whether its content is the same, or None if that is still unknown."""
        if version.size <= SMALL_BYTES_MAX:
            try:
                return await self.replicas.read(version, query)
            except OutboundError as error:
                if error.status not in {404, 405} and error.code != "InvalidObjectState":
                    raise
        headers = await self.replicas.head(version.key, query)
        if not headers or headers.get("content-length", str(version.size)) != str(version.size):
            return headers, False
        if not self._deep and await self.replicas.has_same_digest(version, headers):
            return headers, True
        return headers, None

    async def _compare_attributes(
        self, version: ObjectVersion, headers: Headers, query: Query
    ) -> Differences:
        found: Differences = {}
        names = metadata_differences(version, headers)
        # This site's default encryption may have added the header to a replica.
        is_replica = version.origin is not None and version.origin.is_replica
        if SSE_HEADER in names and (is_replica or ENCRYPTION.name in self._may_drop):
            names.remove(SSE_HEADER)
        if names:
            found["metadata"] = f"the metadata differs in {', '.join(names)[:300]}"
        # Not every S3 store announces tags in a header.
        may_have_tags = version.tags or has_tags(headers) or not query
        if may_have_tags and await self.replicas.tags(version.key, query) != sorted(version.tags):
            found["tags"] = "the tags differ"
        is_waived = LOCK.name in self._may_drop and not has_lock(headers)
        names = [] if is_waived else lock_differences(version, headers, self._now)
        if "retention" in names and await self._may_have_default_retention(version):
            names.remove("retention")
        if names:
            found["lock"] = f"the lock differs in {' and '.join(names)}"
        # A store does not show a date that is ahead of its clock.
        date = version.last_modified // MS_PER_SECOND
        is_past = date < (parse_http_date(headers.get("date", "")) or 0)
        if query and is_past and parse_http_date(headers.get("last-modified", "")) != date:
            found["date"] = "the date differs"
        return found

    async def _may_have_default_retention(self, version: ObjectVersion) -> bool:
        """A replica that arrives without a retention gets the default of the destination bucket."""
        retention = version.lock and version.lock.retention
        if retention and retention.until > self._now:
            return False
        if self._adds_retention is None:
            client, remote = self.replicas.uploader.client, self.replicas.uploader.remote
            response = await client.request("GET", remote, query={"object-lock": ""})
            rules = response.document("ObjectLockConfiguration").children_named("Rule")
            self._adds_retention = bool(rules)
        return self._adds_retention
