"""A plan: how a store differs from a setup file, and the writes that remove the differences. Planning only reads.

The control store changes one record at a time, and a mix of old and new records can allow what neither file does, as when a Deny
moves to another policy. So each changed identity is first narrowed to what both files allow. Until the bucket policies change,
access is therefore within the old file's, and afterwards within the new file's, wherever the run stops.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from enum import IntEnum, auto
from typing import Any, Literal, NamedTuple, TypeAlias

from msgspec import Struct

from objstore.setup.problems import Problems

Owned: TypeAlias = dict[str, set[str]]
"""What a file declares: the names in each section, and the settings of each `buckets.NAME`."""
KeyPair: TypeAlias = tuple[str, str]


class Stage(IntEnum):
    """The order of writes. The first and the last stage change the copies from which a later run can restore something."""

    SET_ASIDE = auto()
    REVOKE = auto()
    CONFIGURE = auto()
    NARROW = auto()
    BUCKETS = auto()
    GRANT = auto()
    FINISH = auto()
    """Removals of settings, and settings that depend on other buckets."""
    DISCARD = auto()


class Step(NamedTuple):
    """One write, and the keys that it makes valid."""

    stage: Stage
    place: str
    write: Callable[[], Awaitable[object]]
    keys: frozenset[KeyPair] = frozenset()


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
    """The planners of identities and buckets add to it."""

    previous: Owned
    """What earlier files declared."""
    serial: int = 0
    """The serial of the previous file, if its run is complete."""
    is_unattended: bool = False
    """Whether a server's start makes the run. It sets aside what it removes, and restores no revoked key."""
    may_be_truncated: bool = False
    """Whether a start applies a file that has no serial and that the store has never had. It removes no safeguard."""
    is_for_tests: bool = False
    """Whether policies may name principals that only the production store has."""
    owned: Owned = field(init=False)
    """`previous`, and the temporary settings of this run."""
    problems: Problems = field(default_factory=Problems)
    declared: Owned = field(default_factory=dict)
    changes: list[SetupChange] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    """The parts of the file that probably do not mean what their author wanted."""
    withheld: list[str] = field(default_factory=list)
    """The declared access keys that stay revoked."""
    kept: list[str] = field(default_factory=list)
    """The places of the safeguards that have left the file and stay."""
    steps: list[Step] = field(default_factory=list)
    stored_keys: dict[KeyPair, bool] = field(default_factory=dict)
    """The present keys of the declared and removed identities, and whether each is active."""

    def __post_init__(self) -> None:
        self.owned = {place: set(names) for place, names in self.previous.items()}

    def messages(self) -> list[str]:
        return [*self.notes, *(f"Warning: {text}" for text in self.warnings)]

    def keep(self, place: str) -> None:
        self.kept.append(place)
        self.warnings.append(
            f"{place} has left the file. It stays, because the file may be truncated: `objstore-node apply FILE` removes it."
        )

    def no_longer_declared(self) -> list[str]:
        """Return the places of all that has left the file: identities, buckets, settings and parts of their values."""
        whole = [
            f"{place}.{name}"
            for place, names in self.previous.items()
            for name in names - self.declared.get(place, set())
        ]
        parts = [
            f"a part of {change.section}.{change.name}"
            for change in self.changes
            if any(_has_lost(one.old, one.new) for one in change.differences)
        ]
        return sorted(whole) + parts

    def is_unrelated(self) -> bool:
        """Return whether the file removes identities and shares no name with the previous one, as another team's file does."""
        shares = any(names & self.declared.get(key, set()) for key, names in self.previous.items())
        return not shares and any(change.action == "remove" for change in self.changes)

    def ordered_steps(self) -> list[Step]:
        is_atomic = sum(step.stage in (Stage.BUCKETS, Stage.GRANT) for step in self.steps) == 1
        steps = [step for step in self.steps if not (is_atomic and step.stage is Stage.NARROW)]
        return sorted(steps, key=lambda step: step.stage)


def _has_lost(old: Any, new: Any) -> bool:
    if isinstance(old, dict) and isinstance(new, dict):
        return any(_has_lost(value, new.get(name)) for name, value in old.items())
    if isinstance(old, list) and isinstance(new, list):
        return len(new) < len(old) or (len(new) == len(old) and any(map(_has_lost, old, new)))
    return old is not None and new is None


def differences(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[SetupDifference]:
    pairs = (SetupDifference(name, old.get(name), new.get(name)) for name in {**old, **new})
    return [pair for pair in pairs if pair.old != pair.new]
