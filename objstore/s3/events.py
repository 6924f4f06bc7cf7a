"""Event messages in the formats of S3 and MinIO."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from fnmatch import translate
from functools import lru_cache
from typing import Final
from urllib.parse import quote_plus

import msgspec

from objstore.model.buckets.notifications import (
    EVENT_NAMES,
    NotificationRule,
    causes_of,
    filter_readings,
)
from objstore.model.changes import Cause, Change
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.objects import BucketRecord
from objstore.s3.syntax.dates import iso_date

__all__ = ["Event", "EventEncoder", "encode_test_event"]

_CREATIONS: Final = frozenset({Cause.PUT, Cause.POST, Cause.COPY, Cause.COMPLETE})
_REMOVALS: Final = frozenset({Cause.DELETE, Cause.MARKER, Cause.EXPIRE, Cause.EXPIRE_MARKER})
_VERSION_2_1: Final = _CREATIONS | {Cause.DELETE, Cause.MARKER}
_MILLISECONDS: Final = [f"{number:03}Z" for number in range(MS_PER_SECOND)]
_needs_quoting: Final = re.compile(r"[^A-Za-z0-9_.~/-]").search
_encode: Final = msgspec.json.Encoder().encode
_causes_of: Final = lru_cache(1024)(causes_of)


class Event(msgspec.Struct, gc=False):
    """An encoded event."""

    key: str
    """`BUCKET/KEY`."""
    body: bytes
    record: bytes
    """The one element of `Records` in the body."""
    time: str
    is_removal: bool
    """Whether the change removed the current version of the key."""


class _Object(msgspec.Struct, omit_defaults=True, rename="camel", gc=False):
    key: str
    size: int | None = None
    e_tag: str | None = None
    content_type: str | None = None
    user_metadata: dict[str, str] | None = None
    version_id: str | None = None
    sequencer: str = ""


class _Entity(msgspec.Struct, rename="camel", gc=False):
    s3_schema_version: str
    configuration_id: str
    bucket: msgspec.Raw
    object: _Object


class _Record(msgspec.Struct, omit_defaults=True, rename="camel", gc=False):
    event_version: str
    event_source: str
    aws_region: str
    event_time: str
    event_name: str
    user_identity: dict[str, str]
    request_parameters: dict[str, str]
    response_elements: dict[str, str]
    s3: _Entity
    source: dict[str, str] | None = None


class EventEncoder:
    """Selects and encodes the events of one bucket for one destination. Targets get URL-encoded keys, but listeners do not."""

    def __init__(
        self,
        bucket: BucketRecord,
        rules: Iterable[NotificationRule],
        *,
        is_minio: bool,
        quotes_keys: bool = True,
    ) -> None:
        self._quotes_keys = quotes_keys
        self._bucket = bucket
        self._is_minio = is_minio
        self._filters = [
            (
                _causes_of(rule.events, is_minio=is_minio),
                _key_filter(
                    rule.prefix or "", rule.suffix or "", has_wildcards=is_minio or rule.is_minio
                ),
                rule.rule_id,
            )
            for rule in rules
        ]
        owner = {"principalId": bucket.owner}
        self._described = msgspec.Raw(
            _encode(
                {"name": bucket.name, "ownerIdentity": owner, "arn": f"arn:aws:s3:::{bucket.name}"}
            )
        )

    def encode(self, change: Change) -> Event | None:
        """Return the event of the first rule that selects a change, or None."""
        cause, key = change.cause, change.key
        for causes, selects, rule_id in self._filters:
            if cause in causes and (selects is None or selects(key)):
                return self._event(change, rule_id)
        return None

    def bucket_record(self, name: str, now: Instant) -> bytes:
        """Return MinIO's record of an event of the bucket itself."""
        entity = _Entity("1.0", "Config", self._described, _Object(""))
        head = "2.0", "minio:s3", self._bucket.region, _time_text(now), name
        return _encode(_Record(*head, {"principalId": ""}, {}, {}, entity))

    def _event(self, change: Change, rule_id: str) -> Event:
        cause, key = change.cause, change.key.decode("utf-8", "replace")
        path, region = f"{self._bucket.name}/{key}", self._bucket.region
        by_server = "" if change.request_id else "s3.amazonaws.com"
        requester = change.requester or by_server or "Anonymous"
        time = _time_text(change.at)
        fields = _Record(
            "2.1" if cause in _VERSION_2_1 else "2.3",
            "aws:s3",
            region,
            time,
            EVENT_NAMES[cause].s3,
            {"principalId": requester},
            {"sourceIPAddress": change.source_ip or by_server},
            {"x-amz-request-id": change.request_id, "x-amz-id-2": ""},
            _Entity("1.0", rule_id, self._described, self._object(change, key)),
        )
        head = b""
        if self._is_minio:
            fields.event_version, fields.event_source = "2.0", "minio:s3"
            fields.event_name = f"s3:{EVENT_NAMES[cause].minio}"
            fields.request_parameters |= {"principalId": requester, "region": region}
            fields.source = {"host": change.source_ip, "port": "", "userAgent": ""}
            head = b'"EventName":"%b","Key":%b,' % (fields.event_name.encode(), _encode(path))
        record = _encode(fields)
        body = b"".join((b"{", head, b'"Records":[', record, b"]}"))
        return Event(path, body, record, time, change.is_current and cause in _REMOVALS)

    def _object(self, change: Change, key: str) -> _Object:
        if self._quotes_keys:
            key = quote_plus(key, safe="/") if _needs_quoting(key) else key
            key = key.replace("/", "%2F") if self._is_minio else key
        fields = _Object(key)
        if change.cause not in _REMOVALS:
            fields.size, fields.e_tag = change.size, change.etag
        if self._is_minio and change.cause in _CREATIONS:
            fields.content_type = change.content_type or "binary/octet-stream"
            fields.user_metadata = {"content-type": fields.content_type}
            for name, value in change.user:
                fields.user_metadata[_header_case(name)] = value
        if change.is_versioned:
            fields.version_id = change.version_id
        fields.sequencer = change.number.to_bytes(8).hex().upper()
        return fields


def encode_test_event(bucket: str, now: Instant, request_id: str) -> bytes:
    """Return the message that S3 sends to a new destination."""
    fields = {"Service": "Amazon S3", "Event": "s3:TestEvent", "Time": iso_date(now)}
    return _encode(fields | {"Bucket": bucket, "RequestId": request_id, "HostId": ""})


@lru_cache(1024)
def _key_filter(
    prefix: str, suffix: str, *, has_wildcards: bool
) -> Callable[[bytes], object] | None:
    """Return the test for keys, or None if all pass. MinIO reads `*` and `?` as wildcards, and S3 as themselves."""
    if has_wildcards and {"*", "?"} & set(prefix + suffix):
        globs = (f"{start}*{end}" for start in _globs(prefix) for end in _globs(suffix))
        pattern = re.compile("|".join(map(translate, globs)))
        return lambda key: pattern.match(key.decode("utf-8", "replace"))
    start, end = filter_readings(prefix), filter_readings(suffix)
    return (lambda key: key.startswith(start) and key.endswith(end)) if prefix or suffix else None


def _globs(value: str) -> set[str]:
    """Return the readings of a filter as patterns of `fnmatch`. An encoded `*`, `?` or `[` stands for itself."""
    literal = value.replace("[", "[[]")
    escaped = re.sub(r"(?i)%(2A|3F|5B)", r"[\g<0>]", literal)
    decoded = (one for one in filter_readings(escaped) if one != escaped.encode())
    return {literal, *(one.decode("utf-8", "replace") for one in decoded)}


def _time_text(at: Instant) -> str:
    return _second_text(at // MS_PER_SECOND) + _MILLISECONDS[at % MS_PER_SECOND]


@lru_cache(16)
def _second_text(second: int) -> str:
    """Return an ISO date up to its decimal point."""
    return iso_date(Instant(second * MS_PER_SECOND)).removesuffix("000Z")


def _header_case(name: str) -> str:
    return "-".join(map(str.capitalize, f"x-amz-meta-{name}".split("-")))
