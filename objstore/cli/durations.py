"""Durations on the command line, such as `90m` or `7d`."""

from __future__ import annotations

import re
from typing import Final

import click

__all__ = ["format_duration", "parse_duration"]

_UNITS: Final = {"d": 86400, "h": 3600, "m": 60, "s": 1}


def parse_duration(
    _context: click.Context, _parameter: click.Parameter, text: str, *, otherwise: str = ""
) -> int:
    """Return the seconds; a callback for click. `otherwise` completes the error message."""
    match = re.fullmatch(r"([1-9][0-9]{0,8})([dhms])", text)
    if match is None:
        raise click.BadParameter(f"use a number with the unit d, h, m or s, such as 7d{otherwise}")
    return int(match[1]) * _UNITS[match[2]]


def format_duration(seconds: int) -> str:
    unit = next(unit for unit, length in _UNITS.items() if seconds % length == 0)
    return f"{seconds // _UNITS[unit]}{unit}"
