"""Finds the declarations of a bucket that are valid, but are probably slips."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec.structs import asdict

from objstore.config.quantities import format_duration
from objstore.model.names import is_bucket_name
from objstore.setup import schema
from objstore.setup.plan import Plan
from objstore.setup.problems import Conflict

_HOUR_S: Final = 3600


def review_bucket(
    plan: Plan, name: str, declared: schema.Bucket, stored: Mapping[str, Any] | None
) -> None:
    """`stored` has the present values of the declared settings, and is None for a new bucket."""
    for key, written in _durations(declared):
        number = str(written).strip()
        if not (number.isascii() and number.isdigit() and len(number) < 20):
            continue
        if 0 < (seconds := int(number)) < _HOUR_S:
            text = f'a number without a unit means seconds. Write "{seconds}d" for days, or "{seconds}s"'
            with plan.problems.at(place := f"buckets.{name}.{key}"):
                if seconds < (present_s := (stored or {}).get(key, 0)):
                    raise Conflict(f"{text} to shorten it from {format_duration(present_s)}")
                plan.warnings.append(f"{place}: {text}.")
    if stored is None and (meant := _dotted_name(name, declared)):
        plan.warnings.append(
            f'buckets.{name}: this declares the bucket {name}. For the bucket {meant}, write [buckets."{meant}"].'
        )


def _durations(bucket: schema.Bucket) -> Iterator[tuple[str, int | str | None]]:
    yield "restore_window", bucket.restore_window
    yield "change_feed", bucket.change_feed
    for name, schedule in (bucket.snapshot_schedules or {}).items():
        yield f"snapshot_schedules.{name}.every", schedule.every


def _dotted_name(name: str, bucket: schema.Bucket) -> str:
    """TOML reads `[buckets.company.website]` as the bucket `company` with an empty `website`."""
    given = {key: value for key, value in asdict(bucket).items() if value is not None}
    if len(given) != 1 or "policy" in given:  # "private" is an empty policy.
        return ""
    ((key, value),) = given.items()
    is_empty = value in ({}, schema.Quota(), schema.Limit())
    return f"{name}.{key}" if is_empty and is_bucket_name(f"{name}.{key}") else ""
