"""Object lock on the wire: the headers and documents of retention and legal hold (s3 rule 4.16)."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final

from objstore.model.errors import MalformedXml, NotImplementedByStore
from objstore.model.instant import Instant
from objstore.model.object_lock import LATEST_DATE, ObjectLock, Retention, RetentionMode
from objstore.s3.reply import HeaderPairs
from objstore.s3.request import Headers
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.dates import iso_date
from objstore.s3.syntax.xml import Element

__all__ = [
    "BYPASS_HEADER",
    "LEGAL_HOLD_HEADER",
    "MODE_HEADER",
    "UNTIL_HEADER",
    "bypass_of",
    "date_text",
    "lock_headers",
    "lock_of",
    "parse_date",
    "parse_legal_hold",
    "parse_mode",
    "parse_retention",
    "status_text",
]

BYPASS_HEADER: Final = "x-amz-bypass-governance-retention"
MODE_HEADER: Final = "x-amz-object-lock-mode"
UNTIL_HEADER: Final = "x-amz-object-lock-retain-until-date"
LEGAL_HOLD_HEADER: Final = "x-amz-object-lock-legal-hold"

_MODES: Final = {mode.value: mode for mode in RetentionMode}
_STATUSES: Final = {"ON": True, "OFF": False}
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_DATE: Final = re.compile(
    r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:?[0-5]\d)", re.ASCII
)


def parse_date(text: str) -> Instant | None:
    """Return an ISO 8601 time with a zone, truncated to milliseconds. Return None for other text or an impossible date."""
    text = text.strip()
    if _DATE.fullmatch(text) is None:
        return None
    try:
        instant = (datetime.fromisoformat(text) - _EPOCH) // timedelta(milliseconds=1)
    except ValueError:
        return None
    return Instant(max(instant, 0)) if instant <= LATEST_DATE else None


def date_text(instant: Instant) -> str:
    """Keep the milliseconds: a client that waits until the date shown must find the version released."""
    return iso_date(instant, unit_ms=1)


def status_text(is_on: bool) -> str:  # noqa: FBT001 - the value to format
    return "ON" if is_on else "OFF"


# --- headers


def lock_of(headers: Headers) -> ObjectLock | None:
    """Return the lock that a write requests (s3 rule 4.16.4)."""
    has_retention = MODE_HEADER in headers or UNTIL_HEADER in headers
    if not has_retention and LEGAL_HOLD_HEADER not in headers:
        return None
    retention = _retention_of(headers) if has_retention else None
    status = headers.get(LEGAL_HOLD_HEADER)
    if status is not None and status not in _STATUSES:
        message = "Legal Hold must be either of 'ON' or 'OFF'"
        raise invalid_argument(message, name=LEGAL_HOLD_HEADER, value=status)
    return ObjectLock(retention, None if status is None else _STATUSES[status])


def _retention_of(headers: Headers) -> Retention:
    for name in (MODE_HEADER, UNTIL_HEADER):
        if name not in headers:
            message = f"{UNTIL_HEADER} and {MODE_HEADER} must both be supplied"
            raise invalid_argument(message, name=name, value="")
    mode, until = headers[MODE_HEADER], parse_date(headers[UNTIL_HEADER])
    if mode not in _MODES:
        raise invalid_argument("Unknown wormMode directive.", name=MODE_HEADER, value=mode)
    if until is None:
        message = "The retain until date must be provided in ISO 8601 format"
        raise invalid_argument(message, name=UNTIL_HEADER, value=headers[UNTIL_HEADER])
    return Retention(_MODES[mode], until)


def bypass_of(headers: Headers) -> bool | None:
    """Return whether a request asks to bypass governance retention, or None without the header."""
    value = headers.get(BYPASS_HEADER)
    return None if value is None else value.lower() == "true"


def lock_headers(lock: ObjectLock) -> HeaderPairs:
    headers = []
    if lock.retention is not None:
        headers.append((MODE_HEADER, lock.retention.mode.value))
        headers.append((UNTIL_HEADER, date_text(lock.retention.until)))
    if lock.legal_hold is not None:
        headers.append((LEGAL_HOLD_HEADER, status_text(lock.legal_hold)))
    return [(name.encode(), value.encode()) for name, value in headers]


# --- documents (s3 rule 4.16.5)


def parse_mode(parent: Element) -> RetentionMode:
    mode = _MODES.get(parent.text_of("Mode") or "")
    if mode is None:
        raise MalformedXml
    return mode


def parse_retention(root: Element) -> Retention | None:
    """Return None for an empty document, which removes the retention."""
    if root.children_named("EventHold") or root.children_named("EventHoldDuration"):
        raise NotImplementedByStore("Event holds are not implemented.", operation="EventHold")
    root.only(("Mode", "RetainUntilDate"))
    if not root.children and not root.text.strip():
        return None
    mode, until = parse_mode(root), parse_date(root.text_of("RetainUntilDate") or "")
    if until is None:
        raise MalformedXml
    return Retention(mode, until)


def parse_legal_hold(root: Element) -> bool:
    root.only(("Status",))
    is_on = _STATUSES.get(root.text_of("Status") or "")
    if is_on is None:
        raise MalformedXml
    return is_on
