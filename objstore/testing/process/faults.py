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


class _Outcome(NamedTuple):
    """The fields of a `FaultRule` that decide how a request ends."""

    error: str | None
    cut_after_bytes: int | None
    loses_response: bool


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
    """Whether a request has triggered the rule."""

    @property
    def outcome(self) -> _Outcome | None:
        """How the rule ends a request, or None if it only delays the request."""
        if self.error is None and self.cut_after_bytes is None and not self.loses_response:
            return None
        return _Outcome(self.error, self.cut_after_bytes, self.loses_response)

    @property
    def target(self) -> RequestInfo:
        """The operation, bucket and key that the rule selects. None stands for any bucket or key."""
        return RequestInfo(self.operation, self.bucket, self.key)

    @property
    def is_for_entry(self) -> bool:
        """Whether the rule fails one key of a batch deletion, and not a request."""
        return self.operation == "DeleteObjects" and self.key is not None

    def matches(self, request: RequestInfo) -> bool:
        """Return whether the rule selects this request. The operation `*`, and None as the bucket or key, match anything."""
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
        """Activate a rule, unless its `times` is 0. Raises `ValueError` if it is invalid or conflicts with an active rule."""
        _check_values(rule)
        if rule.operation != ANY_OPERATION:
            rule.operation = _checked_operation(rule)
        if rule.times == 0:
            return
        for older in self._rules:
            if _shadows(older, rule):
                raise ValueError(
                    f"an earlier fault for {older.operation} takes all these requests: "
                    "give it times=, or call calm() first"
                )
        self._rules.append(rule)

    def unused(self) -> list[RequestInfo]:
        """Return the operation, bucket and key of each rule that no request has triggered."""
        return [rule.target for rule in self._rules if not rule.is_used]

    def clear(self) -> None:
        self._rules.clear()

    def take(self, request: RequestInfo, *, is_entry: bool = False) -> list[FaultRule]:
        """Return the rules to apply to a request: all matching delays, followed by the oldest other matching rule.

        Each returned rule uses up one of its `times`. With `is_entry`, `request` stands for one key of a batch deletion.
        """
        matching = [
            rule for rule in self._rules if rule.is_for_entry == is_entry and rule.matches(request)
        ]
        applied = [rule for rule in matching if rule.outcome is None]
        failures = [rule for rule in matching if rule.outcome is not None]
        if failures:
            applied.append(failures[0])
        for rule in applied:
            rule.is_used = True
            if rule.times is not None:
                rule.times -= 1
                if rule.times <= 0:
                    self._rules.remove(rule)
        return applied


def _shadows(older: FaultRule, newer: FaultRule) -> bool:
    """Return whether the newer rule could never take effect, because the older one always ends its requests differently."""
    if older.times is not None:
        return False  # The older rule will be used up.
    if older.outcome is None or newer.outcome is None:
        return False  # A delay combines with every other rule.
    if older.outcome == newer.outcome:
        return False
    request = newer.target
    if newer.is_for_entry and not older.is_for_entry:
        # The older rule sees the whole DeleteObjects request, which has no key.
        request = request._replace(key=None)
    return older.matches(request)


def _check_values(rule: FaultRule) -> None:
    """Raise `ValueError` if a field of the rule has the wrong type or an impossible value."""
    if rule.error is not None:
        error_named(rule.error)  # Raises for an unknown name.
    if not all(isinstance(count, int | None) for count in (rule.times, rule.cut_after_bytes)):
        raise ValueError("times and after_bytes must be integers")
    for amount in (rule.times, rule.delay_s, rule.cut_after_bytes):
        if amount is not None and (amount < 0 or math.isnan(amount)):
            raise ValueError(f"{amount} must not be negative or NaN")
    for name in (rule.bucket, rule.key):
        if name == "" or not isinstance(name, str | None):
            raise ValueError(f"{name!r} is not the name of one bucket or key")
    # These characters suggest a path, a URL or a pattern.
    if rule.bucket and any(character in rule.bucket for character in "/:*"):
        raise ValueError(f"{rule.bucket!r} is not a bucket name: omit bucket= to match all")


def _checked_operation(rule: FaultRule) -> str:
    """Return the name under which the server sees the rule's operation. A deprecated operation has its successor's name.

    Raises `ValueError` if the operation is unknown, or if the rule names a bucket or key that its requests do not have.
    """
    operation = OPERATIONS_BY_NAME.get(rule.operation)
    if operation is None:
        raise ValueError(f"{rule.operation!r} is not an S3 operation name, such as PutObject")
    if rule.bucket and operation.scope is Scope.SERVICE:
        raise ValueError(f"{operation.name} has no bucket: remove bucket=")
    has_key_in_url = operation.scope is Scope.OBJECT or operation.name == "PreflightRequest"
    fails_batch_entry = rule.is_for_entry and bool(rule.error)
    if rule.key and not has_key_in_url and not fails_batch_entry:
        raise ValueError(f"{operation.name} has no key in its URL: remove key=")
    return operation.superseded_by or operation.name


def error_named(name: str) -> ObjstoreError:
    """Return a new error for an S3 error code, or for the name of a class in `objstore.model.errors`. Raises `ValueError`."""
    error_class = ObjstoreError.registry.get(name)
    if error_class is not None and error_class in ERROR_CODES:
        return error_class()
    candidates = [kind for kind, s3_error in ERROR_CODES.items() if s3_error.code == name]
    if not candidates:
        raise ValueError(f"{name!r} is not an S3 error code that objstore sends, such as SlowDown")
    # Several classes can share a code. The one with the fewest base classes has the most general message.
    most_general = min(candidates, key=lambda kind: len(kind.__mro__))
    return most_general()
