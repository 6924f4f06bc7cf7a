"""Conditional reads: If-Match, If-None-Match and the two date conditions, on reads and copy sources (s3 rule 4.1).

The order follows RFC 9110 section 13.2.2. If-Match, or If-Unmodified-Since in its absence, decides on 412. Then If-None-Match, or
If-Modified-Since in its absence, decides on 304. Existence (404) is checked before the conditions and ranges after them. Write
conditions are evaluated at the commit, not here.
"""

from __future__ import annotations

from typing import Final

from objstore.model.errors import NotModified, PreconditionFailed
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.s3.inputs import ReadConditions
from objstore.s3.request import Headers
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.dates import parse_http_date

__all__ = [
    "evaluate_copy_source",
    "evaluate_read",
    "evaluate_rename",
    "parse_conditions",
    "parse_etags",
    "parse_write_conditions",
    "range_applies",
    "strip_etag",
]

_ANY: Final = "*"
_COPY_SOURCE_PREFIX: Final = "x-amz-copy-source-"


def evaluate_read(
    conditions: ReadConditions, *, etag: str, last_modified: Instant, now: Instant
) -> None:
    """Evaluate the conditions of a GET or HEAD on an existing object.

    Raises `PreconditionFailed` (412) or `NotModified` (304), with the deciding `condition`.
    """
    modified_s = last_modified // MS_PER_SECOND
    _require_match(conditions, etag=etag, modified_s=modified_s, prefix="")
    condition = _unmodified_by(conditions, etag=etag, modified_s=modified_s, now=now)
    if condition is not None:
        raise NotModified(condition=condition)


def evaluate_copy_source(
    conditions: ReadConditions, *, etag: str, last_modified: Instant, now: Instant
) -> None:
    """Like `evaluate_read` for a copy source, where every failure is `PreconditionFailed` (s3 rule 4.1.6)."""
    modified_s, prefix = last_modified // MS_PER_SECOND, _COPY_SOURCE_PREFIX
    _require_match(conditions, etag=etag, modified_s=modified_s, prefix=prefix)
    condition = _unmodified_by(conditions, etag=etag, modified_s=modified_s, now=now)
    if condition is not None:
        raise PreconditionFailed(condition=prefix + condition)


def evaluate_rename(
    conditions: ReadConditions, *, etag: str, last_modified: Instant, prefix: str
) -> None:
    """Raise `PreconditionFailed` unless every condition holds (s3 rule 4.19.2). A rename destroys data, so none is ignored."""
    modified_s = last_modified // MS_PER_SECOND
    after_s, until_s = conditions.if_modified_since_s, conditions.if_unmodified_since_s
    for name, has_failed in (
        ("If-Match", not _matches(conditions.if_match or (_ANY,), etag)),
        ("If-Unmodified-Since", until_s is not None and modified_s > until_s),
        ("If-None-Match", _matches(conditions.if_none_match or (), etag)),
        ("If-Modified-Since", after_s is not None and modified_s <= after_s),
    ):
        if has_failed:
            raise PreconditionFailed(condition=prefix + name)


def _require_match(conditions: ReadConditions, *, etag: str, modified_s: int, prefix: str) -> None:
    if conditions.if_match is not None:
        if not _matches(conditions.if_match, etag):
            raise PreconditionFailed(condition=f"{prefix}If-Match")
        return
    limit_s = conditions.if_unmodified_since_s
    if limit_s is not None and modified_s > limit_s:
        raise PreconditionFailed(condition=f"{prefix}If-Unmodified-Since")


def _unmodified_by(
    conditions: ReadConditions, *, etag: str, modified_s: int, now: Instant
) -> str | None:
    """Return the name of the condition that makes the response a 304, or None."""
    if conditions.if_none_match is not None:
        return "If-None-Match" if _matches(conditions.if_none_match, etag) else None
    known_s = conditions.if_modified_since_s
    if known_s is None or known_s > now // MS_PER_SECOND:
        return None
    return "If-Modified-Since" if modified_s <= known_s else None


def range_applies(if_range: str | None, *, etag: str, last_modified: Instant) -> bool:
    """Return whether If-Range lets the Range header apply (s3 rule 4.2.3).

    A weak ETag never matches, and a date must equal the object's exactly (RFC 9110 section 13.1.5).
    """
    if if_range is None:
        return True
    date_s = parse_http_date(if_range)
    if date_s is not None:
        return date_s == last_modified // MS_PER_SECOND
    return not if_range.startswith("W/") and strip_etag(if_range) == etag


def parse_conditions(headers: Headers, prefix: str = "") -> ReadConditions:
    """Parse the four `If-*` headers whose names start with `prefix`. Invalid dates are ignored (s3 rule 4.1.4)."""
    return ReadConditions(
        if_match=parse_etags(headers.get(f"{prefix}if-match")),
        if_none_match=parse_etags(headers.get(f"{prefix}if-none-match")),
        if_modified_since_s=parse_http_date(headers.get(f"{prefix}if-modified-since")),
        if_unmodified_since_s=parse_http_date(headers.get(f"{prefix}if-unmodified-since")),
    )


def parse_write_conditions(
    headers: Headers, prefix: str = "", *, allow_empty: bool = False
) -> ReadConditions:
    """Like `parse_conditions`, but raise `InvalidArgument` for a malformed header, which would make the write unconditional."""
    for name in ("if-match", "if-none-match", "if-modified-since", "if-unmodified-since"):
        value = headers.get(prefix + name)
        parse = parse_http_date if name.endswith("since") else parse_etags
        if value is not None and parse(value) is None and (value or not allow_empty):
            message = "The condition is empty, or its date is not a valid HTTP date."
            raise invalid_argument(message, name=prefix + name, value=value)
    return parse_conditions(headers, prefix)


def parse_etags(text: str | None) -> tuple[str, ...] | None:
    """Split a list of ETags, quoted or not, weak or not (s3 rule 4.1.3); None for an absent or empty header."""
    if text is None or not text.strip():
        return None
    return tuple(strip_etag(item) for item in text.split(","))


def strip_etag(text: str) -> str:
    """Return an ETag without white space, `W/` and quotes."""
    return text.strip().removeprefix("W/").strip('"')


def _matches(wanted: tuple[str, ...], etag: str) -> bool:
    return etag in wanted or _ANY in wanted
