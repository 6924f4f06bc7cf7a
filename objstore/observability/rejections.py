"""A log of recent requests that got status 400 or 501, grouped by cause and client. Like the denial log, it is kept in memory."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import chain
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.observability.audit import claimed_key
from objstore.s3.errors import error_code
from objstore.s3.syntax.dates import iso_date

__all__ = ["Rejection", "RejectionLog", "Rejections", "merged"]

_ENTRIES_MAX: Final = 500
_ENTRIES_KEPT: Final = 400
_TEXT_BYTES_MAX: Final = 400
"""With this limit, the log of a node fits into one RPC message."""
_DETAILS: Final = ("argument_name", "header", "operation", "reason", "additional_message", "detail")
"""The error details that name a cause. Others, such as `argument_value`, can hold a key or a signature."""
_FEATURES: Final = re.compile(rb" m/\S+")
"""The part of an AWS SDK's user agent that varies between requests."""
_SECRET: Final = re.compile(r"(?is)(signature|credential|token|password|-key)(=|%(25)*3D).*")
"""Matches a query string that a client has encoded into a path or a parameter name."""


class Rejection(Struct, kw_only=True):
    """The requests of one client that were rejected for one cause."""

    status: int
    operation: str
    code: str
    message: str
    access_key: str
    """The key that the request named, whether or not its signature is valid; or `(none)`, `(temporary)` or `(unknown)`."""
    address: str
    user_agent: str
    count: int
    time: str
    """The time of the latest request, which `request_id` and `example` also describe."""
    request_id: str
    example: str
    """The method, the path and the names of the query parameters."""

    def traits(self) -> tuple[object, ...]:
        """Return what identifies the entry. The start of a message stands for all its variants that quote a value."""
        cause = self.status, self.operation, self.code
        client = self.access_key, self.address, self.user_agent
        return cause, self.message[:20], self.message, *client


class Rejections(Struct, frozen=True):
    """Rejected requests, newest first."""

    requests: list[Rejection]
    silent: list[str] = []
    """The nodes that did not respond, or that run an older release."""


class RejectionLog:
    """The recent rejections of one process."""

    def __init__(self, is_key: Callable[[str], bool], clock: Clock) -> None:
        self._is_key = is_key
        self._clock = clock
        self._entries: dict[tuple[object, ...], Rejection] = {}
        self.gather: Callable[[], Awaitable[Rejections]] = self._own
        """In a main process, returns the rejections of all processes and nodes. It is replaced where there are several."""

    def note(
        self, scope: Mapping[str, Any], name: str, id_: str, status: int, error: ObjstoreError
    ) -> None:
        """Record a request with its operation name and request ID."""
        headers, query, row = dict(scope["headers"]), scope["query_string"], error_code(error)
        details = ", ".join(str(error.detail[one]) for one in _DETAILS if one in error.detail)
        names = b"&".join(one.partition(b"=")[0] for one in query.split(b"&", 30))
        target = (scope["raw_path"] + (names and b"?" + names)).decode("latin-1")
        key = claimed_key(headers, query)
        if not self._is_key(key):  # It may be a secret that was typed in place of the key.
            key = "(temporary)" if key.startswith("ASIA") else "(unknown)" if key else "(none)"
        entry = Rejection(
            status=status,
            operation=name,
            code=getattr(error, "code", row.code),
            message=_safe((error.message or row.message) + (details and f" ({details})")),
            access_key=key,
            address=(scope.get("client") or ("",))[0],
            user_agent=_safe(_FEATURES.sub(b"", headers.get(b"user-agent", b"")).decode("latin-1")),
            count=1,
            time=iso_date(self._clock.now()),
            request_id=id_,
            example=_safe(f"{scope['method']} {target}"),
        )
        if earlier := self._entries.pop(entry.traits(), None):
            entry.count += earlier.count
        self._entries[entry.traits()] = entry
        _evict(self._entries)

    async def _own(self) -> Rejections:
        return Rejections(list(reversed(self._entries.values())))


def merged(logs: Iterable[Rejections]) -> list[Rejection]:
    """Sum the entries of several logs, within the size limit of one."""
    entries: dict[tuple[object, ...], Rejection] = {}
    for one in sorted(chain(*(log.requests[::-1] for log in logs)), key=lambda one: one.time):
        earlier = entries.pop(one.traits(), None)
        entries[one.traits()] = replace(one, count=one.count + earlier.count) if earlier else one
    _evict(entries)
    return list(reversed(entries.values()))


def _evict(entries: dict[tuple[object, ...], Rejection]) -> None:
    """Shrink a full log. The entries that have the most in common with others go first, so a flood displaces only itself."""
    if len(entries) > _ENTRIES_MAX:
        shared = Counter(chain(*map(enumerate, entries)))
        ranked = sorted(entries, key=lambda traits: -sum(shared[one] for one in enumerate(traits)))
        for traits in ranked[:-_ENTRIES_KEPT]:
            del entries[traits]


def _safe(text: str) -> str:
    short = text.encode(errors="replace")[:_TEXT_BYTES_MAX].decode(errors="ignore")
    return _SECRET.sub(r"\1...", short)
