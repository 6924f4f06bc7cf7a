"""Fast-path reads and writes of small objects, without awaiting anything before the commit.

These serve requests whose head was recognized (`objstore.s3.repeated_head`), with the same records and commands as
`ObjectService`. A result of None sends the request to the full pipeline.

Eligibility is an allowlist of fields. A bucket, request or object version that sets any other field takes the full pipeline, so
a new bucket configuration or object attribute cannot be bypassed here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from operator import attrgetter
from types import SimpleNamespace
from typing import Final, Protocol, runtime_checkable

from msgspec import Struct

from objstore.metadata.catalog import VersionState
from objstore.metadata.state_machine.commands import Command, CommandResult, PutVersion
from objstore.model.checksum import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.digests import put_digests
from objstore.model.errors import check
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId, ObjectKey
from objstore.model.objects import (
    BucketRecord,
    ExtentBody,
    InlineBody,
    ObjectVersion,
    Quota,
    new_version,
)
from objstore.s3.inputs import NewObject
from objstore.s3.outputs import ObjectHead
from objstore.s3.storage_class import STANDARD
from objstore.service.attributes import resolve_attributes
from objstore.service.ports import Buffer, DataStore, Ids
from objstore.service.versions import shown_id

__all__ = ["ALLOWED_FIELDS", "FastObjectService", "ImmediateCatalog"]

BODY_BYTES_MAX: Final = 32 * 1024
"""Digests of a longer body would hold the event loop up for more than a tenth of a millisecond."""

_ATTRIBUTES: Final = frozenset({"system", "user", "tags", "storage_class", "acl", "owner"})
ALLOWED_FIELDS: Final[Mapping[type[Struct], frozenset[str]]] = {
    NewObject: _ATTRIBUTES | {"for_owner"},
    ObjectVersion: _ATTRIBUTES
    | {"key", "version_id", "last_modified", "is_delete_marker", "sequence"}
    | {"size", "etag", "body", "checksum"},
    BucketRecord: frozenset(
        {"name", "bucket_id", "owner", "owner_account", "created", "region"}
        | {"tags", "is_deleting", "cors", "quota"}
        | {"policy", "policy_ids", "public_access_block", "ownership", "acl"}
    ),
}
"""The fields for which the fast path behaves like the full pipeline, whatever their value."""


def _allowlist_check(kind: type[Struct]) -> Callable[[Struct], bool]:
    """Return a predicate that is true if every field outside the allowlist has its default value."""
    defaults = zip(kind.__struct_fields__[::-1], kind.__struct_defaults__[::-1], strict=False)
    others = {name: value for name, value in defaults if name not in ALLOWED_FIELDS[kind]}
    if not others:
        return bool  # Every struct is true, and this is cheaper than calling a Python function.
    read, expected = attrgetter(*others), attrgetter(*others)(SimpleNamespace(**others))
    return lambda value: read(value) == expected


_is_plain_bucket: Final = _allowlist_check(BucketRecord)
_is_plain_request: Final = _allowlist_check(NewObject)
_is_plain_version: Final = _allowlist_check(ObjectVersion)


@runtime_checkable
class ImmediateCatalog(Protocol):
    """A catalog that this process can query synchronously on its event loop."""

    def find_now(self, bucket: BucketRecord, key: ObjectKey) -> VersionState:
        """Return the current version; errors as `Catalog.find`."""
        ...

    def submit_now(
        self, bucket: BucketRecord, key: ObjectKey, command: Command
    ) -> Awaitable[CommandResult]:
        """Propose a command; the awaitable ends as `Catalog.submit` does."""
        ...


class FastObjectService:
    """Fast-path reads and writes of objects whose data is available without waiting."""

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
        if not (_is_plain_bucket(bucket) and _is_plain_version(version)):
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
        if not (_is_plain_bucket(bucket) and _is_plain_request(new)):
            return None
        if self._quota_of(bucket.owner) is not None:
            return None
        md5, payload, crc = put_digests(data, with_sha256=bool(sha256))
        if payload.hex().encode("ascii") != sha256:
            return None
        version = new_version(
            key,
            self._ids.version(),
            at,
            resolve_attributes(new, bucket, bucket.owner, self._default_class),
            size=len(data),
            etag=md5.hex(),
            body=InlineBody(data),
            checksum=Checksum(ChecksumAlgorithm.CRC64NVME, ChecksumType.FULL_OBJECT, crc),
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
