"""The progress of a bucket's change log consumers, and the steps before the bucket's deletion. Any node can use both."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec import Struct

from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.state_machine.changes import TRIMMED_ROWS_MAX
from objstore.metadata.state_machine.commands import AdvanceLog
from objstore.model.changes import FROM_END, LogPage
from objstore.model.errors import Corrupt, NoSuchBucket
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.objects import BucketRecord
from objstore.service.ports import Ids

__all__ = ["NO_LIMIT", "ConsumerStatus", "consumer_statuses", "log_ends", "prepare_deletion"]

NO_LIMIT: Final = 2**62
_DRAIN_POLL_S: Final = 0.1
_DRAIN_POLLS: Final = 50


class ConsumerStatus(Struct, frozen=True):
    """One consumer over all partitions of a bucket, as of its last saved cursors."""

    backlog: int
    oldest: Instant
    """The time of the oldest change in the backlog; 0 without one."""
    lost: int
    error: str


async def log_ends(catalog: Catalog, bucket: BucketRecord) -> Sequence[LogPage]:
    """Return an empty page at the end of each partition's log."""
    partitions = partitions_of(bucket.bucket_id, bucket.spread)
    return await catalog.changes(bucket, dict.fromkeys(partitions, FROM_END), 0)


async def consumer_statuses(catalog: Catalog, bucket: BucketRecord) -> dict[str, ConsumerStatus]:
    pages = await log_ends(catalog, bucket)
    found = {}
    for name in sorted({name for page in pages for name in page.state.cursors}):
        cursors = [(page, cursor) for page in pages if (cursor := page.state.cursors.get(name))]
        behind = {page.partition: c.position for page, c in cursors if c.position < page.end}
        firsts: Sequence[LogPage] = ()
        with suppress(Corrupt):  # The consumer skips a damaged change and reports it as lost.
            firsts = await catalog.changes(bucket, behind, 1) if behind else ()
        found[name] = ConsumerStatus(
            backlog=sum(page.end - cursor.position for page, cursor in cursors),
            oldest=min((c.at for page in firsts for c in page.changes), default=Instant(0)),
            lost=sum(cursor.lost for _, cursor in cursors),
            error=next((cursor.error for _, cursor in cursors if cursor.error), ""),
        )
    return found


async def prepare_deletion(catalog: Catalog, bucket: BucketRecord, ids: Ids, now: Instant) -> None:
    """Give the consumers of an empty bucket 5 seconds to finish, because the catalog rejects its deletion before that."""
    with suppress(NoSuchBucket):  # An interrupted deletion has to be completed.
        usage = await catalog.usage(bucket)
        for _ in range(0 if usage.versions or usage.delete_markers else _DRAIN_POLLS):
            pages = await log_ends(catalog, bucket)
            if all(c.position >= page.end for page in pages for c in page.state.cursors.values()):
                # A restore window can still prevent the deletion, and the feed must then be complete.
                if not bucket.has_configuration("restore-window"):
                    await _shorten(catalog, pages, ids, now)
                return
            await asyncio.sleep(_DRAIN_POLL_S)


async def _shorten(catalog: Catalog, pages: Sequence[LogPage], ids: Ids, now: Instant) -> None:
    """Trim long logs in steps, because the deletion removes the rest in one transaction.

    Each command ends the feed's retention but sets no limit, so it removes no change that a consumer needs.
    """
    for page in pages:
        for _ in range((page.end - page.state.trimmed) // TRIMMED_ROWS_MAX - 1):
            command = AdvanceLog(
                op_id=ids.op(),
                at=now,
                bucket_id=page.bucket_id,
                cursors={},
                now=Instant(NO_LIMIT),
                age_s=NO_LIMIT // MS_PER_SECOND,
                bytes_max=NO_LIMIT,
            )
            await catalog.submit_to(page.partition, command)
