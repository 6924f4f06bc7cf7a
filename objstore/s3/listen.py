"""MinIO's ListenBucketNotification, which `mc watch` uses: a GET whose response is an endless stream of JSON lines."""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import BadRequestError, NotImplementedByStore, ObjstoreError
from objstore.model.notifications import NotificationRule, is_event_type
from objstore.s3.arguments import invalid_argument
from objstore.s3.configurations.notification import check_events
from objstore.s3.operation import Access, row
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request

__all__ = ["LISTEN", "all_buckets_error"]

_MC: Final = re.compile(r"minio-go/\S+ mc")
"""`mc` adds the name of its program file, such as `mc`, `mcli` or `mc.exe`."""
_KEEP_ALIVE: Final = b'{"Records":null}\n'
_HEADERS: Final = [
    (b"Content-Type", b"text/event-stream"),
    (b"Cache-Control", b"no-cache"),
    (b"X-Accel-Buffering", b"no"),
]


def all_buckets_error(request: S3Request) -> ObjstoreError:
    """Decline ListenNotification, which would need the change log of every bucket. `mc` hides the text of a NotImplemented error."""
    text = (
        "Listening to all buckets is not implemented by this server. Name a bucket instead, as in `mc watch ALIAS/BUCKET`, "
        "and run one `mc mirror` for each bucket. `mc admin trace ALIAS` shows the requests to all buckets."
    )
    if _MC.search(request.headers.get("user-agent", "")):
        return BadRequestError(text)
    return NotImplementedByStore(text, operation="ListenNotification")


def _decode(request: S3Request, _document: object) -> NotificationRule:
    query = request.query
    events = tuple(dict.fromkeys(value for name, value in query.pairs if name == "events"))
    if unknown := [event for event in events if not is_event_type(event)]:
        text = "A specified event is not supported for notifications."  # Only MinIO's clients call this, and compare the text.
        raise invalid_argument(text, name="Event", value=unknown[0])
    check_events(events)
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
