"""The event streams of ListenBucketNotification and ListenNotification, which read the change feed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.model.buckets.notifications import NotificationRule
from objstore.model.changes import Cause, Change
from objstore.model.errors import BadRequestError, NoSuchBucket, Unavailable
from objstore.model.instant import Instant
from objstore.model.names import BucketId, ObjectKey, VersionId
from objstore.model.objects import BucketRecord
from objstore.runtime.tasks import gather
from objstore.s3.authorization.access import decision_on
from objstore.s3.authorization.auth_context import AuthorizationContext, FactAway
from objstore.s3.events import EventEncoder
from objstore.s3.extensions.listen import BUCKET_CREATED, BUCKET_REMOVED, LISTEN, LISTEN_TO_ALL
from objstore.s3.inputs import ListBucketsInput
from objstore.s3.outputs import ListBucketsOutput
from objstore.service.events.change_feed import ChangeFeed
from objstore.service.ports import Call
from objstore.service.writes.path import WritePath

__all__ = ["EventStream", "Listeners"]

BUCKETS_MAX: Final = 100
"""For ListenNotification, which polls the change log of each bucket."""
_WAIT_S: Final = 1.0
_ROUND_S: Final = 0.25
_PAGE: Final = 1000
_GAP: Final = b'{"Records":null,"Err":"events were lost because this client read too slowly"}\n'


class EventStream(NamedTuple):
    """The events of one listener, from the time of its request."""

    read: Callable[[AuthorizationContext], Awaitable[bytes]]
    """Returns the next JSON lines, or nothing within about a second."""


class Listeners(NamedTuple):
    """The handlers of both operations."""

    feed: ChangeFeed
    catalog: Catalog
    writes: WritePath
    buckets: Callable[[Call, ListBucketsInput], Awaitable[ListBucketsOutput]]

    async def listen_bucket_notification(self, call: Call, rule: NotificationRule) -> EventStream:
        cursor = _Cursor(self, call.bucket, rule)
        await cursor.start()

        async def read(context: AuthorizationContext) -> bytes:
            try:
                return await cursor.read(context.bucket or call.bucket, _PAGE, _WAIT_S)
            except Unavailable:  # A client that reconnected would miss the events in between.
                await asyncio.sleep(_WAIT_S)
                return b""

        return EventStream(read)

    async def listen_notification(self, call: Call, rule: NotificationRule) -> EventStream:
        buckets = _AllBuckets(self, call, rule)
        await buckets.start()
        return EventStream(buckets.read)


class _Cursor:
    """A listener's position in one bucket."""

    def __init__(self, parts: Listeners, bucket: BucketRecord, rule: NotificationRule) -> None:
        self.bucket = bucket
        self.encoder = EventEncoder(bucket, [rule], is_minio=True, quotes_keys=False)
        self.lists_after: bytes | None = None
        """Set while the objects that are older than the feed of a new bucket are reported."""
        self._parts = parts
        self._token = ""

    async def start(self) -> None:
        with self._parts.writes.holding_back(self.bucket):
            self._token = await self._parts.feed.start(self.bucket)

    async def read(self, bucket: BucketRecord, limit: int, wait_s: float) -> bytes:
        if not self._token:
            await self.start()
        if self.lists_after is not None:
            listed = await self._parts.catalog.list_current(
                bucket, prefix=b"", delimiter=b"", after=self.lists_after, limit=limit
            )
            self.lists_after = listed.next_after
            return self._lines(_upload(*row[:4]) for row in listed.rows)
        page = await self._parts.feed.read(bucket, self._token, limit=limit, wait_s=wait_s)
        self._token = page.token
        return (_GAP if page.has_gap else b"") + self._lines(page.changes)

    def _lines(self, changes: Iterable[Change]) -> bytes:
        events = filter(None, map(self.encoder.encode, changes))
        return b"".join([_line(event.record) for event in events])


class _AllBuckets:
    """Follows the buckets that ListBuckets would return, also as they are created and deleted."""

    def __init__(self, parts: Listeners, call: Call, rule: NotificationRule) -> None:
        self._parts = parts
        self._call = call
        self._rule = rule
        self._listed: set[BucketId] = set()
        self._cursors: dict[BucketId, _Cursor] = {}

    async def start(self) -> None:
        async def start(cursor: _Cursor) -> None:
            with suppress(NoSuchBucket):
                await cursor.start()

        context = self._call.permission.context
        buckets = await self._list(context)
        self._listed = {bucket.bucket_id for bucket in buckets}
        self._follow(context, buckets)
        await gather(map(start, self._cursors.values()), cancel_on_error=False)

    async def read(self, context: AuthorizationContext) -> bytes:
        lines = b""
        with suppress(Unavailable):  # A client that reconnected would miss the events in between.
            lines = self._follow(context, await self._list(context))
            lines += b"".join(await gather(map(self._page, self._cursors.values())))
        if not lines:
            await asyncio.sleep(_ROUND_S)
        return lines

    async def _page(self, cursor: _Cursor) -> bytes:
        with suppress(NoSuchBucket, Unavailable):
            return await cursor.read(cursor.bucket, max(100, _PAGE // len(self._cursors)), 0)
        return b""

    async def _list(self, context: AuthorizationContext) -> Sequence[BucketRecord]:
        request = ListBucketsInput(
            BUCKETS_MAX, None, None, None, of_all_accounts=context.caller.reaches_all_accounts
        )
        page = await self._parts.buckets(self._call, request)
        if page.next_after is not None:  # `mc` would hide the text of a NotImplemented error.
            raise BadRequestError(
                f"Listening to all buckets works for up to {BUCKETS_MAX} buckets. "
                "Name a bucket instead, as in `mc watch ALIAS/BUCKET`."
            )
        return page.buckets

    def _follow(self, context: AuthorizationContext, buckets: Sequence[BucketRecord]) -> bytes:
        """Keep one cursor for each permitted bucket. Return the events of deleted and created buckets."""
        before, self._listed = self._listed, {bucket.bucket_id for bucket in buckets}
        known, self._cursors = self._cursors, {}
        events = [(BUCKET_REMOVED, one) for name, one in known.items() if name not in self._listed]
        for bucket in buckets:
            if _is_permitted(context, bucket):
                cursor = known.get(bucket.bucket_id) or _Cursor(self._parts, bucket, self._rule)
                self._cursors[bucket.bucket_id], cursor.bucket = cursor, bucket
                if bucket.bucket_id not in before:
                    cursor.lists_after = b""
                    events.append((BUCKET_CREATED, cursor))
        return b"".join(
            _line(cursor.encoder.bucket_record(name, context.now))
            for name, cursor in events
            if name in self._rule.events
        )


def _is_permitted(context: AuthorizationContext, bucket: BucketRecord) -> bool:
    """One of the two actions must be allowed on the bucket's ARN. A Deny of `s3:ListenBucketNotification` always applies."""
    context = replace(context, operation=LISTEN, bucket=bucket)
    try:
        decision = decision_on(context, LISTEN.action.lower())
        if decision.is_allowed or decision.statement is not None:
            return decision.is_allowed
        is_own = bucket.owner == context.caller.principal.account
        return is_own and decision_on(context, LISTEN_TO_ALL.action.lower()).is_allowed
    except FactAway:
        return False


def _upload(key: bytes, at: int, etag: str, size: int) -> Change:
    return Change(
        0, Instant(at), Cause.PUT, ObjectKey(key), VersionId("null"), size, etag, is_current=True
    )


def _line(record: bytes) -> bytes:
    return b'{"Records":[%b]}\n' % record
