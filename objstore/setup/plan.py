"""A plan: how a store differs from a setup file, and the writes that remove the differences. Planning only reads.

The control store changes one record at a time. A mix of old and new records can allow what neither file does, for example when a
Deny moves to another policy. Each changed identity is therefore first narrowed to what both files allow. This guarantees that,
wherever a run stops, access is within the old file's until the bucket policies change, and within the new file's afterwards.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from enum import IntEnum, auto
from typing import Any, Literal, NamedTuple, TypeAlias

from msgspec import Struct

from objstore.setup.problems import Problems

Owned: TypeAlias = dict[str, set[str]]
"""The names that a file declares, by their place: `{"users": {"amy"}, "buckets": {"logs"}, "buckets.logs": {"policy"}}`."""
KeyPair: TypeAlias = tuple[str, str]
"""An access key and its secret key."""


class Stage(IntEnum):
    """The groups of writes in a run, in their order."""

    SET_ASIDE = auto()
    """Save copies of what a server's start is about to remove or overwrite."""
    REVOKE = auto()
    """Remove users and service accounts."""
    CONFIGURE = auto()
    """Write the bucket settings that grant no access. A new bucket that has such settings is created first, and denies all."""
    NARROW = auto()
    """Reduce each changed identity to what both files allow."""
    BUCKETS = auto()
    """Write the bucket records, which include the bucket policies."""
    GRANT = auto()
    """Give the new and the changed identities their declared form."""
    FINISH = auto()
    """Remove groups, policies and bucket settings, suspend versioning, and write the settings that depend on other buckets."""
    DISCARD = auto()
    """Delete the saved copies that are no longer needed."""


class Step(NamedTuple):
    """One write of a run."""

    stage: Stage
    place: str
    """What the write changes, such as `users.amy`, for the message if it fails."""
    write: Callable[[], Awaitable[object]]
    active_keys: frozenset[KeyPair] = frozenset()
    """The key pairs that are valid after the write. The runner marks them as known."""


class SetupDifference(Struct, frozen=True):
    """One value in the store and in the file, in the file's notation. Null if it is absent or has its default."""

    name: str
    old: Any
    new: Any


class SetupChange(Struct, frozen=True):
    """A bucket or identity that differs from the file."""

    action: Literal["create", "update", "remove"]
    section: str
    name: str
    differences: list[SetupDifference]


@dataclass
class Plan:
    """The circumstances of one run, and the results that the planners of identities and buckets add to it."""

    previously_owned: Owned
    """The names that the previous file declared. After an interrupted run, also those of the files before it."""
    applied_serial: int = 0
    """The serial of the previous file. It is 0 if that file has none, or if its run is incomplete."""
    is_at_start: bool = False
    """Whether a server's start makes the run. Such a run saves a copy of what it removes, and restores no revoked key."""
    may_be_truncated: bool = False
    """Whether a start applies a file that has no serial and that the store has never had. Such a run removes no safeguard."""
    is_for_tests: bool = False
    """Whether a test server makes the run. Policies may then name principals that only the production store has."""

    owned: Owned = field(init=False)
    """`previously_owned`, and the temporary bucket policies of this run. What is owned but not declared gets removed."""
    declared: Owned = field(default_factory=dict)
    """The names that this file declares, and the kept safeguards of buckets. The next run finds them in `previously_owned`."""
    changes: list[SetupChange] = field(default_factory=list)
    steps: list[Step] = field(default_factory=list)
    problems: Problems = field(default_factory=Problems)
    """The errors in the file. A plan that has any must not be carried out."""
    notes: list[str] = field(default_factory=list)
    """Sentences about consequences that the operator may not expect."""
    warnings: list[str] = field(default_factory=list)
    """Sentences about the parts of the file that probably do not do what their author wanted."""
    withheld_keys: list[str] = field(default_factory=list)
    """The declared access keys that stay revoked."""
    kept_safeguards: list[str] = field(default_factory=list)
    """The places of the safeguards that have left the file, and that stay in the store."""
    stored_keys: dict[KeyPair, bool] = field(default_factory=dict)
    """The key pairs that the declared and the removed identities have before the run, and whether each is active."""

    def __post_init__(self) -> None:
        """Start `owned` as a deep copy, so that the planners can add to it without changing `previously_owned`."""
        self.owned = {place: set(names) for place, names in self.previously_owned.items()}

    def messages(self) -> list[str]:
        """Return the notes and then the warnings, as the operator sees them."""
        warnings = [f"Warning: {text}" for text in self.warnings]
        return self.notes + warnings

    def report_kept_safeguard(self, place: str) -> None:
        """Record that the safeguard at `place` stays although it has left the file, and add a warning about it.

        A safeguard only protects or restricts, as a bucket's encryption or a user's permissions boundary does.
        """
        self.kept_safeguards.append(place)
        self.warnings.append(
            f"{place} has left the file. It stays, because the file may be truncated: `objstore-node apply FILE` removes it."
        )

    def withhold_key(self, access_key: str) -> None:
        """Record that a declared access key stays revoked, and add a warning about it."""
        self.withheld_keys.append(access_key)
        self.warnings.append(
            f"The key {access_key} was removed, disabled or given another secret. A start does not restore it."
        )

    def owned_during_run(self) -> Owned:
        """Return the union of the names that earlier files own and those that this file declares."""
        union = dict(self.owned)
        for place, names in self.declared.items():
            union[place] = names | self.owned.get(place, set())
        return union

    def no_longer_declared(self) -> list[str]:
        """Return the places of all that has left the file: first identities, buckets and settings, then parts of their values."""
        places = []
        for place, names in self.previously_owned.items():
            dropped_names = names - self.declared.get(place, set())
            places += [f"{place}.{name}" for name in dropped_names]
        places.sort()
        for change in self.changes:
            if any(_has_lost_part(value.old, value.new) for value in change.differences):
                places.append(f"a part of {change.section}.{change.name}")
        return places

    def is_unrelated(self) -> bool:
        """Return whether the file removes identities and shares no name with the previous one, as another team's file does."""
        for place, names in self.previously_owned.items():
            if names & self.declared.get(place, set()):
                return False
        return any(change.action == "remove" for change in self.changes)

    def ordered_steps(self) -> list[Step]:
        """Return the steps to run, sorted by stage. Within a stage, they keep the order in which they were planned."""
        steps = self.steps
        granting_steps = [step for step in steps if step.stage in (Stage.BUCKETS, Stage.GRANT)]
        if len(granting_steps) == 1:
            # A single write is atomic. No mix of old and new permissions can arise, so nothing needs to be narrowed,
            # that is, first reduced to what both the old and the new file allow.
            steps = [step for step in steps if step.stage is not Stage.NARROW]
        return sorted(steps, key=lambda step: step.stage)


def _has_lost_part(old: Any, new: Any) -> bool:
    """Return whether the JSON value `new` lacks something that `old` has, at any depth. A value that only changed is not lost."""
    if isinstance(old, dict) and isinstance(new, dict):
        return any(_has_lost_part(value, new.get(name)) for name, value in old.items())
    if isinstance(old, list) and isinstance(new, list):
        # Items can be compared by their position only if the length is the same.
        if len(new) != len(old):
            return len(new) < len(old)
        pairs = zip(old, new, strict=True)
        return any(_has_lost_part(old_item, new_item) for old_item, new_item in pairs)
    return old is not None and new is None


def differences(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[SetupDifference]:
    """Return a difference for each name that has unequal values in the two tables. A missing value counts as None."""
    all_names = {**old, **new}.keys()
    changed_names = [name for name in all_names if old.get(name) != new.get(name)]
    return [SetupDifference(name, old=old.get(name), new=new.get(name)) for name in changed_names]
