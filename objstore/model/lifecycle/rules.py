"""Lifecycle rules as stored with a bucket (s3 rule 6.6).

The records keep what the client sent, including the difference between an absent and an empty element, because Terraform compares
what it reads back. `objstore.model.lifecycle.actions` evaluates them.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from msgspec import Struct

from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.objects import Tags
from objstore.model.versioned import RecordCodec

__all__ = [
    "LIFECYCLE_CODEC",
    "Expiration",
    "Filter",
    "FilterForm",
    "Lifecycle",
    "MinimumSize",
    "NoncurrentAction",
    "Rule",
    "Transition",
]

TRANSITION_BYTES_MIN: Final = 128 * 1024


class FilterForm(Enum):
    """The XML element that holds the conditions of a rule."""

    RULE = "Rule"
    """The deprecated `Prefix` directly in the rule."""
    FILTER = "Filter"
    AND = "And"


class MinimumSize(Enum):
    """The transitions that skip objects below 128 KiB, unless the rule has a size filter."""

    ALL_CLASSES = "all_storage_classes_128K"
    VARIES = "varies_by_storage_class"
    """All except those to GLACIER and DEEP_ARCHIVE."""


class Filter(Struct, frozen=True, array_like=True):
    """The conditions that an object must all meet. The size bounds are in bytes and exclusive."""

    form: FilterForm = FilterForm.FILTER
    prefix: str | None = None
    tags: Tags = ()
    larger_than: int | None = None
    smaller_than: int | None = None

    @property
    def has_size_bound(self) -> bool:
        return self.larger_than is not None or self.smaller_than is not None


class Expiration(Struct, frozen=True, array_like=True):
    """Expiration of current versions. Exactly one field is set."""

    days: int | None = None
    date: Instant | None = None
    removes_lone_markers: bool | None = None
    """`ExpiredObjectDeleteMarker`."""


class Transition(Struct, frozen=True, array_like=True):
    """A change of a current version's storage class. Exactly one of `days` and `date` is set."""

    storage_class: str
    days: int | None = None
    date: Instant | None = None


class NoncurrentAction(Struct, frozen=True, array_like=True):
    """Expiration or transition of noncurrent versions. At least one of `days` and `retained` is set."""

    days: int | None = None
    retained: int | None = None
    """`NewerNoncurrentVersions`: the action skips this many of the newest noncurrent versions."""
    storage_class: str = ""
    """Empty for expiration."""


class Rule(Struct, frozen=True, array_like=True):
    """One rule: a filter and at least one action."""

    rule_id: str
    is_enabled: bool = True
    filter: Filter = Filter()
    expiration: Expiration | None = None
    transitions: tuple[Transition, ...] = ()
    noncurrent_expiration: NoncurrentAction | None = None
    noncurrent_transitions: tuple[NoncurrentAction, ...] = ()
    abort_upload_days: int | None = None

    @property
    def noncurrent_actions(self) -> tuple[NoncurrentAction, ...]:
        expiration = self.noncurrent_expiration
        return (*self.noncurrent_transitions, *([expiration] if expiration else []))


class Lifecycle(Struct, frozen=True, array_like=True, dict=True):
    """The lifecycle configuration of a bucket. Its `__dict__` caches the rule index, and is neither stored nor compared."""

    rules: tuple[Rule, ...]
    minimum_size: MinimumSize = MinimumSize.ALL_CLASSES
    day_ms: int = MS_PER_DAY
    """The length of a day. This field and the next come from test settings, and are stored so that all replicas agree on them."""
    transition_bytes_min: int = TRANSITION_BYTES_MIN

    @property
    def expires_objects(self) -> bool:
        """Whether an enabled rule deletes current versions."""
        actions = (rule.expiration for rule in self.rules if rule.is_enabled)
        return any(one is not None and one.removes_lone_markers is None for one in actions)


LIFECYCLE_CODEC: Final = RecordCodec(Lifecycle, version=1)
