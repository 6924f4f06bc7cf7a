"""Event messages in the formats of S3 and MinIO."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Any, Final, NamedTuple
from urllib.parse import quote_plus

import msgspec

from objstore.model.changes import Cause, Change
from objstore.model.instant import Instant
from objstore.model.notifications import EVENT_NAMES, NotificationRule, causes_of
from objstore.model.objects import BucketRecord
from objstore.s3.dates import iso_date

__all__ = ["Event", "EventEncoder", "encode_test_event"]

_CREATIONS: Final = frozenset({Cause.PUT, Cause.POST, Cause.COPY, Cause.COMPLETE})
_REMOVALS: Final = frozenset({Cause.DELETE, Cause.MARKER, Cause.EXPIRE, Cause.EXPIRE_MARKER})
_VERSION_2_1: Final = _CREATIONS | {Cause.DELETE, Cause.MARKER}
_needs_quoting: Final = re.compile(r"[^A-Za-z0-9_.~/-]").search
_encode: Final = msgspec.json.Encoder().encode
_causes_of: Final = lru_cache(1024)(causes_of)


class Event(NamedTuple):
    """An encoded event."""

    key: str
    """`BUCKET/KEY`."""
    body: bytes
    record: bytes
    """The one element of `Records` in the body."""
    time: str
    is_removal: bool
    """Whether the change removed the current version of the key."""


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
                (rule.prefix or "").encode(),
                (rule.suffix or "").encode(),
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
        for causes, prefix, suffix, rule_id in self._filters:
            if cause in causes and key.startswith(prefix) and key.endswith(suffix):
                return self._event(change, rule_id)
        return None

    def _event(self, change: Change, rule_id: str) -> Event:
        cause, key = change.cause, change.key.decode("utf-8", "replace")
        time = f"{iso_date(change.at)[:-4]}{change.at % 1000:03}Z"
        path, is_minio = f"{self._bucket.name}/{key}", self._is_minio
        name = f"s3:{EVENT_NAMES[cause].minio}" if is_minio else EVENT_NAMES[cause].s3
        by_server = "" if change.request_id else "s3.amazonaws.com"
        requester = change.requester or by_server or "Anonymous"
        fields: dict[str, Any] = {
            "eventVersion": "2.0" if is_minio else "2.1" if cause in _VERSION_2_1 else "2.3",
            "eventSource": "minio:s3" if is_minio else "aws:s3",
            "awsRegion": self._bucket.region,
            "eventTime": time,
            "eventName": name,
            "userIdentity": {"principalId": requester},
            "requestParameters": {"sourceIPAddress": change.source_ip or by_server},
            "responseElements": {"x-amz-request-id": change.request_id, "x-amz-id-2": ""},
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": rule_id,
                "bucket": self._described,
                "object": self._object(change, key),
            },
        }
        if is_minio:
            fields["requestParameters"] |= {"principalId": requester, "region": self._bucket.region}
            fields["source"] = {"host": change.source_ip, "port": "", "userAgent": ""}
        record = _encode(fields)
        head = b'"EventName":"%b","Key":%b,' % (name.encode(), _encode(path)) if is_minio else b""
        body = b'{%b"Records":[%b]}' % (head, record)
        return Event(path, body, record, time, cause in _REMOVALS and change.is_current)

    def _object(self, change: Change, key: str) -> dict[str, Any]:
        if self._quotes_keys:
            key = quote_plus(key, safe="/") if _needs_quoting(key) else key
            key = key.replace("/", "%2F") if self._is_minio else key
        fields: dict[str, Any] = {"key": key}
        if change.cause not in _REMOVALS:
            fields["size"], fields["eTag"] = change.size, change.etag
        if self._is_minio and change.cause in _CREATIONS:
            content_type = fields["contentType"] = change.content_type or "binary/octet-stream"
            user = {_header_case(name): value for name, value in change.user}
            fields["userMetadata"] = {"content-type": content_type, **user}
        if change.is_versioned:
            fields["versionId"] = change.version_id
        fields["sequencer"] = f"{change.number:016X}"
        return fields


def encode_test_event(bucket: str, now: Instant, request_id: str) -> bytes:
    """Return the message that S3 sends to a new destination."""
    fields = {"Service": "Amazon S3", "Event": "s3:TestEvent", "Time": iso_date(now)}
    return _encode(fields | {"Bucket": bucket, "RequestId": request_id, "HostId": ""})


def _header_case(name: str) -> str:
    return "-".join(map(str.capitalize, f"x-amz-meta-{name}".split("-")))
