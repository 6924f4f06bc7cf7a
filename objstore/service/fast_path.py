"""Small objects without waiting: a look-up and its answer, or a write up to the moment when only the commit is left.

For requests that were recognised (`objstore.s3.repeated_head`). What `ObjectService` would do for them it does here with the
same records and commands, and with nothing in between; whatever takes more is None and goes the usual way.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol, runtime_checkable

from objstore.metadata.catalog import VersionState
from objstore.metadata.state_machine.commands import Command, CommandResult, PutVersion
from objstore.model.checksum import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.digests import put_digests
from objstore.model.errors import check
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId, ObjectKey
from objstore.model.objects import BucketRecord, ExtentBody, InlineBody, ObjectVersion, Quota
from objstore.s3.inputs import NewObject
from objstore.s3.outputs import ObjectHead
from objstore.s3.storage_class import STANDARD
from objstore.service.ports import Buffer, DataStore, Ids
from objstore.service.versions import shown_id

__all__ = ["FastObjectService", "ImmediateCatalog"]

BODY_BYTES_MAX: Final = 32 * 1024
"""Digests of a longer body would hold the event loop up for more than a tenth of a millisecond."""


@runtime_checkable
class ImmediateCatalog(Protocol):
    """A catalogue whose file is read by this process, on its event loop."""

    def find_now(self, bucket: BucketRecord, key: ObjectKey) -> VersionState:
        """Return the current version; errors as `Catalog.find`."""
        ...

    def submit_now(
        self, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> Awaitable[CommandResult]:
        """Propose a command; the awaitable ends as `Catalog.submit` does."""
        ...


class FastObjectService:
    """Reads and writes of objects whose bytes are at hand."""

    def __init__(
        self,
        catalog: ImmediateCatalog,
        data: DataStore,
        ids: Ids,
        *,
        inline_bytes_max: int,
        default_class: str = STANDARD,
        quota_of: Callable[[CanonicalId], Quota | None] = lambda _: None,
    ) -> None:
        """Take who tells the quota of an account: one that has any is judged with all its buckets, which takes longer."""
        self._quota_of = quota_of
        self._default_class = default_class
        self._catalog = catalog
        self._data = data
        self._ids = ids
        self.body_bytes_max = min(inline_bytes_max, BODY_BYTES_MAX)

    def find(
        self, bucket: BucketRecord, key: ObjectKey, *, wants_checksum: bool, now: Instant
    ) -> ObjectHead | None:
        """Return a whole current object; None where there is none, or one that is dated ahead of the clock."""
        state = self._catalog.find_now(bucket, key)
        version = state.version
        if version is None or version.is_delete_marker or version.last_modified > now:
            return None
        return ObjectHead(
            version=version,
            version_id=shown_id(state.versioning, version.version_id),
            start=0,
            length=version.size,
            is_partial=False,
            checksum=version.checksum if wants_checksum else None,
            parts_count=None,
            overrides=(),
        )

    def content(self, version: ObjectVersion) -> Buffer | None:
        """Return all bytes of an object; None where they take several pieces or have to be waited for."""
        body = version.body
        if isinstance(body, InlineBody):
            return body.data if len(body.data) == version.size else None
        if isinstance(body, ExtentBody):
            return self._data.read_at_hand(body.extent, 0, version.size)
        return None

    def put(
        self,
        bucket: BucketRecord,
        key: ObjectKey,
        new: NewObject,
        data: bytes,
        *,
        sha256: bytes,
        at: Instant,
    ) -> tuple[ObjectVersion, asyncio.Future[CommandResult]] | None:
        """Propose a new object; None if its bytes do not have the SHA-256 that was signed (hex; empty = none was).

        None, too, where the owner has a quota. The object is the bucket's owner's.
        """
        if self._quota_of(bucket.owner) is not None:
            return None
        md5, payload, crc = put_digests(data, with_sha256=bool(sha256))
        if payload.hex().encode("ascii") != sha256:
            return None
        version = ObjectVersion(
            key=key,
            version_id=self._ids.version(),
            last_modified=at,
            owner=bucket.owner,
            size=len(data),
            etag=md5.hex(),
            body=InlineBody(data),
            checksum=Checksum(ChecksumAlgorithm.CRC64NVME, ChecksumType.FULL_OBJECT, crc),
            system=new.system,
            user=new.user,
            tags=new.tags,
            storage_class=new.storage_class or self._default_class,
            acl=new.acl,
        )
        command = PutVersion(
            op_id=self._ids.op(),
            at=at,
            bucket_id=bucket.bucket_id,
            version=version,
            quota=bucket.quota,
        )
        outcome = self._catalog.submit_now(bucket, key, command)
        check(isinstance(outcome, asyncio.Future), "the catalogue has no writer in this process")
        return version, outcome  # type: ignore[return-value]  # just checked
