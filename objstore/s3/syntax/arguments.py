"""Parsers for arguments that several operations share (version IDs, part numbers, page sizes), with S3's errors."""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import InvalidArgument
from objstore.model.limits import LIST_KEYS_MAX, PARTS_MAX
from objstore.model.names import VersionId, is_version_id

__all__ = [
    "invalid_argument",
    "parse_count",
    "parse_page_size",
    "parse_part_number",
    "parse_version_id",
]

INT32_MAX: Final = 2**31 - 1

_INTEGER: Final = re.compile(r"-?[0-9]{1,20}", re.ASCII)


def invalid_argument(text: str, *, name: str, value: str) -> InvalidArgument:
    return InvalidArgument(text, argument_name=name, argument_value=value)


def parse_version_id(text: str, *, name: str = "versionId") -> VersionId:
    """Validate the syntax of a version ID (s3 rule 4.15.6).

    Raises `InvalidArgument` for an ID that this store cannot have issued, even on unversioned buckets. A mistyped ID must not
    look like a deleted version, especially to a DELETE.
    """
    if not text:
        raise invalid_argument("Version id cannot be the empty string", name=name, value=text)
    if not is_version_id(text):
        raise invalid_argument("Invalid version id specified", name=name, value=text)
    return VersionId(text)


def parse_part_number(text: str | None) -> int:
    """Read a part number from 1 to 10,000. Raises `InvalidArgument` (s3 rules 4.11.3, 4.2.6)."""
    number = _integer(text or "")
    if number is None or not 1 <= number <= PARTS_MAX:
        raise invalid_argument(
            f"Part number must be an integer between 1 and {PARTS_MAX}, inclusive",
            name="partNumber",
            value=text or "",
        )
    return number


def parse_count(text: str | None, *, name: str, default: int, at_least: int = 0) -> int:
    """Read a number up to 2^31 - 1; absent or empty means the default. Raises `InvalidArgument` (s3 rule 5.1.6)."""
    if not text:
        return default
    number = _integer(text)
    if number is None or not at_least <= number <= INT32_MAX:
        raise invalid_argument(
            f"Argument {name} must be an integer between {at_least} and {INT32_MAX}",
            name=name,
            value=text,
        )
    return number


def parse_page_size(text: str | None, *, name: str, at_least: int = 0) -> int:
    """Parse `max-keys` or a similar parameter, capped at the maximum page size (s3 rule 5.1.6)."""
    return min(
        LIST_KEYS_MAX, parse_count(text, name=name, default=LIST_KEYS_MAX, at_least=at_least)
    )


def _integer(text: str) -> int | None:
    return int(text) if _INTEGER.fullmatch(text) is not None else None
