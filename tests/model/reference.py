"""The reference model of a bucket. It shares no code with the product."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.model.clock import now_ms

UNSET, ENABLED, SUSPENDED = "Unset", "Enabled", "Suspended"
GOVERNANCE, COMPLIANCE = "GOVERNANCE", "COMPLIANCE"
NULL = "null"


class Retention(NamedTuple):
    mode: str
    until: int
    """Rounded down to the hour, because the model does not know the millisecond of a commit."""


@dataclass(frozen=True)
class Version:
    """An object version, or a delete marker if it has no body."""

    key: str
    body: bytes | None = field(default=None, repr=False)
    id: str = NULL
    tag: str = ""
    """The value of its only tag, `keep`."""
    storage_class: str = "STANDARD"
    encryption: str = ""
    """`AES256`, `SSE-C`, or the name of a KMS key."""
    retention: Retention | None = None
    has_hold: bool = False
    modified: int = field(default=0, compare=False)

    @property
    def is_marker(self) -> bool:
        return self.body is None

    @property
    def size(self) -> int:
        return len(self.body or b"")

    @property
    def name(self) -> tuple[str, str]:
        return self.key, self.id

    @property
    def active_mode(self) -> str:
        """The mode of a retention that has not ended."""
        return self.retention.mode if self.retention and self.retention.until > now_ms() else ""

    @property
    def is_locked(self) -> bool:
        return self.has_hold or bool(self.active_mode)

    def __str__(self) -> str:
        return f"{self!r} with {self.body and self.body[:30]!r}"


@dataclass
class Bucket:
    name: str
    versioning: str = UNSET
    histories: dict[str, list[Version]] = field(default_factory=dict)
    """The versions of each key, newest first."""
    removed: list[tuple[int, Version]] = field(default_factory=list)
    """Every version that was overwritten or deleted, with the time of that."""

    def versions(self) -> list[Version]:
        """Return the versions and delete markers in the order of a listing."""
        return [version for key in sorted(self.histories) for version in self.histories[key]]

    def objects(self) -> list[Version]:
        return [version for version in self.versions() if not version.is_marker]

    def visible(self) -> Iterator[Version]:
        """Yield the current version of each key that is not deleted."""
        return filter(None, map(self.current, sorted(self.histories)))

    def current(self, key: str) -> Version | None:
        history = self.histories.get(key)
        return history[0] if history and not history[0].is_marker else None

    def find(self, key: str, version_id: str) -> Version | None:
        return next((one for one in self.histories.get(key, ()) if one.id == version_id), None)

    def replaced_by_write(self, key: str) -> Version | None:
        """Return the version that an ordinary write or delete of a key destroys."""
        return None if self.versioning == ENABLED else self.find(key, NULL)

    def add(self, version: Version) -> None:
        """Insert a version by its date. It replaces one with the same ID."""
        if old := self.find(*version.name):
            self.remove(old)
        history = self.histories.setdefault(version.key, [])
        history.insert(sum(one.modified > version.modified for one in history), version)

    def update(self, version: Version) -> None:
        """Change the attributes of a version."""
        history = self.histories[version.key]
        history[history.index(self.find(*version.name))] = version

    def remove(self, version: Version) -> None:
        self.histories[version.key].remove(version)
        self.removed.append((now_ms(), version))

    def delete_key(self, key: str, marker_id: str) -> None:
        """Apply a delete without a version ID."""
        if self.versioning != UNSET:
            self.add(Version(key, id=marker_id, modified=now_ms()))
        elif current := self.current(key):
            self.remove(current)


@dataclass(frozen=True)
class Change:
    """What a request amounts to, whichever entry point carries it. Each subject judges it in `objections`."""

    actor: str
    key: str
    actions: frozenset[str]
    """The permissions that the equivalent ordinary requests need, without `s3:`."""
    new: Version | None = None
    """The version that it stores, or the result of an update."""
    old: Version | None = None
    """The version that it destroys or updates."""
    source: Version | None = None
    """The version that it copies."""
    is_conditional: bool = False
    """Whether it has `If-None-Match: *`."""
    frees_source: bool = False
    """Whether it destroys `source` in the same commit, so that it adds no usage."""

    @property
    def is_update(self) -> bool:
        return self.new is not None and not self.actions & {"PutObject", "DeleteObject"}


class Objection(NamedTuple):
    """A reason to reject a change. If it is not binding, the server may also accept the change."""

    reason: str
    is_binding: bool = True


def upload_actions(version: Version) -> frozenset[str]:
    needs = {
        "PutObject": True,
        "PutObjectTagging": version.tag,
        "PutObjectRetention": version.retention,
        "PutObjectLegalHold": version.has_hold,
    }
    return frozenset(action for action, is_needed in needs.items() if is_needed)
