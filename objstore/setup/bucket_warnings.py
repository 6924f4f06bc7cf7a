"""Warnings about the declarations of a bucket that are valid, but are probably mistakes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec.structs import asdict

from objstore.config.quantities import format_duration
from objstore.model.names import is_bucket_name
from objstore.setup import schema
from objstore.setup.plan import Plan
from objstore.setup.problems import Conflict

_PLAUSIBLE_DURATION_S_MIN: Final = 3600
"""A number without a unit that is below this was probably meant as days, as in `restore_window = 7`."""
_DIGITS_MAX: Final = 19
"""A longer number gets no warning, because `int` raises an error for a very long text."""


def review_bucket(
    plan: Plan, name: str, declared: schema.Bucket, stored: Mapping[str, Any] | None
) -> None:
    """Add warnings to the plan for a short duration without a unit, and for a bucket name with a period but no quotes.

    `stored` has the present values of the declared settings, and is None for a new bucket.
    """
    for setting, duration in _durations(declared):
        stored_s = stored.get(setting, 0) if stored else 0
        _review_duration(plan, f"buckets.{name}.{setting}", duration, stored_s)
    if stored is None:
        intended_name = _intended_dotted_name(name, declared)
        if intended_name is not None:
            plan.warnings.append(
                f"buckets.{name}: this declares the bucket {name}. "
                f'For the bucket {intended_name}, write [buckets."{intended_name}"].'
            )


def _durations(bucket: schema.Bucket) -> Iterator[tuple[str, int | str | None]]:
    """Yield the name and the declared value of each duration in a bucket's settings. An undeclared one is None."""
    yield "restore_window", bucket.restore_window
    yield "change_feed", bucket.change_feed
    schedules = bucket.snapshot_schedules or {}
    for name, schedule in schedules.items():
        yield f"snapshot_schedules.{name}.every", schedule.every


def _review_duration(plan: Plan, place: str, duration: int | str | None, stored_s: int) -> None:
    """Warn about a duration under an hour that has no unit. If it would shorten the stored one, record a conflict instead."""
    text = str(duration).strip()
    is_bare_number = text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX
    if not is_bare_number:
        return
    seconds = int(text)
    if not 0 < seconds < _PLAUSIBLE_DURATION_S_MIN:
        return
    advice = f'a number without a unit means seconds. Write "{seconds}d" for days, or "{seconds}s"'
    with plan.problems.at(place):
        if seconds < stored_s:
            raise Conflict(f"{advice} to shorten it from {format_duration(stored_s)}")
        plan.warnings.append(f"{place}: {advice}.")


def _intended_dotted_name(name: str, bucket: schema.Bucket) -> str | None:
    """Return the bucket name with a period that the author probably meant, or None if the declaration does not suggest one.

    TOML reads `[buckets.company.website]` as the bucket `company`, whose only setting is an empty `website`.
    """
    given = {setting: value for setting, value in asdict(bucket).items() if value is not None}
    if len(given) != 1:
        return None
    setting, value = given.popitem()
    if setting == "policy":
        return None  # `policy = "private"` also gives an empty value, and is intended.
    is_empty = value in ({}, schema.Quota(), schema.Limit())
    dotted_name = f"{name}.{setting}"
    if is_empty and is_bucket_name(dotted_name):
        return dotted_name
    return None
