"""Admin API operations for compression: settings, savings and the job. Only root reaches the buckets of other accounts."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from typing import Final, Literal

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Operation
from objstore.admin.permissions import may
from objstore.admin.principal import AdminPrincipal, find_bucket
from objstore.admin.traffic.rate_limits import reaches
from objstore.iam.authorization.resources import Resource
from objstore.jobs.buckets.compress import CompressionRuns
from objstore.model.errors import InvalidArgument
from objstore.model.features import COMPRESSION
from objstore.model.objects import BucketRecord
from objstore.model.stored_form import CompressionSetting
from objstore.observability import audit
from objstore.policy.document import BUCKET_ARN
from objstore.service.compression.savings import Survey, Surveyor
from objstore.service.object_data.compression_policy import CompressionPolicy
from objstore.service.registry import BucketRegistry

__all__ = [
    "BucketCompression",
    "CompressionApi",
    "CompressionProgress",
    "CompressionSavings",
    "StoreCompression",
]

_GET: Final = "objstore:GetCompression"
_MANAGE: Final = "objstore:ManageCompression"
_PAGE_BUCKETS: Final = 1000


class CompressionPage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`after` is the `next` of the previous page."""

    after: str = ""


class CompressionDefault(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The setting of all buckets that have none of their own."""

    mode: Literal["on", "off"]
    allows_encrypted: bool = False


class CompressedBucket(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of a bucket."""

    bucket: str


class CompressionChange(CompressedBucket, frozen=True):
    """The setting of a bucket. `inherit` removes it."""

    mode: Literal["on", "off", "inherit"]
    allows_encrypted: bool = False


class SavingsRequest(CompressedBucket, frozen=True):
    """One step of a survey. `token` is the `next` of the previous step."""

    predicts: bool = False
    is_exact: bool = False
    token: str = ""


class StoreCompression(msgspec.Struct, frozen=True):
    """The default, and a page of the buckets that the caller may examine."""

    is_enabled: bool
    allows_encrypted: bool
    is_fixed: bool
    """The default comes from the settings of the node that responds."""
    is_supported: bool
    """False while a node runs an older release. Nothing is compressed then."""
    buckets: list[str]
    next: str


class CompressionProgress(msgspec.Struct, frozen=True):
    """The current or last run of the job in a bucket."""

    is_running: bool
    examined_bytes: int
    saved_bytes: int
    skipped: int
    """Encrypted versions that the job may not or cannot compress."""
    shared: int
    """Objects and parts that share their files with a bucket without compression."""
    failed: int
    last_failure: str
    obstacle: str
    """Why the run waits, or why it has ended early."""


class BucketCompression(msgspec.Struct, frozen=True):
    """The setting that applies to a bucket."""

    bucket: str
    is_enabled: bool
    allows_encrypted: bool
    is_inherited: bool
    size_bytes: int
    job: CompressionProgress | None


class CompressionSavings(msgspec.Struct, frozen=True):
    """The sums for the versions so far, without redundancy. They cover the bucket when `next` is empty."""

    versions: int
    size_bytes: int
    saved_bytes: int
    is_exact: bool
    """Otherwise `saved_bytes` is estimated from a sample."""
    predicted_bytes: int | None
    """What the job would save in addition, estimated from a sample."""
    unreadable: int
    next: str


class CompressionApi:
    """The handlers."""

    def __init__(
        self,
        registry: BucketRegistry,
        policy: CompressionPolicy,
        surveyor: Surveyor,
        runs: CompressionRuns,
    ) -> None:
        self._registry = registry
        self._policy = policy
        self._surveyor = surveyor
        self._runs = runs

    def operations(self) -> Iterator[Operation]:
        for route, serve, summary in (
            ("GET compression", self._store, "Get the store's default for compression."),
            ("PUT compression", self._set_default, "Set the store's default for compression."),
            ("GET compression/bucket", self._get, "Get a bucket's compression setting and job."),
            ("PUT compression/bucket", self._set, "Set whether a bucket compresses new objects."),
            ("GET compression/savings", self._savings, "Measure or predict the bytes saved."),
            ("POST compression/job", self._start, "Start to compress a bucket's existing objects."),
            ("DELETE compression/job", self._cancel, "Cancel the compression of existing objects."),
        ):  # fmt: skip
            method, path = route.split()
            action = _GET if method == "GET" else _MANAGE
            yield Operation(
                method=method,
                path=path,
                summary=summary,
                serve=serve,
                action=action,
            )

    async def _store(self, principal: AdminPrincipal, request: CompressionPage) -> StoreCompression:
        policy, page = (
            self._policy,
            await self._registry.list(prefix="", after=request.after, limit=_PAGE_BUCKETS),
        )
        default = await policy.default()
        return StoreCompression(
            default.is_enabled,
            default.allows_encrypted,
            is_fixed="is_enabled" in policy.fixed,
            is_supported=await policy.gate.is_supported(COMPRESSION),
            buckets=[one.name for one in page if _may(principal, _GET, one)],
            next=page[-1].name if len(page) == _PAGE_BUCKETS else "",
        )

    async def _set_default(
        self, principal: AdminPrincipal, request: CompressionDefault
    ) -> StoreCompression:
        await self._policy.set_default(_setting(request))
        return await self._store(principal, CompressionPage())

    async def _get(self, principal: AdminPrincipal, request: CompressedBucket) -> BucketCompression:
        return await self._shown(await self._bucket(principal, request, _GET))

    async def _set(
        self, principal: AdminPrincipal, request: CompressionChange
    ) -> BucketCompression:
        bucket, setting = await self._bucket(principal, request), _setting(request)
        is_unchanged = (
            request.mode == "off" and not (await self._policy.setting_of(bucket)).is_enabled
        )
        if is_unchanged and not await self._policy.gate.could_be_available(COMPRESSION):
            return await self._shown(bucket)  # Storing the setting would end the rollback.
        return await self._shown(
            await self._registry.update(
                bucket, compression=None if request.mode == "inherit" else setting
            )
        )

    async def _start(
        self, principal: AdminPrincipal, request: CompressedBucket
    ) -> BucketCompression:
        bucket = await self._bucket(principal, request)
        if not (await self._policy.setting_of(bucket)).is_enabled:
            raise InvalidArgument(
                f"Switch compression on first: `objstore-node compression set on {bucket.name}`."
            )
        await self._policy.gate.require(COMPRESSION)
        await self._runs.start(bucket, self._surveyor.clock.now())
        return await self._shown(bucket)

    async def _cancel(
        self, principal: AdminPrincipal, request: CompressedBucket
    ) -> BucketCompression:
        bucket = await self._bucket(principal, request)
        if (run := await self._runs.latest(bucket)) and not run.ended:
            await self._runs.end(bucket, run, self._surveyor.clock.now(), "it was cancelled")
        return await self._shown(bucket)

    async def _savings(
        self, principal: AdminPrincipal, request: SavingsRequest
    ) -> CompressionSavings:
        bucket = await self._bucket(principal, request, _GET)
        survey = _survey(request.token) or await self._surveyor.start(
            bucket, is_exact=request.is_exact
        )
        assumed = CompressionSetting(
            request.predicts, (await self._policy.setting_of(bucket)).allows_encrypted
        )
        await self._surveyor.advance(bucket, survey, assumed)
        return CompressionSavings(
            survey.versions,
            survey.size,
            survey.saved if survey.is_exact else survey.scaled(survey.saved),
            survey.is_exact,
            survey.scaled(survey.predicted) if request.predicts else None,
            survey.unreadable,
            base64.urlsafe_b64encode(msgspec.json.encode(survey)).decode() if survey.after else "",
        )

    async def _bucket(
        self, principal: AdminPrincipal, request: CompressedBucket, action: str = _MANAGE
    ) -> BucketRecord:
        bucket = await find_bucket(self._registry, request.bucket)
        is_allowed = _may(principal, action, bucket)
        audit.note_access(action, BUCKET_ARN + bucket.name, is_allowed=is_allowed)
        if not is_allowed:
            raise ConsoleError(
                403,
                "AccessDenied",
                "A policy denies this for the bucket, or it belongs to another account.",
            )
        return bucket

    async def _shown(self, bucket: BucketRecord) -> BucketCompression:
        setting, run = await self._policy.setting_of(bucket), await self._runs.latest(bucket)
        counts = (getattr(run, name) for name in CompressionProgress.__struct_fields__[1:])
        return BucketCompression(
            bucket.name,
            setting.is_enabled,
            setting.allows_encrypted,
            is_inherited=bucket.compression is None,
            size_bytes=(await self._surveyor.catalog.usage(bucket)).size_bytes,
            job=None if run is None else CompressionProgress(not run.ended, *counts),
        )


def _may(principal: AdminPrincipal, action: str, bucket: BucketRecord) -> bool:
    """The caller has the action for all resources, but a Deny can name the bucket."""
    return reaches(principal, bucket.owner) and may(
        principal, action, Resource(BUCKET_ARN + bucket.name, bucket.name)
    )


def _setting(request: CompressionDefault | CompressionChange) -> CompressionSetting:
    if request.allows_encrypted and request.mode != "on":
        raise InvalidArgument("Encrypted objects can be included only with the mode `on`.")
    return CompressionSetting(request.mode == "on", request.allows_encrypted)


def _survey(token: str) -> Survey | None:
    try:
        return msgspec.json.decode(base64.urlsafe_b64decode(token), type=Survey) if token else None
    except (ValueError, msgspec.DecodeError) as error:
        raise InvalidArgument("The token is not the `next` of an earlier response.") from error
