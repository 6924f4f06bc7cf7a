"""Lifecycle on the request path: the server's settings in saved rules, and the lifecycle headers of responses (s3 rule 6.6.9)."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.model.errors import ObjstoreError
from objstore.model.instant import MS_PER_DAY, MS_PER_SECOND, Instant
from objstore.model.lifecycle.actions import KeyRules, rules_for
from objstore.model.lifecycle.rules import Lifecycle
from objstore.model.names import NULL_VERSION, ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.configurations.kind import Configuration
from objstore.s3.configurations.lifecycle import LIFECYCLE, MINIMUM_SIZE_HEADER
from objstore.s3.reply import HeaderPairs
from objstore.s3.syntax.dates import http_date
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.ports import Call, SetConfiguration

__all__ = ["LifecycleService"]

_READS: Final = frozenset({"GetObject", "HeadObject"})
_WRITES: Final = frozenset({"PutObject", "PostObject", "CopyObject", "CompleteMultipartUpload"})
_UPLOADS: Final = frozenset({"CreateMultipartUpload", "ListParts"})
_WITH_HEADERS: Final = _READS | _WRITES | _UPLOADS
_YEAR_10000: Final = 253_402_300_800_000
"""An HTTP date cannot express this time or a later one."""


class LifecycleService:
    """Completes lifecycle configurations before they are stored, and reports due dates to clients."""

    def __init__(
        self,
        configurations: ConfigurationService,
        catalog: Catalog,
        *,
        day_s: float,
        transition_bytes_min: int,
    ) -> None:
        self._configurations = configurations
        self._catalog = catalog
        self._day_ms = round(day_s * MS_PER_SECOND)
        self._transition_bytes_min = transition_bytes_min

    async def saved(self, bucket: BucketRecord) -> Lifecycle | None:
        return await self._configurations.read(bucket, LIFECYCLE)

    def with_settings(self, lifecycle: Lifecycle) -> Lifecycle:
        """Return parsed rules as this server stores them."""
        return replace(
            lifecycle, day_ms=self._day_ms, transition_bytes_min=self._transition_bytes_min
        )

    def completing(self, handler: SetConfiguration) -> SetConfiguration:
        """Wrap the generic Put of bucket configurations so that it stores `with_settings`."""

        async def put(call: Call, request: Configuration) -> Any:
            if isinstance(request.value, Lifecycle):
                request = replace(request, value=self.with_settings(request.value))
            return await handler(call, request)

        return put

    async def headers(self, operation: str, call: Call, request: Any, output: Any) -> HeaderPairs:
        """Return the lifecycle headers of a successful operation. It has taken effect, so a failure only omits them."""
        if operation == "PutBucketLifecycleConfiguration":
            return [(MINIMUM_SIZE_HEADER.encode(), request.value.minimum_size.value.encode())]
        if operation in _WITH_HEADERS and call.bucket.has_configuration(LIFECYCLE.subresource):
            with suppress(ObjstoreError):
                return await self._due_dates(operation, call, request, output)
        return []

    async def _due_dates(
        self, operation: str, call: Call, request: Any, output: Any
    ) -> HeaderPairs:
        lifecycle = await self.saved(call.bucket)
        if lifecycle is None:
            return []
        if operation == "PostObject":
            request, output = request.put, output.put
        # Clients compare these dates with the calendar, so they ignore a shortened day.
        rules = rules_for(lifecycle, request.key, day_ms=MS_PER_DAY)
        if rules is None:
            return []
        if operation in _UPLOADS:
            return _abort(rules, output.upload.initiated if operation == "ListParts" else call.now)
        if operation in _READS:
            head = output.head if operation == "GetObject" else output
            version = await self._read_version(call, rules, request, head.version)
        elif operation == "PutObject" and (size := call.body.size) is not None:
            version = ObjectVersion(
                request.key, NULL_VERSION, call.now, call.bucket.owner, size=size
            )
            version = replace(version, tags=request.new.tags)
        else:
            version = await self._current(call.bucket, request.key, output.etag)
        return [] if version is None else _expiration(rules, version)

    async def _read_version(
        self, call: Call, rules: KeyRules, request: Any, shown: ObjectVersion
    ) -> ObjectVersion | None:
        """Return the version that a read found, with the tags that the response hides from this caller."""
        if request.version_id is not None or call.bucket.snapshot:
            return None
        if rules.has_tag_filters and not shown.tags and not call.permission.may_read_tags(shown):
            return await self._current(call.bucket, request.key, shown.etag)
        return shown

    async def _current(
        self, bucket: BucketRecord, key: ObjectKey, etag: str
    ) -> ObjectVersion | None:
        """Return the current version, unless another request has replaced it."""
        version = (await self._catalog.find(bucket, key)).version
        return version if version is not None and version.etag == etag else None


def _expiration(rules: KeyRules, version: ObjectVersion) -> HeaderPairs:
    due = rules.expiration(version)
    if due is None or due.at >= _YEAR_10000:
        return []
    value = f'expiry-date="{http_date(due.at)}", rule-id="{quote(due.rule_id, safe="")}"'
    return [(b"x-amz-expiration", value.encode())]


def _abort(rules: KeyRules, initiated: Instant) -> HeaderPairs:
    due = rules.abort(initiated)
    if due is None or due.at >= _YEAR_10000:
        return []
    rule_id = due.rule_id
    is_plain = rule_id.isascii() and rule_id.isprintable() and rule_id == rule_id.strip()
    return [
        (b"x-amz-abort-date", http_date(due.at).encode()),
        (b"x-amz-abort-rule-id", (rule_id if is_plain else quote(rule_id, safe="")).encode()),
    ]
