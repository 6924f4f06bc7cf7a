"""The names of primitive types, and their default values."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date, time
from decimal import Decimal, InvalidOperation
from typing import Any, Final

from objstore.iceberg.errors import BadRequest
from objstore.iceberg.metadata.shapes import require

__all__ = ["TIMESTAMPS", "VERSION_3", "checked_default", "comparable", "family", "type_name"]

TIMESTAMPS: Final = frozenset({"timestamp", "timestamptz", "timestamp_ns", "timestamptz_ns"})
VERSION_3: Final = frozenset(
    {"timestamp_ns", "timestamptz_ns", "unknown", "variant", "geometry", "geography"}
)
"""The families that need table format version 3."""

_PLAIN: Final = frozenset("boolean int long float double date time string uuid binary".split())  # noqa: SIM905 - shorter
_FIXED: Final = re.compile(r"fixed\[\s*(\d{1,9})\s*\]", re.ASCII)
_DECIMAL: Final = re.compile(r"decimal\(\s*(\d{1,9})\s*,\s*(\d{1,9})\s*\)", re.ASCII)
_SPATIAL: Final = re.compile(r"(geometry|geography)\s*(?:\((.*)\))?", re.ASCII | re.IGNORECASE)
_EDGES: Final = frozenset({"spherical", "vincenty", "thomas", "andoyer", "karney"})
_PRECISION_MAX: Final = 38
_DATE: Final = r"(?P<date>\d{4}-\d\d-\d\d)"
_TIME: Final = r"(?P<time>\d\d:\d\d(:\d\d(\.\d{0,9})?)?)"
_UTC: Final = r"(Z|[+-]00(:00)?)"
_TEXTS: Final = {
    "string": r"(?s:.*)",
    "uuid": r"[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}",
    "decimal": r"[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d{1,9})?",
    "date": _DATE,
    "time": _TIME,
    **dict.fromkeys(("binary", "fixed"), r"([\da-f]{2})*"),
    **{name: f"{_DATE}T{_TIME}{_UTC if 'tz' in name else ''}" for name in TIMESTAMPS},
}
_INTEGER_BITS: Final = {"int": 31, "long": 63}
_FLOAT_MAX: Final = {"float": 3.4028235e38, "double": 1.7976931348623157e308}
_NANOSECOND_DATES: Final = ("1677-09-22", "2262-04-10")


def family(name: str) -> str:
    """Return a type's name without its parameters."""
    return name.partition("(")[0].partition("[")[0]


def type_name(text: str) -> str:
    """Return the spelling that Java writes, which every client can read."""
    lower = text.lower()
    if lower in _PLAIN or lower in TIMESTAMPS or lower in VERSION_3:
        return lower
    if found := _FIXED.fullmatch(lower):
        return f"fixed[{int(found[1])}]"
    if (found := _DECIMAL.fullmatch(lower)) and int(found[1]) <= _PRECISION_MAX:
        return f"decimal({int(found[1])}, {int(found[2])})"
    if (found := _SPATIAL.fullmatch(text)) and (name := _spatial(found[1].lower(), found[2])):
        return name
    raise BadRequest(f"Invalid schema: {text[:100]!r} is not an Iceberg type.")


def _spatial(kind: str, parameters: str | None) -> str | None:
    if parameters is None:
        return kind
    crs, comma, edges = parameters.partition(",") if kind == "geography" else (parameters, "", "")
    crs, edges = crs.strip(), edges.strip().lower()
    if not crs or (edges not in _EDGES if comma else kind == "geometry" and ")" in crs):
        return None
    if comma:
        return f"{kind}({crs}, {edges})"
    return kind if crs.upper() == "OGC:CRS84" else f"{kind}({crs})"


def checked_default(value: Any, kind: str, column: str) -> Any:
    """Return a default value as Java can read it."""
    name = family(kind)
    if name in _FLOAT_MAX and type(value) in {int, float} and abs(value) <= _FLOAT_MAX[name]:
        return float(value)
    if name in _INTEGER_BITS:
        is_valid = type(value) is int and value >> _INTEGER_BITS[name] in {0, -1}
    elif isinstance(value, str):
        is_valid = name in _TEXTS and _is_valid_text(value, name, kind)
    else:
        is_valid = name == "boolean" and isinstance(value, bool)
    require(
        is_valid, f"Invalid default value for {column}: {value!r:.100} is not of the type {kind}."
    )
    return value


def comparable(default: Any, kind: str) -> str:
    """Return the same text for the spellings of one default. Java's clients send a schema back in their own."""
    if not isinstance(default, str) or kind == "string":
        return repr(default)
    text = re.sub(rf"{_UTC}\Z", "", default.upper())
    return text.rstrip("0").rstrip(".") if "." in text else text


def _is_valid_text(text: str, name: str, kind: str) -> bool:
    found = re.fullmatch(_TEXTS[name], text, re.ASCII | re.IGNORECASE)
    if found is None:
        return False
    parts = found.groupdict()
    with suppress(ValueError, InvalidOperation):
        date.fromisoformat(parts.get("date", "2000-01-01"))
        time.fromisoformat(parts.get("time", "00:00")[:8])
        if name == "decimal":
            return Decimal(text).as_tuple().exponent == -int(kind[:-1].rpartition(" ")[2])
        if name.endswith("_ns"):
            return _NANOSECOND_DATES[0] <= parts["date"] <= _NANOSECOND_DATES[1]
        return name != "fixed" or kind == f"fixed[{len(text) // 2}]"
    return False
