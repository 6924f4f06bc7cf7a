"""Sizes, durations, quotas and limits in the notation of a setup file."""

from __future__ import annotations

import json
from typing import Any, Final

from objstore.config.quantities import format_duration, parse_duration, parse_size
from objstore.model.objects import Quota
from objstore.model.rate_limits import RateLimit
from objstore.setup import schema

DAY_S: Final = 86400


def compact(document: object) -> str:
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False)


def parse_seconds(value: int | str, most_s: int = 365 * DAY_S) -> int:
    seconds = parse_duration(str(value))
    if seconds > most_s or not seconds.is_integer():
        raise ValueError(f"it must be whole seconds, and at most {format_duration(most_s)}")
    return int(seconds)


def parse_quota(quota: schema.Quota) -> Quota | None:
    parsed = Quota(_parse_size("size", quota.size, 0, 10**18), quota.objects)
    return None if parsed == Quota() else parsed


def show_quota(quota: Quota) -> schema.Quota:
    return schema.Quota(_show_size(quota.bytes_max), quota.objects_max)


def parse_limit(limit: schema.Limit) -> RateLimit | None:
    parsed = RateLimit(limit.requests, _parse_size("bandwidth", limit.bandwidth, 1024, 10**15))
    return None if parsed == RateLimit() else parsed


def show_limit(limit: RateLimit) -> schema.Limit:
    return schema.Limit(limit.requests_per_s, _show_size(limit.bytes_per_s))


def _parse_size(name: str, value: int | str | None, least: int, most: int) -> int | None:
    size = None if value is None else parse_size(str(value))
    if size is not None and not least <= size <= most:
        raise ValueError(f"{name} must be from {least:,} to {most:,} bytes")
    return size


def _show_size(size: int | None) -> Any:
    for unit in ("TB", "TiB", "GB", "GiB", "MB", "MiB", "KiB"):
        if size and size % (step := parse_size(f"1{unit}")) == 0:
            return f"{size // step}{unit}"
    return size
