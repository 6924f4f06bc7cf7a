"""The error that every outbound client raises."""

from __future__ import annotations

__all__ = ["OutboundError"]


class OutboundError(Exception):
    """A request to another server failed. `str(error)` is the cause, readable by an operator and free of secrets.

    `retryable` says that the same request may succeed later without a change of configuration. `status` is the HTTP status, or 0
    if there was no complete response. `code` is the S3 error code, if any.
    """

    def __init__(self, cause: str, *, retryable: bool, status: int = 0, code: str = "") -> None:
        super().__init__(cause)
        self.retryable = retryable
        self.status = status
        self.code = code
