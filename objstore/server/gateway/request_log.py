"""Request metrics and logging: counts every request, logs faults and denials, and logs all requests at debug level."""

from __future__ import annotations

from typing import Any

import structlog

from objstore.iam.authorization.denials import DenialLog
from objstore.model.errors import ClientDisconnected, ObjstoreError, SlowDown
from objstore.observability.metrics import Metrics

__all__ = ["RequestLog"]

_log = structlog.get_logger("objstore.request")
_FAULT_STATUS = 500
_NOT_IMPLEMENTED = 501


class RequestLog:
    """Counts every request. It always logs server errors, and logs other requests at debug level."""

    def __init__(
        self, metrics: Metrics, refused: DenialLog | None = None, *, is_verbose: bool
    ) -> None:
        self._metrics = metrics
        self._refused = refused
        self._is_verbose = is_verbose

    def request_done(
        self,
        operation: str,
        status: int,
        *,
        seconds: float,
        bytes_in: int,
        bytes_out: int,
        request_id: str,
    ) -> None:
        """Record a completed request."""
        self._metrics.request_done(
            operation, status, seconds=seconds, bytes_in=bytes_in, bytes_out=bytes_out
        )
        if self._is_verbose:
            _log.debug(
                "request",
                request_id=request_id,
                operation=operation,
                status=status,
                ms=round(seconds * 1000, 3),
                bytes_in=bytes_in,
                bytes_out=bytes_out,
            )

    def request_refused(
        self, operation: str, request_id: str, status: int, error: ObjstoreError, scope: Any = None
    ) -> None:
        """Log why a request was rejected. The response does not reveal server-side causes to the client."""
        if isinstance(error, ClientDisconnected):
            return
        if self._refused and scope is not None and status in {400, _NOT_IMPLEMENTED}:
            self._refused.rejected.note(scope, operation, request_id, status, error)
        if self._refused and (refused := self._refused.note(error, operation, request_id)):
            _log.info(  # The object key is omitted, because it is user data.
                "access_refused",
                request_id=refused.request_id,
                user=refused.user,
                action=refused.action,
                bucket=refused.bucket,
                reason=refused.reason,
                times=refused.times,
            )
        if status >= _FAULT_STATUS and status != _NOT_IMPLEMENTED:
            _log.warning(
                "request_failed",
                request_id=request_id,
                operation=operation,
                status=status,
                reason=str(error),
            )
        elif self._is_verbose:  # without its values, which are user data
            _log.debug("request_refused", request_id=request_id, reason=type(error).__name__)

    def request_failed(self, operation: str, request_id: str, error: BaseException) -> None:
        """Log an unexpected exception with its traceback. A client that left or was shed is not an error."""
        cause = error.__cause__ or error
        if isinstance(cause, ClientDisconnected | SlowDown):
            return
        _log.error("request_fault", request_id=request_id, operation=operation, exc_info=error)
