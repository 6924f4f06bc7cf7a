"""MinIO's ListenBucketNotification and ListenNotification for `mc watch`: GETs that return an endless stream of JSON lines."""

from __future__ import annotations

from typing import Final

from objstore.model.buckets.notifications import NotificationRule, causes_of, is_event_type
from objstore.s3.operation import Access, row
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["BUCKET_CREATED", "BUCKET_REMOVED", "LISTEN", "LISTEN_TO_ALL"]

BUCKET_CREATED: Final = "s3:BucketCreated:*"
BUCKET_REMOVED: Final = "s3:BucketRemoved:*"
_KEEP_ALIVE: Final = b'{"Records":null}\n'
_SENT_EVENTS: Final = (
    "Listen for s3:ObjectCreated:*, s3:ObjectRemoved:* or s3:ObjectTransition:* (`mc watch --events put,delete,ilm`). "
    "Bucket events need `mc watch ALIAS` without a bucket. To see reads, use `mc admin trace`."
)
_HEADERS: Final = [
    (b"Content-Type", b"text/event-stream"),
    (b"Cache-Control", b"no-cache"),
    (b"X-Accel-Buffering", b"no"),
]


def _decode(request: S3Request, _document: object) -> NotificationRule:
    query = request.query
    events = tuple(dict.fromkeys(value for name, value in query.pairs if name == "events"))
    if unknown := [event for event in events if not is_event_type(event)]:
        text = "A specified event is not supported for notifications."  # Only MinIO's clients call this, and compare the text.
        raise invalid_argument(text, name="Event", value=unknown[0])
    sees_buckets = request.bucket is None and {BUCKET_CREATED, BUCKET_REMOVED}.intersection(events)
    if not sees_buckets and not causes_of(events, is_minio=True):
        # `mc` would hide the text of a NotImplemented error.
        text = f"This listener would never get an event of type {events[0]}. {_SENT_EVENTS}"
        raise invalid_argument(text, name="Event", value=events[0])
    return NotificationRule("Config", "", "", events, query.get("prefix"), query.get("suffix"))


LISTEN: Final = row(
    "ListenBucketNotification",
    "GET /B?{events}",
    "s3:ListenBucketNotification",
    Access.OWNER,
    parameters="prefix suffix ping",
    handler="listen_bucket_notification",
    decode=_decode,
    encode=lambda _output, _request: Reply(200, _HEADERS, _KEEP_ALIVE),
)
LISTEN_TO_ALL: Final = row(
    "ListenNotification",
    "GET /?{events}",
    "s3:ListenNotification",
    Access.ACCOUNT,
    parameters="prefix suffix ping",
    handler="listen_notification",
    decode=_decode,
    encode=LISTEN.encode,
)
