"""Sizes, durations, quotas and rate limits: `parse_` functions read a setup file's notation, and `show_` functions write it."""

from __future__ import annotations

from typing import Final

from objstore.config.quantities import format_duration, parse_duration, parse_size
from objstore.model.objects import Quota
from objstore.model.rate_limits import RateLimit
from objstore.setup import schema

DAY_S: Final = 86400

_DURATION_S_MAX: Final = 365 * DAY_S
"""The longest restore window and change feed, as in the admin API."""
_QUOTA_BYTES_MAX: Final = 10**18
"""The largest quota. It fits into a signed 64-bit integer."""
_BANDWIDTH_BYTES_PER_S_MIN: Final = 1024
"""The lowest bandwidth limit, as in the admin API."""
_BANDWIDTH_BYTES_PER_S_MAX: Final = 10**15
"""The highest bandwidth limit, as in the admin API."""
_SIZE_UNITS: Final = ("TB", "TiB", "GB", "GiB", "MB", "MiB", "KiB")
"""The units in which a size is shown, in order of preference."""


def parse_seconds(value: int | str, seconds_max: int = _DURATION_S_MAX) -> int:
    """Return a duration such as "7d" in seconds. Raises `ValueError` if it is too long, or has a fraction of a second."""
    seconds = parse_duration(str(value))
    if seconds > seconds_max or not seconds.is_integer():
        raise ValueError(f"it must be whole seconds, and at most {format_duration(seconds_max)}")
    return int(seconds)


def parse_quota(declared: schema.Quota) -> Quota | None:
    """Return the quota that a file declares, or None if the declaration is empty."""
    bytes_max = _parse_size("size", declared.size, minimum=0, maximum=_QUOTA_BYTES_MAX)
    if bytes_max is None and declared.objects is None:
        return None
    return Quota(bytes_max=bytes_max, objects_max=declared.objects)


def show_quota(quota: Quota) -> schema.Quota:
    """Return a stored quota as a file declares it."""
    return schema.Quota(size=_show_size(quota.bytes_max), objects=quota.objects_max)


def parse_limit(declared: schema.Limit) -> RateLimit | None:
    """Return the rate limit that a file declares, or None if the declaration is empty."""
    bytes_per_s = _parse_size(
        "bandwidth",
        declared.bandwidth,
        minimum=_BANDWIDTH_BYTES_PER_S_MIN,
        maximum=_BANDWIDTH_BYTES_PER_S_MAX,
    )
    if declared.requests is None and bytes_per_s is None:
        return None
    return RateLimit(requests_per_s=declared.requests, bytes_per_s=bytes_per_s)


def show_limit(limit: RateLimit) -> schema.Limit:
    """Return a stored rate limit as a file declares it."""
    return schema.Limit(requests=limit.requests_per_s, bandwidth=_show_size(limit.bytes_per_s))


def _parse_size(name: str, value: int | str | None, *, minimum: int, maximum: int) -> int | None:
    """Return a size such as "10GiB" in bytes, or None for None. A size out of range raises a `ValueError` that has `name`."""
    if value is None:
        return None
    size = parse_size(str(value))
    if not minimum <= size <= maximum:
        raise ValueError(f"{name} must be from {minimum:,} to {maximum:,} bytes")
    return size


def _show_size(size: int | None) -> int | str | None:
    """Return a number of bytes with the first unit that divides it exactly, such as "10GiB". Otherwise return it unchanged."""
    if not size:
        return size
    for unit in _SIZE_UNITS:
        unit_bytes = parse_size(f"1{unit}")
        if size % unit_bytes == 0:
            return f"{size // unit_bytes}{unit}"
    return size
