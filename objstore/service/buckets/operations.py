"""Bucket operations: create, head, list, delete, location, versioning and tags."""

from __future__ import annotations

import asyncio
import re

import msgspec

from objstore.metadata.catalog import Catalog
from objstore.model.buckets.warehouse import is_warehouse
from objstore.model.errors import (
    BucketAlreadyExists,
    BucketAlreadyOwnedByYou,
    BucketNotEmpty,
    InvalidBucketAclWithObjectOwnership,
    InvalidBucketName,
    InvalidBucketState,
    InvalidNamespaceHeader,
    NoSuchTagSet,
    OperationAborted,
    TooManyTags,
)
from objstore.model.limits import BUCKET_TAGS_MAX, BUCKETS_PER_PAGE_MAX
from objstore.model.names import is_bucket_name
from objstore.model.object_lock import LockConfiguration
from objstore.model.objects import BucketRecord, Versioning
from objstore.s3.authorization.acl import WITH_LISTS, for_others
from objstore.s3.configurations import LOGGED
from objstore.s3.configurations.object_lock import OBJECT_LOCK, has_object_lock
from objstore.s3.inputs import (
    BucketInput,
    CreateBucketInput,
    ListBucketsInput,
    PutBucketTaggingInput,
    PutBucketVersioningInput,
    UntagResourceInput,
)
from objstore.s3.objects.rename import wants_one_partition
from objstore.s3.outputs import (
    CreateBucketOutput,
    EmptyOutput,
    GetBucketLocationOutput,
    GetBucketVersioningOutput,
    HeadBucketOutput,
    ListBucketsOutput,
    TaggingOutput,
)
from objstore.s3.signature.outcome import RegionPolicy
from objstore.s3.syntax.arguments import invalid_argument
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.events.change_log import prepare_deletion
from objstore.service.ports import Call, Ids
from objstore.service.registry import BUCKETS_AT_ONCE, BucketRegistry

__all__ = ["ACCOUNT_REGIONAL_NAME", "BucketService", "aws_region"]

_REGION_WITH_QUIET_REPEATS = "us-east-1"
_PAGE_GROWTH = 4
_REGIONS_OF_OLD = {"EU": "eu-west-1"}
_REGION_OF_AWS = re.compile(r"(?:af|ap|ca|cn|eu|il|me|mx|sa|us)(?:-[a-z]+)+-[1-9]")
ACCOUNT_REGIONAL_NAME = re.compile(r".+-(?P<account>[0-9]{12})-[a-z][a-z0-9-]*-an")


def aws_region(constraint: str) -> str:
    """Return the AWS region that a location constraint names, or an empty string."""
    region = _REGIONS_OF_OLD.get(constraint, constraint)
    return region if _REGION_OF_AWS.fullmatch(region) else ""


class BucketService:
    """The handlers of bucket operations."""

    def __init__(  # noqa: PLR0913 - its collaborators and the settings of new buckets
        self,
        registry: BucketRegistry,
        catalog: Catalog,
        ids: Ids,
        configurations: ConfigurationService,
        *,
        regions: RegionPolicy,
        spread: int,
        ownership: str = "",
    ) -> None:
        self._registry = registry
        self._catalog = catalog
        self._ids = ids
        self._configurations = configurations
        self._region = regions.region
        self._is_region_strict = regions.strict
        self._spread = spread
        self._ownership = ownership

    async def list_buckets(self, call: Call, request: ListBucketsInput) -> ListBucketsOutput:
        """List the caller's buckets. Root sees all buckets (s3 rule 5.6)."""
        limit = request.max_buckets or BUCKETS_PER_PAGE_MAX
        if call.identity.is_root or request.of_all_accounts:
            found = await self._find_any(request, limit + 1)
        else:  # read only the caller's buckets, so that the cost does not grow with the number of accounts
            region = self._region_asked(request.bucket_region)
            found = [
                record
                for record in await self._registry.owned_by(call.identity.canonical_id)
                if record.name > (request.after or "")
                and record.name.startswith(request.prefix or "")
                and region in (None, record.region)
            ]
        is_truncated = len(found) > limit
        buckets = found[:limit]
        return ListBucketsOutput(
            buckets=buckets,
            owner=call.identity.canonical_id,
            prefix=request.prefix,
            next_after=buckets[-1].name if is_truncated else None,
        )

    async def _find_any(self, request: ListBucketsInput, count: int) -> list[BucketRecord]:
        """Return at least `count` matching buckets of any owner, or all that remain."""
        region = self._region_asked(request.bucket_region)
        found: list[BucketRecord] = []
        after, wanted = request.after or "", min(count, BUCKETS_AT_ONCE)
        while len(found) < count:
            page = await self._registry.list(prefix=request.prefix or "", after=after, limit=wanted)
            found += [record for record in page if region in (None, record.region)]
            if len(page) < wanted:
                break
            # Grow the page when the region filter drops buckets, to avoid one lookup per bucket.
            after, wanted = page[-1].name, min(wanted * _PAGE_GROWTH, BUCKETS_AT_ONCE)
            await asyncio.sleep(0)
        return found

    def _region_asked(self, region: str | None) -> str | None:
        """Validate the `bucket-region` filter. Raises `InvalidArgument` for an invalid region (s3 rule 5.6.2)."""
        if region in (None, self._region) or _REGION_OF_AWS.fullmatch(region or ""):
            return region
        raise invalid_argument(
            f"Argument value {region} is not a valid AWS Region", name="bucket-region", value=region
        )

    def _region_of_new(self, constraint: str | None) -> str:
        """Return a new bucket's region: the requested one if clients may sign for it, else the server's (s3 rule 1.3.7)."""
        wanted = "" if self._is_region_strict else aws_region(constraint or "")
        return wanted or self._region

    def _check_namespace(self, call: Call, request: CreateBucketInput) -> None:
        """Reserve an account's suffix for it. Root may use any, so that imported buckets keep their names (s3 rule 1.3.11)."""
        name, account = request.bucket, call.identity.account_id
        suffix = f"-{account}-{self._region_of_new(request.location_constraint)}-an"
        if request.is_account_regional and not name.endswith(suffix):
            raise InvalidNamespaceHeader(
                f"The name of an account-regional bucket must end with {suffix}.", bucket_name=name
            )
        found = ACCOUNT_REGIONAL_NAME.fullmatch(name)
        if found and found["account"] != account and not call.identity.is_root:
            raise InvalidBucketName(
                f"This name belongs to another account. Use the suffix {suffix}.", bucket_name=name
            )

    async def create_bucket(
        self, call: Call, request: CreateBucketInput, **fields: object
    ) -> CreateBucketOutput:
        """Create a bucket that the caller owns (s3 rule 1.3). Its record has `fields` from the moment it is visible."""
        if not (is_bucket_name(request.bucket) or (request.is_imported and call.identity.is_root)):
            raise InvalidBucketName(bucket_name=request.bucket)
        ownership = request.ownership or self._ownership
        acl = for_others(request.acl, call.identity.canonical_id)
        if acl and ownership not in WITH_LISTS:
            raise InvalidBucketAclWithObjectOwnership
        spread = 1 if wants_one_partition(request.tags) else self._spread
        existing = await self._registry.find(request.bucket)
        if existing is None:
            self._check_namespace(call, request)
            is_spread = spread > 1 and await self._registry.may_spread()
            record = BucketRecord(
                name=request.bucket,
                bucket_id=self._ids.bucket(),
                owner=call.identity.canonical_id,
                owner_account=call.identity.account_id,
                created=call.now,
                region=self._region_of_new(request.location_constraint),
                spread=spread if is_spread else 1,
                tags=request.tags,
                ownership=ownership,
                acl=acl,
            )
            if await self._publish(call, request, msgspec.structs.replace(record, **fields)):
                return CreateBucketOutput(request.bucket)
            existing = await self._registry.find(request.bucket)
        self._judge_repeat(call, request, existing)
        return CreateBucketOutput(request.bucket)

    async def _publish(self, call: Call, request: CreateBucketInput, record: BucketRecord) -> bool:
        if not request.object_lock_enabled:
            return await self._registry.publish(record, call.now)
        return await self._configurations.create_with_setting(
            record, OBJECT_LOCK, LockConfiguration(), call.now
        )

    async def head_bucket(self, _: Call, request: BucketInput) -> HeadBucketOutput:
        """Confirm that the bucket exists (s3 rule 1.3.10)."""
        return HeadBucketOutput(request.bucket)

    async def get_bucket_location(self, call: Call, _: BucketInput) -> GetBucketLocationOutput:
        """Return the bucket's region (s3 rule 1.7.13)."""
        return GetBucketLocationOutput(call.bucket.region)

    async def delete_bucket(self, call: Call, _: BucketInput) -> EmptyOutput:
        """Delete an empty bucket and abort its open uploads (s3 rule 1.3.9).

        For a versioned bucket the error mentions versions, because an ordinary listing may not show them.
        """
        if any(name in LOGGED for name, _ in call.bucket.configurations):
            await prepare_deletion(self._catalog, call.bucket, self._ids, call.now)
        try:
            await self._registry.remove(call.bucket, call.now)
        except BucketNotEmpty as error:
            text = "The bucket you tried to delete is not empty"
            if consumer := error.detail.get("consumer"):
                text = (
                    f"The bucket has changes that were not delivered to {consumer}. Try again later, "
                    "or remove its notification or replication configuration to discard them."
                )
            elif is_warehouse(call.bucket):
                text += f". Run `objstore-node warehouse remove {call.bucket.name}` before you empty it."
            elif "snapshots" in error.detail:
                text = "The bucket has snapshots. Delete them first, and wait until their data is freed."
            elif "retired_versions" in error.detail:
                text += ". Turn off its restore window, and wait until its versions are deleted."
            elif await self._catalog.versioning(call.bucket) is not Versioning.UNSET:
                text += ". You must delete all versions in the bucket."
            raise BucketNotEmpty(text, bucket_name=call.bucket.name) from error
        return EmptyOutput()

    async def get_bucket_versioning(self, call: Call, _: BucketInput) -> GetBucketVersioningOutput:
        """Return the versioning state (s3 rule 4.15.1)."""
        return GetBucketVersioningOutput(await self._registry.versioning.get(call.bucket, call.now))

    async def put_bucket_versioning(
        self, call: Call, request: PutBucketVersioningInput
    ) -> EmptyOutput:
        """Enable or suspend versioning. The change applies to every write that begins after the response."""
        suspends = request.versioning is not Versioning.ENABLED
        if suspends and has_object_lock(call.bucket):
            raise InvalidBucketState
        if suspends and call.bucket.has_configuration("replication"):
            raise InvalidBucketState(
                "Delete the bucket's replication configuration before you suspend versioning."
            )
        await self._registry.versioning.put(call.bucket, request.versioning, call.now)
        return EmptyOutput()

    async def get_bucket_tagging(self, call: Call, request: BucketInput) -> TaggingOutput:
        """Raises `NoSuchTagSet` if the bucket has no tags (s3 rule 4.8.6)."""
        if not call.bucket.tags:
            raise NoSuchTagSet(bucket_name=request.bucket)
        return TaggingOutput(call.bucket.tags)

    async def put_bucket_tagging(self, call: Call, request: PutBucketTaggingInput) -> EmptyOutput:
        await self._registry.update(call.bucket, tags=request.tags)
        return EmptyOutput()

    async def delete_bucket_tagging(self, call: Call, _: BucketInput) -> EmptyOutput:
        await self._registry.update(call.bucket, tags=())
        return EmptyOutput()

    async def list_tags_for_resource(self, call: Call, _: BucketInput) -> TaggingOutput:
        return TaggingOutput(call.bucket.tags)

    async def tag_resource(self, call: Call, request: PutBucketTaggingInput) -> EmptyOutput:
        """Add or overwrite the given tags and keep the others. Raises `TooManyTags`."""

        def tagged(present: BucketRecord) -> BucketRecord:
            tags = tuple((dict(present.tags) | dict(request.tags)).items())
            if len(tags) > BUCKET_TAGS_MAX:
                raise TooManyTags(f"Bucket tag count cannot be greater than {BUCKET_TAGS_MAX}")
            return msgspec.structs.replace(present, tags=tags)

        await self._registry.change(call.bucket, tagged)
        return EmptyOutput()

    async def untag_resource(self, call: Call, request: UntagResourceInput) -> EmptyOutput:

        def untagged(present: BucketRecord) -> BucketRecord:
            kept = tuple(tag for tag in present.tags if tag[0] not in request.keys)
            return msgspec.structs.replace(present, tags=kept)

        await self._registry.change(call.bucket, untagged)
        return EmptyOutput()

    def _judge_repeat(
        self, call: Call, request: CreateBucketInput, existing: BucketRecord | None
    ) -> None:
        """Raise the error for creating a bucket that exists. In us-east-1, its owner may repeat the request (s3 rule 1.3.5)."""
        if existing is None or existing.is_deleting:
            raise OperationAborted(bucket_name=request.bucket)
        if existing.owner != call.identity.canonical_id:
            raise BucketAlreadyExists(bucket_name=request.bucket)
        region = request.location_constraint or self._region
        lacks_lock = request.object_lock_enabled and not has_object_lock(existing)
        if region != _REGION_WITH_QUIET_REPEATS or request.tags or lacks_lock:
            raise BucketAlreadyOwnedByYou(bucket_name=request.bucket)
