"""The notification rules of a bucket, and the event types that they select."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

import msgspec

from objstore.model.changes import Cause

__all__ = [
    "EVENT_NAMES",
    "NotificationRule",
    "Notifications",
    "causes_of",
    "filter_readings",
    "is_event_type",
]


class EventNames(NamedTuple):
    """The name of an event in S3 and in MinIO, without `s3:`."""

    s3: str
    minio: str


EVENT_NAMES: Final = {
    Cause.PUT: EventNames("ObjectCreated:Put", "ObjectCreated:Put"),
    Cause.POST: EventNames("ObjectCreated:Post", "ObjectCreated:Post"),
    Cause.COPY: EventNames("ObjectCreated:Copy", "ObjectCreated:Copy"),
    Cause.COMPLETE: EventNames(*["ObjectCreated:CompleteMultipartUpload"] * 2),
    Cause.DELETE: EventNames("ObjectRemoved:Delete", "ObjectRemoved:Delete"),
    Cause.MARKER: EventNames(*["ObjectRemoved:DeleteMarkerCreated"] * 2),
    Cause.TAGS: EventNames("ObjectTagging:Put", "ObjectCreated:PutTagging"),
    Cause.TAGS_DELETE: EventNames("ObjectTagging:Delete", "ObjectCreated:DeleteTagging"),
    Cause.ACL: EventNames("ObjectAcl:Put", "ObjectAcl:Put"),
    Cause.RETENTION: EventNames("ObjectRetention:Put", "ObjectCreated:PutRetention"),
    Cause.LEGAL_HOLD: EventNames("ObjectLegalHold:Put", "ObjectCreated:PutLegalHold"),
    Cause.EXPIRE: EventNames("LifecycleExpiration:Delete", "ObjectRemoved:Delete"),
    Cause.EXPIRE_MARKER: EventNames(
        "LifecycleExpiration:DeleteMarkerCreated", "ObjectRemoved:DeleteMarkerCreated"
    ),
    Cause.TRANSITION: EventNames("LifecycleTransition", "ObjectTransition:Complete"),
}
"""S3 has no event for a legal hold, so that name is this store's own."""

_NEVER_SENT: Final = {
    "LifecycleDelMarkerExpiration": "Delete",
    "ObjectAccessed": "Get Head Attributes GetRetention GetLegalHold",
    "ObjectAnnotation": "Put Delete",
    "ObjectRemoved": "NoOP",
    "ObjectRestore": "Post Completed Delete",
    "ObjectTransition": "Failed",
    "Replication": "OperationFailedReplication OperationCompletedReplication OperationNotTracked "
    "OperationMissedThreshold OperationReplicatedAfterThreshold",
    "Scanner": "ManyVersions LargeVersions BigPrefix",
}
_KNOWN: Final = frozenset(
    {
        *(name for names in EVENT_NAMES.values() for name in names),
        *(f"{group}:{name}" for group, names in _NEVER_SENT.items() for name in names.split()),
        *("ReducedRedundancyLostObject", "IntelligentTiering", "BucketCreated:*"),
        "BucketRemoved:*",
    }
)
_TYPES: Final = frozenset(
    f"s3:{form}" for name in _KNOWN for form in (name, f"{name.partition(':')[0]}:*")
)


class NotificationRule(msgspec.Struct, frozen=True, array_like=True):
    """One destination, with its event types and key filter."""

    rule_id: str
    element: str
    """`Queue`, `Topic` or `CloudFunction`. It affects only the XML."""
    arn: str
    events: tuple[str, ...]
    prefix: str | None = None
    suffix: str | None = None

    @property
    def is_minio(self) -> bool:
        return self.arn.startswith("arn:minio:")


class Notifications(msgspec.Struct, frozen=True, array_like=True):
    """The notification configuration of a bucket."""

    rules: tuple[NotificationRule, ...]


@lru_cache(256)
def filter_readings(value: str | None) -> tuple[bytes, ...]:
    """Return the texts that a prefix or suffix stands for: itself, as on MinIO, and its URL decoding, as on S3.

    A `+` is decoded both as a space and as itself.
    """
    text = value or ""
    return tuple({text.encode(), unquote_to_bytes(text), unquote_to_bytes(text.replace("+", " "))})


def is_event_type(text: str) -> bool:
    """Return whether S3 or MinIO defines an event type, even one that this store never sends."""
    return text in _TYPES


def causes_of(events: Iterable[str], *, is_minio: bool) -> frozenset[Cause]:
    """Return the changes that event types select.

    MinIO reports tagging, locking and expiry as kinds of creation and removal. S3's types include them only with `is_minio`.
    """
    wanted = {event.removeprefix("s3:") for event in events}

    def selects(name: str) -> bool:
        return name in wanted or f"{name.partition(':')[0]}:*" in wanted

    def is_only_minios(name: str) -> bool:
        return all(name != names.s3 for names in EVENT_NAMES.values())

    return frozenset(
        cause
        for cause, (s3, minio) in EVENT_NAMES.items()
        if selects(s3)
        or (selects(minio) if is_minio else minio in wanted and is_only_minios(minio))
    )
