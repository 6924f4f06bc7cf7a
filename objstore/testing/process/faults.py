"""Fault injection rules: errors, delays and dropped connections by operation, bucket and key. Reads no clock."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from objstore.model.errors import ObjstoreError
from objstore.s3.errors import ERROR_CODES
from objstore.s3.operations import OPERATIONS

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
    error: str = ""
    """The S3 code or class name of an error. The request fails with it and has no effect."""
    cut_after_bytes: int | None = None
    """Drop the connection after this many bytes of the response body. With 0, the request has no effect and no response."""

    def matches(self, request: RequestInfo) -> bool:
        return (
            self.operation in (ANY_OPERATION, request.operation)
            and self.bucket in (None, request.bucket)
            and self.key in (None, request.key)
        )


class FaultRules:
    """The active fault rules. If several match a request, all of them apply."""

    def __init__(self) -> None:
        self._rules: list[FaultRule] = []

    def __bool__(self) -> bool:
        return bool(self._rules)

    def add(self, rule: FaultRule) -> None:
        """Raises `ValueError` for an unknown operation or error, or a negative amount."""
        names = {ANY_OPERATION, *(row.name for row in OPERATIONS)}
        if rule.operation not in names:
            raise ValueError(f"{rule.operation!r} is not an S3 operation name, such as PutObject")
        if rule.error:
            error_named(rule.error)
        for amount in (rule.times, rule.delay_s, rule.cut_after_bytes):
            if amount is not None and amount < 0:
                raise ValueError(f"{amount} must not be negative")
        if rule.times != 0:
            self._rules.append(rule)

    def clear(self) -> None:
        self._rules.clear()

    def take(self, request: RequestInfo) -> list[FaultRule]:
        """Return the rules that match a request, and use up one of the `times` of each."""
        matching = [rule for rule in self._rules if rule.matches(request)]
        for rule in matching:
            if rule.times is not None:
                rule.times -= 1
                if rule.times <= 0:
                    self._rules.remove(rule)
        return matching


def error_named(name: str) -> ObjstoreError:
    """Return the error with an S3 code, or of a class of `objstore.model.errors`. Raises `ValueError`."""
    kind = ObjstoreError.registry.get(name)
    if kind is None:
        kind = next((kind for kind, row in ERROR_CODES.items() if row.code == name), None)
    if kind is None:
        raise ValueError(f"{name!r} is not an S3 error code, such as SlowDown")
    return kind()
