"""The admin API operations of the scrub: its status, the operator's commands, and the list of unrecoverable objects."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.integrity.scrub.service import Scrub
from objstore.integrity.scrub.state import PassRecord, Result, ScrubState
from objstore.model.instant import Instant
from objstore.model.restore_window import RETIRED, object_key_of
from objstore.s3.syntax.dates import iso_date

__all__ = ["ScrubView"]


class ScrubPass(msgspec.Struct, frozen=True, kw_only=True):
    """One pass over the store or over a bucket."""

    number: int
    bucket: str
    """Empty for the whole store."""
    started: str
    ended: str | None
    result: Result
    percent: float
    objects: int
    """The object versions and delete markers that were verified."""
    objects_total: int
    bytes: int
    """Their size, including the parts of open uploads and without redundancy."""
    bytes_total: int
    found: int
    """Damaged shards, catalog rows and catalog replicas."""
    repaired: int
    unrecoverable: int
    """The objects that could not be repaired."""
    skipped: list[str]
    """Why the pass is incomplete."""


class ScrubStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the scrub."""

    state: Literal["idle", "running", "paused"]
    interval_s: float
    """0 if no passes are scheduled."""
    rate_bytes: int
    """The most bytes per second that the scrub reads from one drive."""
    next: str | None
    """The start of the next scheduled pass."""
    current: ScrubPass | None
    last: ScrubPass | None
    last_complete: str | None
    """The end of the last complete pass over the whole store."""
    unrecoverable: int
    """The length of the list of unrecoverable objects."""


class ScrubCommand(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A command for the scrub."""

    action: Literal["start", "pause", "resume", "cancel"]
    bucket: str = ""
    """With `start`: the bucket to scrub. The default is the whole store."""


class ScrubDismissal(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Damaged versions whose loss the operator accepts."""

    bucket: str
    key: str
    version_id: str = ""
    """As in the list. The default is every listed version of the key that is not current."""


class UnrecoverableQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A page of the list."""

    after: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{0,32}$")] = ""
    """The value of `next` on the previous page."""
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 100


class UnrecoverableObject(msgspec.Struct, frozen=True, kw_only=True):
    """A damaged object that the scrub cannot repair."""

    bucket: str
    key: str
    """Empty if the damage is in the catalog and belongs to no known object."""
    version_id: str
    """Empty for an open upload. It contains colons if only a restore window or a snapshot keeps the version."""
    upload_id: str
    """Set if the damage is in a multipart upload or in one of its parts."""
    cause: str
    found: str
    snapshots: list[str] = []
    """The snapshots that hold the version: their names, or their IDs if they have none."""
    is_in_window: bool = False
    """Whether the version has left the bucket, and the restore window keeps it."""


class UnrecoverablePage(msgspec.Struct, frozen=True):
    """A page of the list, in no particular order. It can be shorter than the limit even if more pages follow."""

    objects: list[UnrecoverableObject]
    next: str | None
    is_searching: bool = False
    """Whether the server is still searching for objects that share unreadable data."""


class ScrubView:
    """Handlers of the scrub operations."""

    def __init__(self, scrub: Scrub) -> None:
        self._scrub = scrub

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="scrub",
            summary="Get the progress and the results of the scrub.",
            serve=self._status,
            action="objstore:GetActivity",
        )
        yield Operation(
            method="POST",
            path="scrub",
            summary="Start, pause, resume or cancel the scrub.",
            serve=self._command,
            action="objstore:ChangeCluster",
        )
        yield Operation(
            method="GET",
            path="scrub/unrecoverable",
            summary="List the damaged objects that the scrub cannot repair.",
            serve=self._unrecoverable,
            action="objstore:ExplainObject",
        )
        yield Operation(
            method="POST",
            path="scrub/dismiss",
            summary="End the alarm for damaged versions that are no longer current.",
            serve=self._dismiss,
            action="objstore:ChangeCluster",
        )

    async def _dismiss(self, _: AdminPrincipal, named: ScrubDismissal) -> ScrubStatus:
        await self._scrub.wait_for_names()
        if not await self._scrub.dismiss(named.bucket, named.key.encode(), named.version_id):
            raise ConsoleError(
                404,
                "NoSuchVersion",
                "The scrub lists no such version, or it is current. Upload or delete a current version instead.",
            )
        return self._describe()

    async def _status(self, _: AdminPrincipal, __: Nothing) -> ScrubStatus:
        await self._scrub.refresh()
        return self._describe()

    async def _command(self, _: AdminPrincipal, command: ScrubCommand) -> ScrubStatus:
        parts, bucket = self._scrub.parts, None
        if command.bucket:
            if command.action != "start":
                raise ConsoleError(400, "InvalidParameter", "Only `start` takes a bucket.")
            bucket = await parts.registry.find(command.bucket)
            if bucket is None:
                raise ConsoleError(404, "NoSuchBucket", "The specified bucket does not exist.")

        def change(state: ScrubState) -> None:
            if command.action == "start":
                state.start(parts.clock.now(), bucket)
            elif command.action == "cancel":
                state.finish(parts.clock.now(), "cancelled")
            else:
                state.is_paused = command.action == "pause"

        await self._scrub.command(change)
        return self._describe()

    async def _unrecoverable(
        self, _: AdminPrincipal, query: UnrecoverableQuery
    ) -> UnrecoverablePage:
        is_searching = not query.after and not await self._scrub.wait_for_names()
        entries, following = await self._scrub.unrecoverable(query.after, query.limit)
        findings = [finding for _name, finding in entries]
        holders = await self._scrub.snapshots_holding(findings)
        objects = [
            UnrecoverableObject(
                bucket=finding.bucket,
                key=object_key_of(finding.subject.key).decode(errors="backslashreplace"),
                version_id=finding.subject.version_id,
                upload_id=finding.subject.upload_id,
                cause=finding.cause,
                found=iso_date(finding.found),
                snapshots=snapshots,
                is_in_window=finding.subject.key.startswith(RETIRED),
            )
            for finding, snapshots in zip(findings, holders, strict=True)
        ]
        return UnrecoverablePage(objects, following, is_searching)

    def _describe(self) -> ScrubStatus:
        scrub = self._scrub
        state, settings = scrub.state, scrub.parts.settings
        return ScrubStatus(
            state="paused" if state.is_paused else "running" if state.current else "idle",
            interval_s=settings.scrub_interval_s,
            rate_bytes=settings.scrub_rate_bytes,
            next=_date(scrub.next_pass(state, scrub.parts.clock.now())),
            current=_pass(state.current),
            last=_pass(state.last),
            last_complete=_date(state.last_complete),
            unrecoverable=scrub.unrecoverable_count,
        )


def _date(instant: Instant | None) -> str | None:
    return iso_date(instant) if instant else None


def _pass(record: PassRecord | None) -> ScrubPass | None:
    if record is None:
        return None
    return ScrubPass(
        number=record.number,
        bucket=record.bucket,
        started=iso_date(record.started),
        ended=_date(record.ended),
        result=record.result,
        percent=record.percent,
        objects=record.objects,
        objects_total=record.objects_total,
        bytes=record.size_bytes,
        bytes_total=record.size_bytes_total,
        found=record.found,
        repaired=record.repaired,
        unrecoverable=record.unrecoverable,
        skipped=record.skipped,
    )
