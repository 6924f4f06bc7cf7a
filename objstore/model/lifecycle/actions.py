"""The lifecycle evaluator: which action is due for a version or an upload, and when (s3 rules 6.6.5 to 6.6.8). Pure.

The state machine, the dry run and the `x-amz-expiration` header all use it. Each call examines one version, so its cost does not
depend on how many versions the key has.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import Enum
from typing import Final, NamedTuple

from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.lifecycle.index import PrefixGroup, group_of
from objstore.model.lifecycle.rules import Lifecycle, MinimumSize, Rule
from objstore.model.names import NULL_VERSION
from objstore.model.object_lock import is_protected
from objstore.model.objects import ObjectVersion, Upload, Versioning

__all__ = ["CLASS_ORDER", "Action", "Due", "KeyRules", "destroys_data", "rules_for"]

CLASS_ORDER: Final = (
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "INTELLIGENT_TIERING",
    "ONEZONE_IA",
    "GLACIER_IR",
    "GLACIER",
    "DEEP_ARCHIVE",
)
"""A transition only moves a version to a class later in this list."""

_CLASS_RANK: Final = {name: rank for rank, name in enumerate(CLASS_ORDER)}


class Action(Enum):
    """A change that lifecycle makes."""

    EXPIRE = "expire"
    """Acts on a current version like DeleteObject without a version ID."""
    DELETE_NONCURRENT = "delete_noncurrent"
    DELETE_MARKER = "delete_marker"
    """Removes a delete marker that is the only version of its key."""
    TRANSITION = "transition"
    ABORT_UPLOAD = "abort_upload"


class Due(NamedTuple):
    """An action, and the time from which a rule asks for it."""

    at: Instant
    action: Action
    rule_id: str
    storage_class: str = ""
    """The target of a transition."""


def rules_for(lifecycle: Lifecycle, key: bytes, *, day_ms: int = 0) -> KeyRules | None:
    """Return the evaluator for one key, or None if no enabled rule matches its prefix. `day_ms` overrides the stored length."""
    group = group_of(lifecycle, key)
    if group is None:
        return None
    return KeyRules(group, lifecycle, day_ms or lifecycle.day_ms)


def destroys_data(current: ObjectVersion, versioning: Versioning) -> bool:
    """Return whether the expiration of a current version deletes it permanently, instead of hiding it behind a delete marker."""
    return versioning is Versioning.UNSET or (
        versioning is Versioning.SUSPENDED and current.version_id == NULL_VERSION
    )


class KeyRules:
    """The rules that can apply to one key.

    A method returns the earliest action. Among several that are due at `now`, it follows AWS's precedence: permanent deletion,
    then the transition to the coldest class, then a delete marker. The lowest rule ID decides a tie.
    """

    __slots__ = ("_day_ms", "_group", "_lifecycle")

    def __init__(self, group: PrefixGroup, lifecycle: Lifecycle, day_ms: int) -> None:
        self._group = group
        self._lifecycle = lifecycle
        self._day_ms = day_ms

    @property
    def retained_counts(self) -> tuple[int, ...]:
        """The distinct values of `NewerNoncurrentVersions`, ascending."""
        return self._group.retained_counts

    @property
    def has_noncurrent_actions(self) -> bool:
        return self._group.has_noncurrent_actions

    @property
    def has_tag_filters(self) -> bool:
        return bool(self._group.tags)

    def current(self, version: ObjectVersion, versioning: Versioning, now: Instant) -> Due | None:
        """Return the next action for a current version that is not a delete marker."""
        rules = self._group.matching(version.size, version.tags)
        created = version.last_modified
        expiration = self._expiration(rules, created)
        is_permanent = destroys_data(version, versioning)
        if is_permanent:
            expiration = _after_retention(expiration, version)
        transitions = [
            Due(self._when(created, step.days, step.date), Action.TRANSITION, rule.rule_id, target)
            for rule in rules
            for step in rule.transitions
            if self._may_transition(version, rule, target := step.storage_class)
        ]
        return _first(expiration, transitions, now, is_permanent=is_permanent)

    def noncurrent(
        self, version: ObjectVersion, since: Instant, newer: int, now: Instant
    ) -> Due | None:
        """Return the next action for a noncurrent version or delete marker.

        `since` is the creation time of its successor. `newer` counts the noncurrent versions and markers that are newer.
        """
        deletions: list[Due] = []
        transitions: list[Due] = []
        for rule in self._group.matching(version.size, version.tags):
            for step in rule.noncurrent_actions:
                if newer < (step.retained or 0):
                    continue
                at = self._when(since, step.days, None)
                if not step.storage_class:
                    deletions.append(Due(at, Action.DELETE_NONCURRENT, rule.rule_id))
                elif self._may_transition(version, rule, step.storage_class):
                    transitions.append(Due(at, Action.TRANSITION, rule.rule_id, step.storage_class))
        deletion = _after_retention(_earliest(deletions), version)
        return _first(deletion, transitions, now, is_permanent=True)

    def lone_marker(self, marker: ObjectVersion) -> Due | None:
        """Return the removal of a delete marker that is the only version of its key."""
        return _earliest(self._marker_removals(marker.last_modified))

    def upload(self, upload: Upload) -> Due | None:
        return self.abort(upload.initiated)

    def abort(self, initiated: Instant) -> Due | None:
        return _earliest(
            Due(self._when(initiated, days, None), Action.ABORT_UPLOAD, rule.rule_id)
            for rule in self._group.matching(0, ())
            if (days := rule.abort_upload_days) is not None
        )

    def expiration(self, version: ObjectVersion) -> Due | None:
        """Return the expiration of a current version, regardless of any transition before it."""
        rules = self._group.matching(version.size, version.tags)
        return self._expiration(rules, version.last_modified)

    def _expiration(self, rules: Iterable[Rule], created: Instant) -> Due | None:
        return _earliest(
            Due(self._when(created, step.days, step.date), Action.EXPIRE, rule.rule_id)
            for rule in rules
            if (step := rule.expiration) is not None and step.removes_lone_markers is None
        )

    def _marker_removals(self, created: Instant) -> Iterator[Due]:
        for rule in self._group.matching(0, ()):
            step = rule.expiration
            if step is not None and step.removes_lone_markers is not False:
                at = self._when(created, step.days, step.date)
                yield Due(at, Action.DELETE_MARKER, rule.rule_id)

    def _when(self, start: Instant, days: int | None, date: Instant | None) -> Instant:
        """Return the date, or the first midnight UTC after `days` have passed, or else `start`. A short day is not rounded."""
        if days is None:
            return start if date is None else date
        if self._day_ms != MS_PER_DAY:
            return Instant(start + days * self._day_ms)
        return Instant((start // MS_PER_DAY + days + 1) * MS_PER_DAY)

    def _may_transition(self, version: ObjectVersion, rule: Rule, target: str) -> bool:
        rank = _CLASS_RANK[target]
        if version.is_delete_marker or rank <= _CLASS_RANK.get(version.storage_class, 0):
            return False
        return (
            version.size >= self._lifecycle.transition_bytes_min
            or rule.filter.has_size_bound
            or (
                self._lifecycle.minimum_size is MinimumSize.VARIES
                and rank >= _CLASS_RANK["GLACIER"]
            )
        )


def _earliest(candidates: Iterable[Due]) -> Due | None:
    return min(candidates, key=lambda due: (due.at, due.rule_id), default=None)


def _after_retention(deletion: Due | None, version: ObjectVersion) -> Due | None:
    """Postpone a permanent deletion until the retention ends. A legal hold cancels it."""
    if deletion is None or version.lock is None:
        return deletion
    retention = version.lock.retention
    at = deletion.at if retention is None else max(deletion.at, retention.until)
    return None if is_protected(version.lock, at) else deletion._replace(at=at)


def _first(
    removal: Due | None, transitions: list[Due], now: Instant, *, is_permanent: bool
) -> Due | None:
    if not transitions:
        return removal
    transition = min(
        transitions,
        key=lambda due: (max(due.at, now), -_CLASS_RANK[due.storage_class], due.at, due.rule_id),
    )
    if removal is None:
        return transition
    preferred, other = (removal, transition) if is_permanent else (transition, removal)
    return preferred if preferred.at <= max(other.at, now) else other
