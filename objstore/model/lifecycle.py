"""A bucket's lifecycle configuration."""

from __future__ import annotations

import msgspec

__all__ = ["Lifecycle", "Rule"]


class Rule(msgspec.Struct, frozen=True, array_like=True):
    """One lifecycle rule."""

    rule_id: str
    is_enabled: bool


class Lifecycle(msgspec.Struct, frozen=True, array_like=True):
    """The rules of a bucket, in the order in which they were sent."""

    rules: tuple[Rule, ...]
