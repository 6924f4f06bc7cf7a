"""Prediction of what lifecycle rules do to the versions of a key until a future time, if no client writes to it. Pure.

One action can lead to another: an expired version becomes noncurrent, its deletion leaves a lone delete marker, and the deletion
of any version postpones that of its predecessor. The future of a version depends only on newer versions, so the forecast reads
them newest first, as a listing returns them, and keeps only a small summary. A key can therefore span any number of pages.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Final, Literal, NamedTuple, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from objstore.model.instant import Instant
from objstore.model.lifecycle.actions import Action, Due, KeyRules, destroys_data
from objstore.model.names import NULL_VERSION, CanonicalId, ObjectKey, VersionId
from objstore.model.object_lock import is_protected
from objstore.model.objects import ObjectVersion, Versioning

__all__ = ["Effect", "Event", "KeyForecast", "KeySummary", "Period"]

Effect: TypeAlias = Literal[
    "delete_current",
    "add_delete_marker",
    "delete_noncurrent",
    "remove_delete_marker",
    "transition",
    "abort_upload",
    "locked",
    "awaits_replication",
]
"""`locked` stands for a deletion that object lock prevents, and `awaits_replication` for a due one that waits for a replica."""

_NEVER: Final = Instant(2**62)
_NO_ID: Final = VersionId("")


class Period(Struct, frozen=True, array_like=True):
    """The time span of a forecast. Overdue actions happen at its start, and an action's consequences 1 millisecond after it."""

    start: Instant
    end: Instant


class Event(NamedTuple):
    """A predicted action. `version_id` is empty for a delete marker that does not exist yet."""

    at: Instant
    effect: Effect
    rule_id: str
    version_id: str
    size: int = 0
    storage_class: str = ""


class KeySummary(Struct, array_like=True):
    """What the versions read so far mean for the older ones. All removal times are predictions."""

    key: ObjectKey
    successors: list[tuple[Instant, Instant]] = []
    """Creation and removal time of the versions that can be the successor of the next one, newest first."""
    removals: list[Instant] = []
    """The latest removal times of noncurrent versions, ascending; as many as any rule retains."""
    marker: tuple[Instant, VersionId] | None = None
    """Creation time and ID of the delete marker that is or becomes current."""
    expired: tuple[Instant, Instant, str] | None = None
    """For a current version that expires: that time, its removal time and the rule."""
    emptied: Instant = Instant(0)
    """The time at which only the marker is left."""
    is_marker_held: bool = False


class KeyForecast:
    """Predicts the events of one key. Call `add` for each version, newest first, and then `finish`."""

    def __init__(
        self, rules: KeyRules, versioning: Versioning, period: Period, summary: KeySummary
    ) -> None:
        self.rules = rules
        self.summary = summary
        self._versioning = versioning
        self._period = period

    def add(self, version: ObjectVersion, *, is_held: bool = False) -> list[Event]:
        """Return the events of the next version. If replication holds it now, it is assumed to be sent before later actions."""
        summary = self.summary
        is_current = not summary.successors
        if is_current and version.is_delete_marker:
            summary.marker = (version.last_modified, version.version_id)
            summary.is_marker_held = is_held
            summary.successors.append((version.last_modified, _NEVER))
            return []
        future = self._as_current if is_current else self._as_noncurrent
        events = list(future(version))
        if (
            is_held
            and events
            and events[0].effect != "transition"
            and events[0].at <= self._period.start
        ):
            events = [events[0]._replace(effect="awaits_replication")]
        removed = _removal_time(events)
        if removed == _NEVER and is_protected(version.lock, self._period.end):
            unlocked = list(future(replace(version, lock=None)))
            if _removal_time(unlocked) != _NEVER:
                events.append(unlocked[-1]._replace(effect="locked"))
        if is_current:
            self._note_expiration(events, removed)
        elif counts := self.rules.retained_counts:
            insort(summary.removals, removed)
            del summary.removals[: -counts[-1]]
        while summary.successors and summary.successors[-1][1] <= removed:
            summary.successors.pop()
        summary.successors.append((version.last_modified, removed))
        summary.emptied = max(summary.emptied, Instant(removed + 1))
        return events

    def finish(self) -> list[Event]:
        """Return the removal of the delete marker, if it is left alone."""
        summary = self.summary
        if summary.marker is None:
            return []
        created, version_id = summary.marker
        marker = ObjectVersion(summary.key, version_id, created, CanonicalId(""), True)
        due = self.rules.lone_marker(marker)
        if due is None:
            return []
        at = max(due.at, summary.emptied, self._period.start)
        if at > self._period.end:
            return []
        if summary.is_marker_held and due.at <= self._period.start:
            return [Event(at, "awaits_replication", due.rule_id, version_id)]
        return [Event(at, "remove_delete_marker", due.rule_id, version_id)]

    def _note_expiration(self, events: list[Event], removed: Instant) -> None:
        if self._versioning is Versioning.UNSET:
            return
        for event in events:
            if event.effect in {"delete_current", "add_delete_marker"}:
                self.summary.expired = (event.at, removed, event.rule_id)
                self.summary.marker = (event.at, _NO_ID)
                self.summary.successors.append((event.at, _NEVER))

    def _as_current(self, version: ObjectVersion) -> Iterator[Event]:
        now = self._period.start
        while due := self.rules.current(version, self._versioning, now):
            now = max(now, due.at)
            if now > self._period.end:
                return
            if due.action is Action.TRANSITION:
                yield _event(now, "transition", due, version)
                version = replace(version, storage_class=due.storage_class)
            elif destroys_data(version, self._versioning):
                yield _event(now, "delete_current", due, version)
                return
            else:
                yield _event(now, "add_delete_marker", due, version)
                hidden = KeySummary(version.key, [(now, _NEVER)])
                yield from self._after(hidden, version, Instant(now + 1), self._period.end)
                return

    def _as_noncurrent(self, version: ObjectVersion) -> Iterator[Event]:
        summary, period = self.summary, self._period
        if (
            summary.expired is None
            or self._versioning is Versioning.ENABLED
            or version.version_id != NULL_VERSION
        ):
            yield from self._after(summary, version, period.start, period.end)
            return
        # With versioning suspended, the marker of the expiration replaces the null version.
        expired, _, rule_id = summary.expired
        events = list(self._after(summary, version, period.start, expired))
        yield from events
        if _removal_time(events) == _NEVER:
            yield Event(expired, "delete_noncurrent", rule_id, NULL_VERSION, version.size)

    def _after(
        self, newer: KeySummary, version: ObjectVersion, now: Instant, end: Instant
    ) -> Iterator[Event]:
        """Yield the events of a noncurrent version. Only the expiration of the current version can bring them forward."""
        while now <= end:
            surviving = (created for created, gone in reversed(newer.successors) if gone >= now)
            since = next(surviving, now)
            count = len(newer.removals) - bisect_left(newer.removals, now)
            expired, removed, _ = newer.expired or (_NEVER, _NEVER, "")
            due = self.rules.noncurrent(version, since, count + (expired < now <= removed), now)
            if due is None or due.at > now:
                change = Instant(expired + 1) if now <= expired else _NEVER
                now = change if due is None else min(due.at, change)
            elif due.action is Action.TRANSITION:
                yield _event(now, "transition", due, version)
                version = replace(version, storage_class=due.storage_class)
            else:
                yield _event(now, "delete_noncurrent", due, version)
                return


def _event(at: Instant, effect: Effect, due: Due, version: ObjectVersion) -> Event:
    return Event(at, effect, due.rule_id, version.version_id, version.size, due.storage_class)


def _removal_time(events: list[Event]) -> Instant:
    if events and events[-1].effect in {"delete_current", "delete_noncurrent"}:
        return events[-1].at
    return _NEVER
