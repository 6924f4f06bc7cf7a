"""Fault injection rules: errors, delays and dropped connections by operation, bucket and key. Reads no clock."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from objstore.model.errors import ObjstoreError
from objstore.s3.errors import ERROR_CODES
from objstore.s3.operations import OPERATIONS

__all__ = ["EVERY", "Intervention", "Interventions", "Named", "error_named"]

EVERY: Final = "*"
"""Stands for all operations."""


class Named(NamedTuple):
    """What a request is about."""

    operation: str
    bucket: str | None
    key: str | None


@dataclass(kw_only=True)
class Intervention:
    """One arrangement. `times` is None where it holds until it is taken back."""

    operation: str
    bucket: str | None = None
    key: str | None = None
    times: int | None = None
    delay_s: float = 0.0
    error: str = ""
    """Code or class of an error; the request is answered with it and does nothing."""
    cut_after_bytes: int | None = None
    """The connection ends after so many bytes of the answer's body; at 0 the request does nothing, and nothing is answered."""

    def is_for(self, named: Named) -> bool:
        """Tell whether a request is meant."""
        return (
            self.operation in (EVERY, named.operation)
            and self.bucket in (None, named.bucket)
            and self.key in (None, named.key)
        )


class Interventions:
    """All that is arranged now; of several for one request each has its effect."""

    def __init__(self) -> None:
        self._arranged: list[Intervention] = []

    def __bool__(self) -> bool:
        return bool(self._arranged)

    def add(self, intervention: Intervention) -> None:
        """Arrange one more. Raises `ValueError` for what does not exist."""
        names = {EVERY, *(row.name for row in OPERATIONS)}
        if intervention.operation not in names:
            raise ValueError(
                f"{intervention.operation!r} is not an S3 operation name, such as PutObject"
            )
        if intervention.error:
            error_named(intervention.error)
        for amount in (intervention.times, intervention.delay_s, intervention.cut_after_bytes):
            if amount is not None and amount < 0:
                raise ValueError(f"{amount} must not be negative")
        if intervention.times != 0:
            self._arranged.append(intervention)

    def clear(self) -> None:
        """Let everything work again."""
        self._arranged.clear()

    def take(self, named: Named) -> list[Intervention]:
        """Return what is meant for a request, and count it."""
        return list(self._taken(named))

    def _taken(self, named: Named) -> Iterator[Intervention]:
        for intervention in tuple(self._arranged):
            if not intervention.is_for(named):
                continue
            if intervention.times is not None:
                intervention.times -= 1
                if intervention.times <= 0:
                    self._arranged.remove(intervention)
            yield intervention


def error_named(name: str) -> ObjstoreError:
    """Return the error with an S3 code, or of a class of `objstore.model.errors`. Raises `ValueError`."""
    kind = ObjstoreError.registry.get(name)
    if kind is None:
        kind = next((kind for kind, row in ERROR_CODES.items() if row.code == name), None)
    if kind is None:
        raise ValueError(f"{name!r} is not an S3 error code, such as SlowDown")
    return kind()
