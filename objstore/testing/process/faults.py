"""Fault injection rules: errors, delays and dropped connections by operation, bucket and key. Reads no clock."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

from objstore.model.errors import ObjstoreError
from objstore.s3.errors import ERROR_CODES
from objstore.s3.operation import Scope
from objstore.s3.routing.operations import OPERATIONS_BY_NAME

__all__ = ["ANY_OPERATION", "FaultRule", "FaultRules", "RequestInfo", "error_named"]

ANY_OPERATION: Final = "*"
"""Matches every operation."""


class RequestInfo(NamedTuple):
    """The operation, bucket and key of an S3 request."""

    operation: str
    bucket: str | None
    key: str | None


@dataclass(kw_only=True)
class FaultRule:
    """A fault to inject into the next `times` matching requests, or into all of them if `times` is None."""

    operation: str
    bucket: str | None = None
    key: str | None = None
    times: int | None = None
    delay_s: float = 0.0
    error: str | None = None
    """The S3 code or class name of an error. The request fails with it and has no effect."""
    cut_after_bytes: int | None = None
    """Drop the connection after this many bytes of the response body. With 0, the request has no effect and no response."""
    loses_response: bool = False
    """Process the request, then drop the connection without a response."""
    is_used: bool = False

    @property
    def outcome(self) -> tuple[object, ...]:
        """How the rule ends a request; empty for a delay."""
        outcome = (self.error, self.cut_after_bytes, self.loses_response)
        return () if outcome == (None, None, False) else outcome

    @property
    def target(self) -> RequestInfo:
        return RequestInfo(self.operation, self.bucket, self.key)

    @property
    def is_for_entry(self) -> bool:
        """Whether the rule fails one key of a batch deletion, and not a request."""
        return self.operation == "DeleteObjects" and self.key is not None

    def matches(self, request: RequestInfo) -> bool:
        return (
            self.operation in (ANY_OPERATION, request.operation)
            and self.bucket in (None, request.bucket)
            and self.key in (None, request.key)
        )


class FaultRules:
    """The active fault rules. A request gets all matching delays, and the oldest of the other matching rules."""

    def __init__(self) -> None:
        self._rules: list[FaultRule] = []

    def __bool__(self) -> bool:
        return bool(self._rules)

    def add(self, rule: FaultRule) -> None:
        """Raises `ValueError` for a rule that could not take effect."""
        _check_values(rule)
        if rule.operation != ANY_OPERATION:
            rule.operation = _checked_operation(rule)
        if rule.times == 0:
            return
        for older in self._rules:
            differs = rule.outcome and older.outcome not in {(), rule.outcome}
            request = rule.target
            if rule.is_for_entry and not older.is_for_entry:
                request = request._replace(key=None)
            if differs and older.times is None and older.matches(request):
                raise ValueError(
                    f"an earlier fault for {older.operation} takes all these requests: "
                    "give it times=, or call calm() first"
                )
        self._rules.append(rule)

    def unused(self) -> list[RequestInfo]:
        return [rule.target for rule in self._rules if not rule.is_used]

    def clear(self) -> None:
        self._rules.clear()

    def take(self, request: RequestInfo, *, is_entry: bool = False) -> list[FaultRule]:
        """Return the rules that apply, delays first, and use up one of the `times` of each."""
        rules = [
            one for one in self._rules if one.is_for_entry == is_entry and one.matches(request)
        ]
        taken = [one for one in rules if not one.outcome] + [one for one in rules if one.outcome][
            :1
        ]
        for rule in taken:
            rule.is_used = True
            if rule.times is not None:
                rule.times -= 1
                if rule.times <= 0:
                    self._rules.remove(rule)
        return taken


def _check_values(rule: FaultRule) -> None:
    if rule.error is not None:
        error_named(rule.error)
    if not all(isinstance(count, int | None) for count in (rule.times, rule.cut_after_bytes)):
        raise ValueError("times and after_bytes must be integers")
    for amount in (rule.times, rule.delay_s, rule.cut_after_bytes):
        if amount is not None and (amount < 0 or math.isnan(amount)):
            raise ValueError(f"{amount} must not be negative or NaN")
    for name in (rule.bucket, rule.key):
        if name == "" or not isinstance(name, str | None):
            raise ValueError(f"{name!r} is not the name of one bucket or key")
    if set(rule.bucket or "") & set("/:*"):
        raise ValueError(f"{rule.bucket!r} is not a bucket name: omit bucket= to match all")


def _checked_operation(rule: FaultRule) -> str:
    """Return the name under which the server sees the operation. Reject a filter that its requests cannot match."""
    row = OPERATIONS_BY_NAME.get(rule.operation)
    if row is None:
        raise ValueError(f"{rule.operation!r} is not an S3 operation name, such as PutObject")
    if rule.bucket and row.scope is Scope.SERVICE:
        raise ValueError(f"{row.name} has no bucket: remove bucket=")
    has_key = row.scope is Scope.OBJECT or row.name == "PreflightRequest"
    if rule.key and not (has_key or (rule.is_for_entry and rule.error)):
        raise ValueError(f"{row.name} has no key in its URL: remove key=")
    return row.superseded_by or row.name


def error_named(name: str) -> ObjstoreError:
    """Return the error with an S3 code, or of a class of `objstore.model.errors`. Raises `ValueError`."""
    kind = ObjstoreError.registry.get(name)
    if kind not in ERROR_CODES:  # The class nearest to the root has the most general message.
        kinds = [one for one, row in ERROR_CODES.items() if row.code == name]
        kind = min(kinds, key=lambda one: len(one.__mro__), default=None)
    if kind is None:
        raise ValueError(f"{name!r} is not an S3 error code that objstore sends, such as SlowDown")
    return kind()
