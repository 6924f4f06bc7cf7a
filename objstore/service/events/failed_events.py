"""Skipping an event that its target always rejects, on an administrator's request."""

from __future__ import annotations

import structlog
from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import AdvanceLog
from objstore.model.errors import InvalidArgument
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord
from objstore.service.events.change_log import NO_LIMIT, log_ends
from objstore.service.ports import Ids

__all__ = ["FailedEvents", "failure_mark"]

_log = structlog.get_logger("objstore.notifications")


def failure_mark(number: int) -> bytes:
    """Return the state of a notification cursor whose target did not accept the event of a change."""
    return b"%d" % number


class FailedEvents:
    """Moves stored cursors, from any process. The partition's leader continues there after its next poll."""

    def __init__(self, catalog: Catalog, ids: Ids) -> None:
        self._catalog = catalog
        self._ids = ids

    async def skip(
        self, bucket: BucketRecord, target: str, key: str, now: Instant, *, shows_keys: bool
    ) -> None:
        """Discard one event. Raises `InvalidArgument` unless the target is failing on an event of this key."""
        name = f"notify:{target}"
        failing = {
            page.partition: cursor
            for page in await log_ends(self._catalog, bucket)
            if (cursor := page.state.cursors.get(name))
            and cursor.state == failure_mark(cursor.position + 1)
        }
        after = {partition: cursor.position for partition, cursor in failing.items()}
        pages = await self._catalog.changes(bucket, after, 1) if after else ()
        partitions = {
            change.key.decode(errors="replace"): page.partition
            for page in pages
            for change in page.changes
            if change.number == after[page.partition] + 1
        }
        if key not in partitions:
            keys = ", ".join(map(repr, sorted(partitions))) or "none"
            hint = f" Failing keys in this bucket: {keys}." if shows_keys else ""
            raise InvalidArgument(
                f"The target {target} is not failing on an event of that key.{hint}"
            )
        cursor = failing[partitions[key]]
        moved = replace(
            cursor, position=cursor.position + 1, lost=cursor.lost + 1, error="", state=b""
        )
        command = AdvanceLog(
            op_id=self._ids.op(),
            at=now,
            bucket_id=bucket.bucket_id,
            cursors={name: moved},
            now=Instant(0),  # The job applies the limits of the log.
            age_s=0,
            bytes_max=NO_LIMIT,
        )
        await self._catalog.submit_to(partitions[key], command)
        _log.warning("event_skipped", bucket=bucket.name, target=target, key=key)
