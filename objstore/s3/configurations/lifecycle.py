"""The lifecycle configuration of a bucket: its document (s3 rule 6.6.11) and its header (s3 rule 6.6.4)."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from objstore.model.buckets.warehouse import is_warehouse
from objstore.model.errors import BadRequestError, InvalidBucketState, NoSuchLifecycleConfiguration
from objstore.model.instant import Instant
from objstore.model.lifecycle.rules import (
    LIFECYCLE_CODEC,
    Filter,
    FilterForm,
    Lifecycle,
    MinimumSize,
    NoncurrentAction,
    Rule,
)
from objstore.model.objects import BucketRecord
from objstore.s3.configurations.kind import Configuration, ConfigurationKind
from objstore.s3.configurations.lifecycle_parser import parse_lifecycle
from objstore.s3.objects.tagging import tag_elements
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax.dates import iso_date
from objstore.s3.syntax.xml import Element, optional_tags, tag

__all__ = ["LIFECYCLE", "MINIMUM_SIZE_HEADER", "parse_minimum_size"]

MINIMUM_SIZE_HEADER: Final = "x-amz-transition-default-minimum-object-size"


def parse_minimum_size(text: str | None) -> MinimumSize:
    try:
        return MinimumSize(text) if text else MinimumSize.ALL_CLASSES
    except ValueError:
        raise BadRequestError(f"Invalid TransitionDefaultMinimumObjectSize found: {text}") from None


class _LifecycleKind(ConfigurationKind[Lifecycle], frozen=True, kw_only=True):
    """Part of this configuration travels in a header."""

    def decode(self, request: S3Request, document: Element | None) -> Configuration:
        decoded = super().decode(request, document)
        if decoded.value is None:
            return decoded
        minimum_size = parse_minimum_size(request.headers.get(MINIMUM_SIZE_HEADER))
        return replace(decoded, value=replace(decoded.value, minimum_size=minimum_size))

    def encode(self, value: Lifecycle | None, request: S3Request) -> Reply:
        reply = super().encode(value, request)
        if value is not None:
            reply.headers.append((MINIMUM_SIZE_HEADER.encode(), value.minimum_size.value.encode()))
        return reply


def _validate(lifecycle: Lifecycle, bucket: BucketRecord) -> None:
    if lifecycle.expires_objects and is_warehouse(bucket):
        raise InvalidBucketState(
            "The bucket is an Iceberg warehouse, and expiring current objects would destroy its tables. "
            "Expire table snapshots with an Iceberg client instead."
        )


def _render(lifecycle: Lifecycle) -> str:
    return "".join([_rule(rule) for rule in lifecycle.rules])


def _rule(rule: Rule) -> str:
    parts = [
        tag("ID", rule.rule_id),
        _filter(rule.filter),
        tag("Status", "Enabled" if rule.is_enabled else "Disabled"),
    ]
    for step in rule.transitions:
        fields = optional_tags(
            Days=step.days, Date=_date(step.date), StorageClass=step.storage_class
        )
        parts.append(_element("Transition", fields))
    if expiration := rule.expiration:
        fields = optional_tags(
            Days=expiration.days,
            Date=_date(expiration.date),
            ExpiredObjectDeleteMarker=expiration.removes_lone_markers,
        )
        parts.append(_element("Expiration", fields))
    parts += map(_noncurrent, rule.noncurrent_actions)
    if rule.abort_upload_days is not None:
        days = tag("DaysAfterInitiation", rule.abort_upload_days)
        parts.append(_element("AbortIncompleteMultipartUpload", days))
    return _element("Rule", "".join(parts))


def _filter(wanted: Filter) -> str:
    inner = optional_tags(Prefix=wanted.prefix)
    if wanted.form is FilterForm.RULE:
        return inner
    inner += tag_elements(wanted.tags)
    inner += optional_tags(
        ObjectSizeGreaterThan=wanted.larger_than, ObjectSizeLessThan=wanted.smaller_than
    )
    return _element("Filter", _element("And", inner) if wanted.form is FilterForm.AND else inner)


def _noncurrent(step: NoncurrentAction) -> str:
    fields = optional_tags(
        NoncurrentDays=step.days,
        NewerNoncurrentVersions=step.retained,
        StorageClass=step.storage_class or None,
    )
    name = "NoncurrentVersionTransition" if step.storage_class else "NoncurrentVersionExpiration"
    return _element(name, fields)


def _element(name: str, inner: str) -> str:
    return f"<{name}>{inner}</{name}>"


def _date(date: Instant | None) -> str | None:
    return None if date is None else iso_date(date)


LIFECYCLE: Final = _LifecycleKind(
    subresource="lifecycle",
    root="LifecycleConfiguration",
    parse=parse_lifecycle,
    render=_render,
    missing=NoSuchLifecycleConfiguration,
    validate=_validate,
    codec=LIFECYCLE_CODEC,
    setting="lifecycle",
)
