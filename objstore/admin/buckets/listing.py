"""Admin API operations for bucket listings with usage and public access, and for permission queries."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import Annotated

import msgspec

from objstore.admin.access.policy_hints import listable_prefixes, may_in_folder
from objstore.admin.access.public_access import honors_public_object_acls, public_grants
from objstore.admin.buckets.contents import ContentsReader
from objstore.admin.permissions import may
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.control.store import ControlStore
from objstore.jobs.monitoring.usage_history import Sample, read_samples
from objstore.metadata.catalog import Catalog
from objstore.model.limits import BUCKETS_PER_PAGE_MAX
from objstore.model.names import BucketId
from objstore.model.objects import BucketRecord, Quota, Usage
from objstore.model.sizes import Contents
from objstore.s3.inputs import ListBucketsInput
from objstore.s3.syntax.dates import iso_date
from objstore.service.access.permits import FindEncryption, FindVersion
from objstore.service.buckets.operations import BucketService
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry

__all__ = [
    "Bucket",
    "BucketViews",
    "Buckets",
    "BucketsAsked",
    "Growth",
    "MayAnswers",
    "MayAsked",
    "is_public",
]


class BucketsAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of a bucket listing."""

    prefix: str = ""
    after: str = ""
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 200
    with_contents: bool = False
    """Also divide the bytes of each bucket by kind."""


class Growth(msgspec.Struct, frozen=True):
    """The change in a bucket's usage since a point in time. Negative if it shrank."""

    since: str
    bytes: int
    objects: int


class Bucket(msgspec.Struct, frozen=True, kw_only=True):
    """A bucket. Its usage is null unless the caller may list the whole bucket."""

    name: str
    created: str
    region: str
    owner_account: str
    versioning: str | None = None
    """Empty, `Enabled` or `Suspended`."""
    objects: int | None = None
    versions: int | None = None
    """Number of object versions, including current ones."""
    bytes: int | None = None
    upload_bytes: int | None = None
    """Size of the parts of incomplete multipart uploads."""
    snapshot_bytes: int | None = None
    """Size of the overwritten and deleted objects that snapshots keep. It counts toward the quota."""
    shared_bytes: int | None = None
    """Size of the renamed and restored versions that the quota counts together with their source, and not again."""
    used_bytes: int | None = None
    """What the quota counts: `bytes`, `upload_bytes` and `snapshot_bytes`, less `shared_bytes`."""
    contents: Contents | None = None
    """Only with `with_contents`."""
    quota_bytes: int | None
    quota_objects: int | None
    is_public: bool
    """The bucket policy or the bucket ACL grants public access, possibly under conditions."""
    honors_object_acls: bool = False
    """Individual objects can be public through their own ACLs."""
    growth: list[Growth] = []
    """Over about 1 day and about 30 days, where usage history exists."""
    prefixes: list[str] = []
    """The prefixes that the caller may list, if it may not list the whole bucket."""


class Buckets(msgspec.Struct, frozen=True):
    """A page of buckets."""

    buckets: list[Bucket]
    next: str | None
    """Send as `after` to get the next page. Null on the last page."""


class MayQuestion(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One action on a bucket, or on an object or folder in it."""

    action: str
    bucket: str
    key: str = ""
    prefix: str | None = None
    """Instead of `key`: asks whether the action is allowed on some key directly below this prefix."""
    is_new: bool = False
    """Asks about a bucket that the caller is about to create."""


class MayAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Permissions to check for the caller."""

    questions: Annotated[list[MayQuestion], msgspec.Meta(max_length=100)]


class MayAnswers(msgspec.Struct, frozen=True):
    """One result per question, in order."""

    answers: list[bool]


class BucketViews:
    """Serves bucket listings and permission checks."""

    def __init__(
        self,
        buckets: BucketService,
        registry: BucketRegistry,
        catalog: Catalog,
        control: ControlStore,
        find_version: FindVersion,
        find_encryption: FindEncryption,
    ) -> None:
        self._find_encryption = find_encryption
        self._find_version = find_version
        self._buckets = buckets
        self._registry = registry
        self._catalog = catalog
        self._control = control

    async def list(self, principal: AdminPrincipal, asked: BucketsAsked) -> Buckets:
        """List buckets like ListBuckets. Without that permission, list those in which the caller may list objects."""
        sees_all = may(principal, "s3:ListAllMyBuckets")
        caller = principal.caller
        call = Call(identity=caller.identity, now=principal.now)
        samples = await read_samples(self._control, principal.now)
        reader = ContentsReader(self._catalog) if asked.with_contents else None
        shown: list[Bucket] = []
        after: str | None = asked.after
        while after is not None:
            wanted = asked.limit - len(shown) if sees_all else BUCKETS_PER_PAGE_MAX
            request = ListBucketsInput(
                wanted, after, asked.prefix, None, caller.reaches_all_accounts
            )
            found = await self._buckets.list_buckets(call, request)
            for record in found.buckets:
                is_own = caller.identity.is_root or record.owner == caller.principal.account
                if (
                    (sees_all and is_own)
                    or principal.may("s3:ListBucket", record)
                    or listable_prefixes(principal, record)
                ):
                    shown.append(await self._shown(principal, record, samples, reader))
                await asyncio.sleep(0)
                if len(shown) == asked.limit:
                    is_last = record is found.buckets[-1]
                    return Buckets(shown, found.next_after if is_last else record.name)
            after = found.next_after
        return Buckets(shown, None)

    async def _shown(
        self,
        principal: AdminPrincipal,
        record: BucketRecord,
        samples: Sequence[Sample],
        reader: ContentsReader | None,
    ) -> Bucket:
        quota = record.quota or Quota()
        shown = Bucket(
            name=record.name,
            created=iso_date(record.created),
            region=record.region,
            owner_account=record.owner_account,
            quota_bytes=quota.bytes_max,
            quota_objects=quota.objects_max,
            is_public=is_public(record),
            honors_object_acls=honors_public_object_acls(record),
        )
        if not principal.may("s3:ListBucket", record):
            return msgspec.structs.replace(shown, prefixes=listable_prefixes(principal, record))
        usage = await self._catalog.usage(record)
        return msgspec.structs.replace(
            shown,
            versioning=(await self._catalog.versioning(record)).value,
            objects=usage.objects,
            versions=usage.versions,
            bytes=usage.size_bytes,
            upload_bytes=usage.part_bytes,
            snapshot_bytes=usage.snapshot_bytes,
            shared_bytes=usage.shared_bytes,
            used_bytes=usage.used_bytes,
            contents=None if reader is None else await reader.read(record, usage),
            growth=list(_growth(samples, record.bucket_id, usage)),
        )

    async def may(self, principal: AdminPrincipal, asked: MayAsked) -> MayAnswers:
        """Check the caller's permissions. The result is false for a bucket that does not exist, unless `is_new` is set."""
        return MayAnswers([await self._may(principal, question) for question in asked.questions])

    async def _may(self, principal: AdminPrincipal, question: MayQuestion) -> bool:
        if question.is_new:
            return principal.may(question.action, question.bucket)
        bucket = await self._registry.find(question.bucket)
        if bucket is None:
            return False

        async def may_on_key(key: bytes) -> bool:
            return await principal.may_on_object(
                question.action, bucket, key, self._find_version, None, self._find_encryption
            )

        if question.prefix is not None:
            return await may_in_folder(
                principal, question.action, bucket, question.prefix, may_on_key
            )
        if not question.key:
            return principal.may(question.action, bucket)
        return await may_on_key(question.key.encode())


def _growth(samples: Sequence[Sample], bucket: BucketId, usage: Usage) -> Iterator[Growth]:
    """Yield how much a bucket grew since each sample that knows it."""
    for sample in samples:
        if held := sample.held(bucket):
            since = iso_date(sample.at)
            yield Growth(since, usage.size_bytes - held.bytes, usage.objects - held.objects)


def is_public(bucket: BucketRecord) -> bool:
    """Tell whether the bucket policy or the bucket ACL grants any public access."""
    return bool(public_grants(bucket))
