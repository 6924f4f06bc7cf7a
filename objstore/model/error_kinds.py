"""The error hierarchy of the store, grouped by how the caller has to react.

    ObjstoreError
      InvalidRequest    the caller must change the request
      Denied            not authorized, or not authenticated
      NotFound          the named resource does not exist
      Conflict          the current state forbids the request
      Unavailable       try again later; the outcome of a write is *unknown*
      Corrupt           stored bytes failed verification; they are never returned as data
      Unsupported       an S3 feature that is not implemented
      InvariantError    a bug in objstore

Import them from `objstore.model.errors`, which adds the specific errors.
"""

from __future__ import annotations

from typing import ClassVar

Detail = str | int


class ObjstoreError(Exception):
    """Root of all expected errors; `detail` holds the values that explain this one."""

    registry: ClassVar[dict[str, type[ObjstoreError]]] = {}
    __slots__ = ("detail", "message")

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        ObjstoreError.registry[cls.__name__] = cls

    def __init__(self, message: str = "", /, **detail: Detail) -> None:
        super().__init__(message)
        self.message = message
        self.detail: dict[str, Detail] = detail

    def __str__(self) -> str:
        values = ", ".join(f"{name}={value}" for name, value in self.detail.items())
        text = self.message or type(self).__name__
        return f"{text} ({values})" if values else text

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, ObjstoreError)
            and type(other) is type(self)
            and (self.message, self.detail) == (other.message, other.detail)
        )

    def __hash__(self) -> int:
        return hash((type(self).__name__, self.message))

    def to_parts(self) -> tuple[str, str, dict[str, Detail]]:
        """Return the class name, message and details, from which `error_from_parts` rebuilds a stored or transmitted error."""
        return type(self).__name__, self.message, self.detail


class InvalidRequest(ObjstoreError):
    """The caller must change the request before sending it again."""


class Denied(ObjstoreError):
    """The caller is not authorized, or not authenticated."""


class NotFound(ObjstoreError):
    """The named resource does not exist."""


class Conflict(ObjstoreError):
    """The present state forbids the request."""


class Unavailable(ObjstoreError):
    """A temporary failure. A write that raises this may still have taken effect."""


class Corrupt(ObjstoreError):
    """Stored data failed verification."""


class Unsupported(ObjstoreError):
    """An S3 feature that this store does not implement."""


class InvariantError(ObjstoreError):
    """A bug in objstore."""


def check(condition: object, message: str) -> None:
    """Raise `InvariantError` unless the condition holds; stays on under `python -O`."""
    if not condition:
        raise InvariantError(message)
